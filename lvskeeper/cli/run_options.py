"""The options of ``lvskeeper run``. Other commands read them in the unit of the daemon."""

import argparse
from pathlib import Path

from lvskeeper.cli.defaults import DEFAULT_FILE, DEFAULT_RUN_DIR, add_state_dir
from lvskeeper.cli.keepalived_options import add_keepalived
from lvskeeper.cli.reading_options import add_reading


def add_run_options(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``run``."""
    parser.add_argument(
        "-f", "--file", "--use-file", type=Path, default=DEFAULT_FILE, metavar="FILE",
        help="configuration: keepalived.conf syntax, or YAML by its suffix (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "--run-dir", type=Path, default=DEFAULT_RUN_DIR, metavar="DIR",
        help="directory for the pid file and the state files (default: %(default)s)",
    )  # fmt: skip
    add_state_dir(parser)
    parser.add_argument(
        "--allow-empty", action="store_true",
        help="accept a configuration that serves nothing, also at a reload; this removes all "
        "services",
    )  # fmt: skip
    parser.add_argument(
        "--web", default="", metavar="WHERE",
        help="serve a read-only status page, /status.json, /metrics, /healthz and /readyz at "
        "127.0.0.1:PORT, [::1]:PORT or unix:/PATH",
    )  # fmt: skip
    parser.add_argument(
        "--dry-run", action="store_true",
        help="run the checks and log what the daemon would do (would_do), but change nothing: no "
        "table, rule, address or sysctl, no adverts, no mails, and no scripts but "
        "MISC_CHECK. It may run beside a daemon; its runtime directory is DIR-dry-run",
    )  # fmt: skip
    add_reading(parser)
    _add_log(parser)
    add_keepalived(parser)
    parser.set_defaults(console=True, on_ready=None, umask=None, report_mode=None)
    parser.epilog = (
        "SIGHUP reloads the file; a file with errors changes nothing. SIGUSR1 logs the state of "
        "every VRRP instance and the counters of SYN cookies. SIGTERM and SIGINT stop the daemon "
        "and remove its virtual servers from the kernel, unless lvs_keep_on_stop is set."
    )


def _add_log(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("log")
    forms = ("auto", "console", "json", "keyvalue", "text")
    group.add_argument(
        "--log-format", choices=forms, default="auto",
        help="auto: console on a terminal, key=value under the journal, else JSON",
    )  # fmt: skip
    group.add_argument(
        "--log-level", choices=("error", "warning", "notice", "info", "debug"), default="info",
        help="least urgent level to log (default: %(default)s); debug also logs all repeats",
    )  # fmt: skip
    group.add_argument(
        "-g", "--log-file", nargs="?", const=Path("/var/log/lvskeeper/lvskeeper.log"), type=Path,
        metavar="FILE", help="also log to FILE; you may move it away at any time (logrotate)",
    )  # fmt: skip
    group.add_argument(
        "--log-file-format", choices=forms[2:], default="text",
        help="form of the file's lines (default: %(default)s: time, level, key=value)",
    )  # fmt: skip
    group.add_argument(
        "-S", "--log-facility", metavar="NAME",
        help="also log to syslog: daemon, user, local0 to local7, or 0 to 7",
    )  # fmt: skip
    group.add_argument(
        "--log-compat", choices=("keepalived", "keepalived-only"),
        help="log the lines of keepalived for existing monitors, in addition or only these",
    )  # fmt: skip
