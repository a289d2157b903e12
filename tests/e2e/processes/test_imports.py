"""What a start imports: each module too many costs every start, and a tenfold in an emulated VM."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

HEAVY = {
    "aiohttp", "asyncio_dgram", "attr", "dns", "email", "jsonschema", "prometheus_client",
    "pydantic", "pygments", "pyroute2", "rich", "scapy", "smtplib", "textual", "yaml",
    "lvskeeper.cli", "lvskeeper.config", "lvskeeper.lab",
}  # fmt: skip
"""No role imports these packages, or any module in them."""
UNNEEDED = {
    "supervisor": {
        "lvskeeper.daemon.compile.local_host",
        "lvskeeper.core.firewall.blocked",
        "lvskeeper.observe.logs.keepalived_log",
        "lvskeeper.core.fullnat",
        "lvskeeper.probes",
        "lvskeeper.core.vrrp.wire.packet",
        "lvskeeper.core.vrrp.recording",
    },
    "director": {
        "lvskeeper.daemon.director.checks.file_check",
        "lvskeeper.daemon.tracking.files",
        "lvskeeper.core.vrrp.machine.instance",
        "lvskeeper.core.vrrp.wire.packet",
        "lvskeeper.core.vrrp.recording",
    },
    "router": {"lvskeeper.core.fullnat.ruleset", "lvskeeper.core.health.pool", "lvskeeper.probes"},
}
"""By role, as the daemon forks them from the supervisor."""

ROLE_MODULES = {
    "supervisor": "lvskeeper.daemon.supervisor.supervisor",
    "director": "lvskeeper.daemon.director.role",
    "router": "lvskeeper.daemon.router.role",
}

AS_THE_DAEMON_DOES = """
import importlib, json, os, sys
import lvskeeper.daemon.supervisor.supervisor
from lvskeeper.daemon.supervisor.role_manager import SHARED

for name in SHARED:
    importlib.import_module(name)
sys.stdout.write(json.dumps(["supervisor", sorted(sys.modules)]) + "\\n")
sys.stdout.flush()
for role in ("director", "router"):
    if (pid := os.fork()) == 0:
        importlib.import_module(f"lvskeeper.daemon.{role}.role")
        sys.stdout.write(json.dumps([role, sorted(sys.modules)]) + "\\n")
        sys.stdout.flush()
        os._exit(0)
    os.waitpid(pid, 0)
"""

WITHOUT_VRRP = """
global_defs {
    router_id lb1
    notification_email {
        ops@example.org
    }
    smtp_server 192.0.2.25
    script_user nobody
    notify_fifo /run/fifo
}
SSL {
    ca /etc/ca.pem
}
virtual_server 198.51.100.1 443 {
    protocol TCP
    quorum_up /bin/true
    real_server 192.0.2.1 443 {
        TCP_CHECK {
        }
        SSL_GET {
            url {
                path /
            }
        }
        SMTP_CHECK {
            host {
                connect_port 25
            }
        }
        MISC_CHECK {
            misc_path /bin/true
        }
    }
}
"""
SCRIPT = "vrrp_script chk {\n    script /bin/true\n}\n"
CHECK = "from lvskeeper.cli.main import main; status = main(['check', '--elsewhere', path])"
LOAD = "from lvskeeper.daemon.compile.load import load_file; status = len(load_file(path).errors)"


@pytest.fixture(scope="module")
def imported() -> dict[str, list[str]]:
    """The modules of a supervisor and of each role that has just started."""
    done = subprocess.run(
        [sys.executable, "-c", AS_THE_DAEMON_DOES], capture_output=True, text=True, check=True
    )
    return dict(map(json.loads, done.stdout.splitlines()))


@pytest.mark.parametrize("role", UNNEEDED)
def test_a_start_imports_nothing_that_it_does_not_need(
    role: str, imported: dict[str, list[str]]
) -> None:
    roots = HEAVY | UNNEEDED[role]
    found = [name for name in imported[role] if any(_within(name, root) for root in roots)]
    assert ROLE_MODULES[role] in imported[role]
    assert found == []


@pytest.mark.parametrize("read", [CHECK, LOAD])
@pytest.mark.parametrize(("more", "needed"), [("", False), (SCRIPT, True)])
def test_only_a_file_with_vrrp_needs_pydantic(
    read: str, more: str, *, needed: bool, tmp_path: Path
) -> None:
    file = tmp_path / "a.conf"
    file.write_text(WITHOUT_VRRP + more)
    code = f"import sys; path = sys.argv[1]; {read}; print('pydantic' in sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", f"{code}; sys.exit(status)", file],
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.splitlines()[-1] == str(needed)


def test_a_command_does_not_import_typing_extensions(tmp_path: Path) -> None:
    file = tmp_path / "a.conf"
    file.write_text(WITHOUT_VRRP)
    code = "from lvskeeper.cli.entry import main; main(); import sys; print(*sys.modules)"
    words = [sys.executable, "-c", code, "check", "--elsewhere", file]
    done = subprocess.run(words, capture_output=True, text=True, check=True)
    names = done.stdout.splitlines()[-1].split()
    assert "msgspec" in names
    assert "typing_extensions" not in names


def _within(name: str, root: str) -> bool:
    return name == root or name.startswith(f"{root}.")
