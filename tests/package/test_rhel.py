"""The rpms on a stand-in for RHEL 9: built, installed with their dependencies, and switched.

It is a Debian without apt, and its only Python is removed after the build. One rpm provides what
RHEL's packages would, and another has keepalived with the unit of RHEL.
"""

import re
import sys

import pytest
from support.package.authorities import RHEL_STORE, assert_trusts_the_system
from support.package.clean_debian import PYTHON_HOME, clone_into, give_python
from support.package.debian_box import Machine
from support.package.debian_vm import TEST_SECONDS
from support.package.machine_queries import CONFIG, RPM, addresses
from support.waiting import wait_until

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.timeout(TEST_SECONDS),
]

DEBIAN = (
    "rpm", "clang", "libbpf-dev", "binutils", "patchelf", "iproute2", "kmod", "nftables",
    "libpcre2-8-0", "keepalived", "procps", "openssl",
)  # fmt: skip
SPEC = "Name: {}\nVersion: {}\nRelease: 1\nSummary: -\nLicense: -\nAutoReqProv: no\n{}"
SYSTEM = """
Provides: /bin/sh, %(ldconfig -p | awk '/=>/ { printf "%%s()(64bit), ", $1 }') binutils, clang
Provides: git-core, libbpf-devel, patchelf
Provides: iproute, kmod, nftables, pcre2, systemd
%description
%files
"""
KEEPALIVED = """
%description
%install
install -D /root/keepalived %{buildroot}/usr/sbin/keepalived
install -D -m 644 -t %{buildroot}/usr/lib/systemd/system /root/keepalived.service
%postun
[ "$1" = 0 ] || { systemctl daemon-reload; systemctl try-restart keepalived; }
%files
/usr/sbin/keepalived
/usr/lib/systemd/system/keepalived.service
"""
UNIT = """[Service]
Type=notify
PIDFile=/run/keepalived.pid
KillMode=process
EnvironmentFile=-/etc/sysconfig/keepalived
ExecStart=/usr/sbin/keepalived --dont-fork $KEEPALIVED_OPTIONS
ExecReload=/bin/kill -HUP $MAINPID
[Install]
WantedBy=multi-user.target
"""
FILE = "etc/keepalived/keepalived.conf"
PLAIN = CONFIG.partition("}\n")[2]
WITHOUT_LOCAL_ADDRESSES = """
virtual_server 192.0.2.10 80 {
    protocol TCP
    lb_kind FNAT
    real_server 10.0.0.1 80 {
    }
}
"""
PREPARATION = f"""
cd /root
mv /usr/sbin/keepalived .
rm /usr/lib/systemd/system/keepalived.service /etc/init.d/keepalived /usr/bin/apt /usr/bin/apt-get
mkdir -p /etc/rpm /etc/sysconfig
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
echo 'KEEPALIVED_OPTIONS="-D"' >/etc/sysconfig/keepalived
rpmbuild -bb --quiet -D '_rpmdir /root' -D '_rpmfilename %%{{NAME}}-%%{{VERSION}}.rpm' *.spec
{" ".join(RPM)} -i system-9.rpm keepalived-1.rpm
make -C lvskeeper package
rm -r {PYTHON_HOME}
"""


@pytest.fixture(scope="module")
def machine():
    with Machine() as made:
        home = clone_into(made.root).parent
        made.install(*DEBIAN)
        give_python(made.root)
        (home / "keepalived.service").write_text(UNIT)
        (home / "system.spec").write_text(SPEC.format("system", 9, SYSTEM))
        for version in (1, 2):
            (home / f"{version}.spec").write_text(SPEC.format("keepalived", version, KEEPALIVED))
        assert made.enter("sh", "-ec", PREPARATION, log=sys.stderr) == 0
        (made.root / FILE).write_text(PLAIN)
        made.boot()
        yield made


def rpm(machine, words, *, check=True):
    script = f"cd /root/lvskeeper/dist; {' '.join(RPM)} {words} 2>&1"
    return machine.run("sh", "-c", script, check=check)


def serving(machine):
    """Wait for the address; return the name of the program that runs in keepalived.service."""
    wait_until(lambda: "192.0.2.10/24" in addresses(machine), pause=0.2)
    pid = machine.run("systemctl", "show", "-P", "MainPID", "keepalived").stdout.strip()
    return (
        "lvskeeper" if "python" in machine.run("cat", f"/proc/{pid}/maps").stdout else "keepalived"
    )


def test_the_package_for_real_servers_needs_no_python(machine):
    rpm(machine, "-i lvskeeper-toa-*.rpm")
    assert machine.run("lvskeeper-toa", "status", check=False).stdout == "TOA is not enabled\n"
    assert "python" not in rpm(machine, "-q --requires lvskeeper-toa").stdout


def test_the_drop_in_takes_over_outlives_upgrades_and_goes_back(machine):
    file = machine.root / FILE
    machine.run("systemctl", "enable", "--now", "keepalived")
    assert serving(machine) == "keepalived"
    assert "is needed by" in rpm(machine, "-i lvskeeper-keepalived-*.rpm", check=False).stdout

    file.write_text(PLAIN + WITHOUT_LOCAL_ADDRESSES)
    refused = rpm(machine, "-i lvskeeper-[0-9]*.rpm lvskeeper-keepalived-*.rpm", check=False)
    assert refused.returncode
    assert "nothing was changed" in refused.stdout
    assert serving(machine) == "keepalived"

    file.write_text(PLAIN)
    for words in (
        "-i lvskeeper-keepalived-*.rpm",
        "-U /root/keepalived-2.rpm",
        "--reinstall lvskeeper-[0-9]*.rpm lvskeeper-keepalived-*.rpm",
    ):
        assert not re.search("warning:|error:", rpm(machine, words).stdout)
        assert serving(machine) == "lvskeeper"
        assert "MASTER" in machine.run("lvskeeper", "status").stdout

    file.write_text(PLAIN.replace("priority 150", "fast_failover"))
    refused = rpm(machine, "-e lvskeeper-keepalived lvskeeper", check=False)
    assert "keepalived does not know these lines" in refused.stdout
    machine.run("keepalived", "--version")
    assert serving(machine) == "lvskeeper"

    file.write_text(PLAIN)
    rpm(machine, "-e lvskeeper-keepalived lvskeeper")
    assert serving(machine) == "keepalived"
    assert rpm(machine, "-V keepalived").stdout == ""


def test_checks_trust_the_authorities_of_the_system(machine):
    rpm(machine, "-i lvskeeper-[0-9]*.rpm")
    assert_trusts_the_system(lambda script: machine.run("sh", "-ec", script).stdout, RHEL_STORE)
