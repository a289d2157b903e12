"""Keywords that keep the files and tables of several daemons on one machine apart."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values import readers
from lvskeeper.config.values.unsupported import name

ROOT: Final = (
    define.value(
        "instance",
        "NAME",
        "Name of this daemon among several. Under the name `keepalived`, its "
        "pid file is /run/keepalived/keepalived_NAME.pid.",
        readers.text,
    ),
    Keyword(
        "use_pid_dir",
        "[BOOL|DIR]",
        "Under the name `keepalived`, keep the pid files in /run/keepalived, or in DIR.",
        readers.flag_or_folder,
        default="no",
        bare=True,
    ),
)

GLOBALS: Final = (
    Keyword(
        "nftables",
        "[NAME]",
        "Name the nftables table for `no_accept` and `use_vmac` "
        "`lvskeeper_vrrp_NAME`. The prefix keeps the tables of other programs safe.",
        name,
    ),
    define.flag(
        "data_use_instance",
        "Add `net_namespace` and `instance` to the names of dumps: keepalived.NAMESPACE_NAME.json.",
    ),
    *(
        define.value(
            f"{kind}_dump_file",
            "PATH",
            f"File for the signal {signal}, or its folder if PATH "
            "ends with `/`. A relative path starts at `--dump-dir`.",
            readers.text,
            default=f"keepalived.{signal.lower()}",
        )
        for kind, signal in (("state", "DATA"), ("stats", "STATS"), ("json", "JSON"))
    ),
)
