"""What programs that drive keepalived rely on, one case each.

``python -m versus_keepalived.command_line.callers PROGRAM CASE`` runs a case with PROGRAM in the
place of keepalived. It must be the first process of new mount, process and network namespaces.
"""

import contextlib
import ctypes
import hashlib
import http.server
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from support.waiting import wait_until

ROOT: Final = Path(__file__).resolve().parents[3]
PROGRAM: Final = "/usr/sbin/keepalived"
FILE: Final = Path("/etc/keepalived/keepalived.conf")
LOG: Final = Path("/run/output")
PID_FILE: Final = Path("/run/keepalived.pid")
VIP, SECOND_VIP = "192.0.2.10", "192.0.2.11"
AS_ROOT: Final = "global_defs {\n script_user root\n}\n"
IN_CLOSE_WRITE: Final = 0x8
LVSKEEPER: Final = f"{sys.executable} -m lvskeeper"

MACHINE: Final = """
mount --bind "$1" /usr/sbin/keepalived
mount -t tmpfs -o mode=755 run /run
mkdir /run/dev /run/tree
mount -t tmpfs -o mode=755 dev /run/dev
cp -a /dev/null /dev/zero /dev/urandom /dev/random /run/dev
mount --bind /run/dev /dev
mount --rbind "$2" /run/tree
mount -t tmpfs tmp /tmp
mount -t tmpfs -o mode=755 state /var/lib
mkdir -p "$2"
mount --rbind /run/tree "$2"
mount -t tmpfs -o mode=755 conf /etc/keepalived
"""
NETWORK: Final = """
ip link add eth0 up type veth peer name far; ip link set far up; ip link set lo up
ip address add 192.0.2.1/24 dev eth0
"""

SHARED: Final[dict[str, Callable[[], None]]] = {}
"""The cases that keepalived 2.2.7 passes, too."""
OWN: Final[dict[str, Callable[[], None]]] = {}
"""The cases for lvskeeper's commands, and for keywords of later versions of keepalived."""


def shared(case):
    return SHARED.setdefault(case.__name__, case)


def own(case):
    return OWN.setdefault(case.__name__, case)


def sh(command):
    return subprocess.run(
        ["sh", "-c", command], capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False
    )


def conf(*vips, inside="", vrid=51):
    addresses = "\n".join(vips or (VIP,))
    return (
        f"vrrp_instance VI_1 {{\n interface eth0\n virtual_router_id {vrid}\n priority 100\n"
        f" version 3\n advert_int 0.05\n {inside}\n virtual_ipaddress {{\n{addresses}\n }}\n}}\n"
    )


def text_of(path):
    with contextlib.suppress(FileNotFoundError):
        return Path(path).read_text()
    return ""


def until(condition):
    wait_until(condition, lambda: text_of(LOG), pause=0.05)


def has(address):
    return f" {address}/" in sh("ip -o address").stdout


def spawn(line, text=None):
    FILE.write_text(text or conf())
    with LOG.open("a") as log:
        words = [PROGRAM, *shlex.split(line)]
        return subprocess.Popen(words, stdout=log, stderr=log, stdin=subprocess.DEVNULL)


def start(line, text=None):
    process = spawn(line, text)
    until(lambda: has(VIP) or process.poll() is not None)
    assert process.poll() is None, text_of(LOG)
    return process


def is_safe_from(process, number):
    """Return whether *process* ignores, blocks or handles the signal."""
    masks = re.findall(r"Sig(?:Ign|Blk|Cgt):\t(\w+)", text_of(f"/proc/{process.pid}/status"))
    return any(int(mask, 16) >> number - 1 & 1 for mask in masks)


def script(name, text):
    path = FILE.with_name(name)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def in_the_foreground(line):
    process = start(line)
    FILE.write_text(conf(VIP, SECOND_VIP))
    process.send_signal(signal.SIGHUP)
    until(lambda: has(SECOND_VIP))
    process.terminate()
    assert process.wait() == 0
    assert not has(VIP)


SHARED.update(
    (caller, partial(in_the_foreground, line))
    for caller, line in {
        "debian_unit": "--dont-fork",
        "kolla": "-nld -p /run/keepalived.pid",
        "cephadm": f"-n -l -f {FILE}",
        "osixia": f"-f {FILE} --dont-fork --log-console --log-detail --dump-conf",
        "kube_keepalived_vip": "--dont-fork --log-console --release-vips --pid /tmp/keepalived.pid",
        "openshift": f"-f {FILE} --dont-fork --vrrp --log-detail --log-console",
        "vyos": f"--use-file {FILE} --pid /run/vyos.pid --dont-fork --snmp",
        "k0s": f"--dont-fork --use-file {FILE} --no-syslog --log-console",
    }.items()
)


@shared
def version():
    """Puppet, Ansible and Neutron match the first line of standard error."""
    for option in ("--version", "-v"):
        assert re.match(r"Keepalived v\d+\.\d+\.\d+ \S+\n", sh(f"{PROGRAM} {option}").stderr)


@shared
def config_test():
    FILE.write_text(conf())
    for line in ("-l -t -f", "--config-test -f"):
        done = sh(f"{PROGRAM} {line} {FILE}")
        assert done.returncode == 0, done.stderr


@shared
def config_test_refuses():
    """A validator must refuse a file that would start with a part missing."""
    tracking = "track_script {\n c\n }"
    FILE.write_text(conf(inside="prioritty 5"))
    assert sh(f"{PROGRAM} -t").returncode == 5
    for text in (
        conf(vrid=300),
        conf(VIP, "192.0.2.300"),
        conf().replace("eth0", "eht0"),
        conf(inside=tracking),
        'vrrp_script c {\n script "/absent"\n}\n' + conf(inside=tracking),
    ):
        FILE.write_text(text)
        assert sh(f"{PROGRAM} -t -f {FILE}").returncode, text


@shared
def signum():
    assert sh(f"{PROGRAM} --signum=JSON").stdout == "36\n"


@shared
def goes_into_the_background():
    """For init scripts, monit and Neutron, which reads the output to its end."""
    FILE.write_text(conf())
    assert sh(f"{PROGRAM} -D").returncode == 0
    until(lambda: has(VIP))
    pid = int(PID_FILE.read_text())
    assert sh(f"{PROGRAM} -D").returncode == 0
    os.kill(pid, signal.SIGTERM)
    until(lambda: not has(VIP) and not PID_FILE.exists())


@shared
def two_daemons():
    """Neutron and Octavia identify their daemons by the pid files."""
    start("-n -P -p /run/one.pid -r /run/one.pid-vrrp")
    Path("/tmp/two.conf").write_text(conf(SECOND_VIP, vrid=52))
    second = spawn("-n -P -f /tmp/two.conf -p /run/two.pid -r /run/two.pid-vrrp")
    until(lambda: has(SECOND_VIP))
    assert int(text_of("/run/two.pid")) == second.pid
    assert has(VIP)


@shared
def found_by_pgrep():
    process = start("-n")
    assert sh("pgrep -o keepalived").stdout.split() == [str(process.pid)]


@shared
def counted_and_signalled_by_name():
    """Nagios counts the processes, and many scripts use killall."""
    process = start("-n")
    until(lambda: sh("pgrep -xc keepalived").stdout == "2\n")
    before = sh("pgrep -x keepalived").stdout
    FILE.write_text(conf(VIP, SECOND_VIP))
    sh("killall -USR1 keepalived; killall -USR2 keepalived; killall -HUP keepalived")
    until(lambda: has(SECOND_VIP))
    assert sh("pgrep -x keepalived").stdout == before
    sh("killall keepalived")
    assert process.wait() == 0
    assert not has(VIP)


@shared
def found_by_pidof():
    process = start("-n")
    for name in ("keepalived", PROGRAM):
        assert str(process.pid) in sh(f"pidof {name}").stdout.split(), name


@shared
def found_by_start_stop_daemon():
    start("-n")
    assert sh(f"start-stop-daemon --status --pidfile {PID_FILE} --exec {PROGRAM}").returncode == 0


@shared
def data_dump():
    """OpenShift's liveness probe empties the file, sends SIGUSR1, and looks for an instance."""
    process = start("-n")
    Path("/tmp/keepalived.data").write_text("\n")
    process.send_signal(signal.SIGUSR1)
    until(lambda: "VRRP Instance" in text_of("/tmp/keepalived.data"))


@shared
def dump_is_closed_under_its_name():
    """VyOS waits for inotify's event."""
    process, libc, events = start("-n"), ctypes.CDLL(None), bytearray()
    watch = libc.inotify_init1(os.O_NONBLOCK)
    libc.inotify_add_watch(watch, b"/tmp", IN_CLOSE_WRITE)
    process.send_signal(signal.SIGRTMIN + 2)

    def closed():
        with contextlib.suppress(BlockingIOError):
            events.extend(os.read(watch, 4096))
        return b"\0keepalived.json\0" in events

    until(closed)
    assert json.loads(text_of("/tmp/keepalived.json"))[0]["data"]["state"] == 2


@shared
def fifo_script():
    reader = script("reader", 'exec cat "$1" >/tmp/lines')
    fifo = f"global_defs {{\n notify_fifo /run/fifo\n notify_fifo_script {reader}\n}}\n"
    start("-n", AS_ROOT + fifo + conf())
    until(lambda: 'INSTANCE "VI_1" MASTER 100\n' in text_of("/tmp/lines"))


def _fifo_of(owner, user=""):
    """Start with a FIFO that *owner* has made; return what `--config-test` says about it."""
    sh(f"mkfifo /tmp/fifo; chown {owner} /tmp/fifo")
    reader = script("reader", 'exec cat "$1" >/tmp/lines')
    fifo = f"notify_fifo /tmp/fifo {user}\n notify_fifo_script {reader}\n"
    start("-nl", f"global_defs {{\n script_user root\n {fifo}}}\n" + conf())
    return sh(f"{PROGRAM} -t").stderr


@shared
def fifo_of_the_named_user():
    assert "FIFO" not in _fifo_of("nobody", "nobody")
    until(lambda: "MASTER" in text_of("/tmp/lines"))


@own
def fifo_of_another_user():
    cause = "FIFO /tmp/fifo cannot be used: it belongs to another user (ID 1)"
    fix = "Remove it, or write the name of its owner"
    for report in (_fifo_of(1, "nobody"), text_of(LOG)):
        assert cause in report, report
        assert fix in report, report
    assert not Path("/tmp/lines").exists()
    assert sh(f"{PROGRAM} -t").returncode


@shared
def fifo_of_a_monitor():
    sh("mkfifo /tmp/fifo; chown 1 /tmp/fifo")
    start("-n", "global_defs {\n vrrp_notify_fifo /tmp/fifo\n}\n" + conf())
    assert sh("grep -m 1 MASTER /tmp/fifo").stdout == 'INSTANCE "VI_1" MASTER 100\n'
    assert "FIFO" not in sh(f"{PROGRAM} -t").stderr


@shared
def script_environment():
    """Containers and EnvironmentFile= pass settings to scripts."""
    os.environ["WEB_PORT"] = "8080"
    check = script("check", 'test "$WEB_PORT" = 8080')
    block = f"vrrp_script web {{\n script {check}\n timeout 60\n}}\n"
    start("-n", AS_ROOT + block + conf(inside="track_script {\n web\n }"))


@shared
def unsafe_scripts_with_rights_of_root_are_left_out():
    """The instance serves, although each of these checks would fail."""
    blocks = "global_defs {\n script_user nobody\n enable_script_security\n}\n"
    kinds = {"gid": (0o757, "user nobody root"), "suid": (0o4757, ""), "sgid": (0o2757, "")}
    for name, (mode, user) in kinds.items():
        check = script(name, "touch /tmp/ran; exit 1")
        check.chmod(mode)
        blocks += f"vrrp_script {name} {{\n script {check}\n {user}\n}}\n"
    inside = "track_script {\n gid\n suid\n sgid\n }\n"
    inside += f"notify_backup {FILE.with_name('gid')} nobody root\n"
    inside += f"notify_master {script('safe', 'touch /tmp/safe')} nobody root\n"
    start("-nl", blocks + conf(inside=inside))
    until(Path("/tmp/safe").exists)
    assert not Path("/tmp/ran").exists()
    assert re.search("Unsafe permissions|vrrp_script gid is not run with the group", text_of(LOG))


@shared
def syslog():
    lines = []
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind("/dev/log")
        threading.Thread(
            target=lambda: lines.extend(iter(lambda: log.recv(9000), b"")), daemon=True
        ).start()
        start("-n")
        pattern = re.compile(rb"Keepalived_vrrp\[\d+\]: \(VI_1\) Entering MASTER STATE")
        until(lambda: any(map(pattern.search, lines)))
    assert not text_of(LOG), "the journal would have each line twice"


@shared
def early_signal():
    """kube-keepalived-vip, k0s and OpenShift send signals as soon as the process exists."""
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # under nohup the process would seem safe at once
    process = spawn("-n")
    while not is_safe_from(process, signal.SIGHUP):
        assert process.poll() is None
    for _ in range(4):  # each look takes some milliseconds of the start
        process.send_signal(signal.SIGHUP)
        process.send_signal(signal.SIGUSR1)
        has(VIP)
    until(lambda: has(VIP))
    assert process.poll() is None


@shared
def empty_file():
    """kube-keepalived-vip and Octavia start with nothing to serve, and reload later."""
    process = spawn("-n -l", "global_defs {\n}\n")
    until(lambda: re.search("daemon_ready|no configuration to run", text_of(LOG)))
    FILE.write_text(conf())
    process.send_signal(signal.SIGHUP)
    until(lambda: has(VIP))


@shared
def other_options():
    start("-n -d -X -R -a -e -m -x -A /run/agentx --all -u 0022 -S 0 --dont-resp")
    for line in ("--absent", "-f", "--dont"):
        assert sh(f"{PROGRAM} {line}").returncode == 1, line


@shared
def careless_command_lines():
    """Units and images pass empty variables in quotes, and patterns."""
    start("-n '' stray -S absent -f '/etc/keepalived/*.conf'")
    assert sh(f"{PROGRAM} -p /run/two.pid -f /absent/file").returncode == 6


@shared
def umask_of_dumps():
    """A monitor without root reads them."""
    process = start("-n", "global_defs {\n umask 022\n}\n" + conf())
    process.send_signal(signal.SIGUSR1)
    until(lambda: "VRRP Instance" in text_of("/tmp/keepalived.data"))
    for path in (Path("/tmp/keepalived.data"), PID_FILE):
        assert path.stat().st_mode & 0o777 == 0o644, path


def _modes(*paths):
    return [Path(path).stat().st_mode & 0o777 for path in paths]


def _modes_of_new_files(option, line, fifo, others):
    os.umask(0o077)
    text = f"global_defs {{\n {line}\n vrrp_notify_fifo /run/fifo\n}}\nuse_pid_dir\n"
    text += "track_file mark {\n file /run/mark\n init_file 0\n}\n"
    process = start(f"-n {option}", text + conf(inside="track_file {\n mark\n }"))
    process.send_signal(signal.SIGUSR2)
    until(lambda: text_of("/tmp/keepalived.stats"))
    assert _modes("/run/fifo", "/run/mark", "/tmp/keepalived.stats") == [fifo, others, others]
    assert _modes("/run/keepalived", "/run/keepalived/keepalived.pid") == [0o755, 0o644]
    sh(f"umask 0; {PROGRAM} --config-test=/tmp/report")
    assert _modes("/tmp/report") == [0o600]


SHARED.update(
    default_umask=partial(_modes_of_new_files, "", "", 0o600, 0o600),
    umask_of_the_file=partial(_modes_of_new_files, "", "umask 002", 0o644, 0o664),
    umask_of_the_option=partial(_modes_of_new_files, "-u 027", "umask 0", 0o640, 0o640),
)


@own
def umask_of_the_log_file():
    """Debian builds keepalived without this option."""
    start("-n --log-file=/tmp/log", "global_defs {\n umask IWOTH\n}\n" + conf())
    assert _modes("/tmp/log") == [0o664]


@shared
def without_root():
    FILE.write_text(conf())
    rights = "+net_admin,+net_raw,+net_bind_service,+kill"
    user = f"--reuid nobody --regid nogroup --clear-groups --inh-caps={rights}"
    line = f"{PROGRAM} -n -l -p /tmp/main.pid -r /tmp/vrrp.pid >{LOG} 2>&1 &"
    sh(f"setpriv {user} --ambient-caps={rights} {line}")
    until(lambda: has(VIP))


@shared
def first_process_of_a_container():
    """It inherits what its scripts leave in the background, and gets the signal to stop."""
    check = script("check", "sleep 0.01 &\necho $! >>/tmp/children")
    block = f"vrrp_script web {{\n script {check}\n timeout 60\n}}\n"
    FILE.write_text(AS_ROOT + block + conf(inside="track_script {\n web\n }"))
    container = subprocess.Popen(["unshare", "-pf", "--mount-proc", PROGRAM, "-n"])
    until(lambda: has(VIP) and text_of("/tmp/children"))
    first = int(sh(f"pgrep -P {container.pid}").stdout)
    until(
        lambda: not Path(f"/proc/{first}/root/proc", text_of("/tmp/children").split()[0]).exists()
    )
    os.kill(first, signal.SIGTERM)
    assert container.wait() == 0
    assert not has(VIP)


@shared
def genhash():
    class Page(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 3\r\n\r\nok\n")

    server = http.server.HTTPServer(("127.0.0.1", 0), Page)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    for command in ("/usr/bin/genhash", f"{PROGRAM} --genhash"):
        done = sh(f"{command} -s 127.0.0.1 -p {server.server_port} -u /")
        assert done.stdout.split() == [hashlib.md5(b"ok\n").hexdigest()], done


@shared
def instance_names_the_pid_files():
    process = start("-n", "instance blue\n" + conf())
    assert int(text_of("/run/keepalived/keepalived_blue.pid")) == process.pid
    assert text_of("/run/keepalived/vrrp_blue.pid")
    assert not PID_FILE.exists()


@shared
def namespace_option():
    sh(f"ip netns add blue; ip netns exec blue sh -c '{NETWORK}'")
    process = spawn("-n -s blue", "net_namespace absent\n" + conf())
    until(lambda: VIP in sh("ip -n blue address").stdout)
    assert int(text_of("/run/keepalived/blue/keepalived.pid")) == process.pid
    FILE.write_text("net_namespace absent\n" + conf(VIP, SECOND_VIP))
    process.send_signal(signal.SIGHUP)
    until(lambda: SECOND_VIP in sh("ip -n blue address").stdout)
    assert not has(VIP)


@own
def names_of_dumps_and_of_the_table():
    def text(table):
        lines = f"data_use_instance\n stats_dump_file /run/\n json_dump_file a.b\n nftables {table}"
        return f"instance blue\nglobal_defs {{\n {lines}\n}}\n" + conf(inside="no_accept")

    def tables():
        return sh("nft list tables").stdout.split()[2::3]

    sh("nft add table inet filter")
    process = start("-n", text("filter"))
    assert sh(f"{LVSKEEPER} reload").returncode == 0
    for number, path in (
        (signal.SIGUSR1, "/tmp/keepalived.blue.data"),
        (signal.SIGUSR2, "/run/keepalived.blue.stats"),
        (signal.SIGRTMIN + 2, "/tmp/a.blue.b"),
    ):
        process.send_signal(number)
        until(lambda path=path: "VI_1" in text_of(path))
    assert tables() == ["filter", "lvskeeper_vrrp_filter"]
    FILE.write_text(text("ha-2"))
    process.send_signal(signal.SIGHUP)
    until(lambda: tables() == ["filter", "lvskeeper_vrrp_ha_2"])
    process.terminate()
    process.wait()
    assert tables() == ["filter"]


@own
def commands_find_the_daemon():
    FILE.write_text(conf())
    assert sh(f"{PROGRAM} -p /run/one.pid").returncode == 0
    until(lambda: has(VIP))
    assert sh(f"{LVSKEEPER} status --is-master VI_1").returncode == 0
    assert f"{FILE}: ok" in sh(f"{LVSKEEPER} check").stdout
    assert "keepalived also runs here" not in sh(f"{LVSKEEPER} doctor --listen 0").stdout

    Path("/tmp/two.conf").write_text(conf(SECOND_VIP, vrid=52))
    assert sh(f"cd /tmp; {PROGRAM} -f two.conf -p two.pid").returncode == 0
    done = sh(f"{LVSKEEPER} status")
    assert done.returncode == 7
    option = re.search(r"(--run-dir \S+) .*two.conf", done.stderr)[1]
    assert "/tmp/two.conf" in sh(f"{LVSKEEPER} status -o wide {option}").stdout


@own
def pid_dir_has_a_state_directory():
    Path("/var/lib/lvskeeper").mkdir()  # as the package does
    start("-n", "use_pid_dir\n" + conf())
    until(lambda: [*Path("/var/lib").glob("lvskeeper-keepalived-*/*")])


@own
def run_outlives_early_signals():
    FILE.write_text(conf())
    process = subprocess.Popen([*LVSKEEPER.split(), "run", "-f", FILE], stderr=subprocess.DEVNULL)
    while not is_safe_from(process, signal.SIGUSR1):
        assert process.poll() is None
    process.send_signal(signal.SIGHUP)
    process.send_signal(signal.SIGUSR1)
    until(lambda: has(VIP))


@own
def failed_start_in_the_background_says_why():
    FILE.write_text(conf())
    done = sh(f"{PROGRAM} -p /absent/pid")
    assert (done.returncode, "pid file /absent/pid" in done.stderr) == (3, True), done
    assert "/absent/file" in sh(f"{PROGRAM} -f /absent/file").stderr


if __name__ == "__main__":
    assert os.getpid() == 1, "it would change this machine"
    subprocess.run(["sh", "-ec", MACHINE + NETWORK, "sh", sys.argv[1], ROOT], check=True)
    (SHARED | OWN)[sys.argv[2]]()
