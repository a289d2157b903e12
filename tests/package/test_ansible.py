"""conf/ansible with the real Ansible, over SSH, while clients come and Prometheus scrapes.

The tests share one pair, because its installation takes minutes in emulation.
"""

import contextlib
import json
import math
import platform
import re
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass

import pytest
from support.package.debian_builds import upgraded
from support.package.debian_disk import disk_with
from support.package.debian_vm import TEST_SECONDS, DebianVm
from support.package.installed_director import (
    FILE,
    InstalledDirector,
    installed_director,
    set_up_machine,
    who,
)
from support.package.vm_pair import SERVICE, is_master, site, visitors
from support.pair.joined_pair import SERVERS
from support.paths import ROOT
from support.waiting import wait_until

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.timeout(TEST_SECONDS),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="needs an x86-64 host"),
]

PREPARATION = """
apt-get install -y --no-install-recommends conntrackd openssl openssh-server python3-apt
dpkg --purge lvskeeper
sed -i 's/^UsePAM yes/UsePAM no/' /etc/ssh/sshd_config
"""
"""The booted machines cannot download, so they have the dependencies, but not lvskeeper."""
CLIENT = "192.0.2.100"
DEPLOY = """nft "table ip down { chain in { type filter hook input priority 0;
ip daddr $1 meta l4proto tcp reject with tcp reset; }; }"
sleep $2
nft delete table ip down
"""
DOWNTIMES = {"web1": 135, "web2": 3}
"""Seconds. A server that is down without an order fires its alert after 120."""
VISITS, CALM_VISITS = 0.1, 0.5
"""Seconds between requests, while roles move and while none does. An emulated master has no
processor time for more, beside Ansible."""
PROMETHEUS = f"""
global: {{scrape_interval: 15s, scrape_timeout: 15s, evaluation_interval: 5s}}
rule_files: [{ROOT}/packaging/monitoring/lvskeeper.rules.yml]
scrape_configs:
  - {{job_name: lvskeeper, static_configs: [{{targets: ["192.0.2.2:9650", "192.0.2.3:9650"]}}]}}
"""


class Controller:
    """A copy of the example, with the variables of this network."""

    def __init__(self, network, machines, folder):
        self._client, self.folder = network.client, folder
        shutil.copytree(ROOT / "conf/ansible", folder)
        subprocess.run(["ssh-keygen", "-qted25519", "-N", "", "-f", folder / "key"], check=True)
        for machine in machines:
            machine.write({"/root/.ssh/authorized_keys": (folder / "key.pub").read_text()})
            machine.run("systemctl unmask systemd-logind; systemctl start ssh")  # for `shutdown`
        (folder / "deploy").write_text(DEPLOY)
        (folder / "group_vars").mkdir()
        inside = f"ip netns exec {network.servers_host.name} sh -e {folder}/deploy"
        groups = {
            "all": {
                "prometheus": CLIENT,
                "ansible_user": "root",
                "ansible_python_interpreter": "/usr/bin/python3",
                "ansible_ssh_common_args": f"-i {folder}/key -o StrictHostKeyChecking=accept-new "
                f"-o UserKnownHostsFile={folder}/hosts",
            },
            "servers": {
                "ansible_connection": "local",
                "downtimes": DOWNTIMES,
                "release_file": f"{folder}/{{{{ inventory_hostname }}}}",
                "deploy_command": inside + " {{ server }} {{ downtimes[inventory_hostname] }}",
            },
        }
        for name, values in groups.items():
            (folder / f"group_vars/{name}.json").write_text(json.dumps(values))

    def run(self, line, status=0):
        """Return the output, and how many machines have changed."""
        began, words = time.monotonic(), ["ansible-playbook", "-vT60", *line.split()]
        shell = "sh", "-c", '"$@" </dev/null 2>&1', "sh"
        variables = "LC_ALL=C.UTF-8", f"ANSIBLE_HOME={self.folder}"
        command = ["env", "-C", str(self.folder), *variables, *shell, *words]
        done = self._client.run(command, check=False, timeout=TEST_SECONDS)
        sys.stdout.write(
            f"== {time.strftime('%T')} {line}: {time.monotonic() - began:.0f} s\n{done.stdout}"
        )
        sys.stdout.flush()
        assert done.returncode == status
        return done.stdout, len(re.findall(r" changed=[1-9]", done.stdout))

    def apply(self, name):
        """Return the output. `--check` foretells the changes, and a second run has none."""
        runs = [self.run(line) for line in (f"{name} --check", name, name)]
        assert [changed for _, changed in runs] == [2, 2, 0]
        return runs[1][0]

    def edit(self, name, old, new):
        text = (self.folder / name).read_text()
        assert old in text
        (self.folder / name).write_text(text.replace(old, new))

    def ask(self, query):
        words = ["curl", "-sf", "--noproxy", "*", "--data-urlencode", f"query={query}"]
        answer = self._client.run([*words, "http://127.0.0.1:9090/api/v1/query"]).stdout
        return [found["metric"] for found in json.loads(answer)["data"]["result"]]


@dataclass
class Pair:
    network: InstalledDirector
    machines: tuple[DebianVm, DebianVm]
    ansible: Controller
    judged_until: float
    """The time up to which an earlier test has judged the alerts."""

    @contextlib.contextmanager
    def serving(self, interval):
        """No request may fail meanwhile, and no alert may have fired."""
        with visitors(self.network, interval) as results:
            yield
        wait_until(lambda: len(self.ansible.ask("lvskeeper_info")) == 2, "no scrape", pause=1)
        began, self.judged_until = self.judged_until, time.monotonic()
        window = f"{math.ceil(self.judged_until - began) + 1}s"
        alerts = self.ansible.ask(f'max_over_time(ALERTS{{alertstate="firing"}}[{window}])')
        sys.stdout.write(f"{len(results)} requests; alerts: {alerts}\n")
        assert set(results) == set(SERVERS.values())
        assert alerts == []

    @contextlib.contextmanager
    def keeping_connections(self):
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(self.network.connect(SERVICE)) for _ in range(50)]
            servers = [who(connection)["server"] for connection in connections]
            yield
            assert [who(connection)["server"] for connection in connections] == servers


@pytest.fixture(scope="module")
def pair(release_package, release, tmp_path_factory):
    folder = tmp_path_factory.mktemp("pair")
    disk = disk_with(release_package, release, PREPARATION)
    with installed_director(disk, site(1)) as network, DebianVm(disk, beside=network.vm) as two:
        set_up_machine(two, site(2))
        ansible = Controller(network, (network.vm, two), folder / "a")
        shutil.copy(release_package, ansible.folder / "lvskeeper.deb")
        ansible.apply("install.yml")
        (file := folder / "prometheus.yml").write_text(PROMETHEUS)
        options = f"--config.file={file}", f"--storage.tsdb.path={folder / 'data'}"
        network.client.popen(["prometheus", *options], stderr=subprocess.DEVNULL)
        yield Pair(network, (network.vm, two), ansible, time.monotonic())


def test_only_the_service_may_read_the_file_and_the_secrets(pair):
    for machine in pair.machines:
        modes = machine.run(f"stat -c '%U:%G %a' {FILE} /etc/lvskeeper/cluster/*")
        assert modes.splitlines() == ["root:lvskeeper 640"] * 6


@pytest.mark.parametrize(
    ("name", "right", "wrong", "why"),
    [
        ("tasks/file.yml", "group: lvskeeper", "group: root", "may not read the new file"),
        ("lvskeeper.conf.j2", "200-499", "299", "has its old file again"),
    ],
    ids=["unreadable", "breaks_a_service"],
)
def test_a_bad_file_never_reaches_the_master(pair, name, right, wrong, why):
    ansible = pair.ansible
    backup, master = sorted(pair.machines, key=is_master)
    before = master.run(f"cat {FILE}")
    with pair.serving(CALM_VISITS), pair.keeping_connections():
        ansible.edit(name, right, wrong)
        ansible.edit("lvskeeper.conf.j2", "# Ansible", "#  Ansible")
        output, _ = ansible.run("change.yml", status=2)
        ansible.edit(name, wrong, right)
        ansible.edit("lvskeeper.conf.j2", "#  Ansible", "# Ansible")
    assert why in output
    assert backup.run(f"cat {FILE}") == master.run(f"cat {FILE}") == before
    assert "reload" not in master.run("journalctl -u lvskeeper -o cat")


def test_a_good_file_reaches_both_kernels(pair):
    pair.ansible.edit("lvskeeper.conf.j2", "lb_algo wlc", "lb_algo wrr")
    with pair.serving(CALM_VISITS), pair.keeping_connections():
        pair.ansible.apply("change.yml")
    assert all(" wrr" in machine.run("cat /proc/net/ip_vs") for machine in pair.machines)


def test_both_directors_reboot_in_turn(pair):
    with pair.serving(VISITS), pair.keeping_connections():
        pair.ansible.run("upgrade.yml -e reboot=true")
        for machine in pair.machines:
            machine.wait_for_boot()


def test_both_directors_get_a_new_package_and_go_back(pair, release_package, tmp_path):
    shutil.copy(upgraded(release_package, tmp_path), pair.ansible.folder / "lvskeeper.deb")
    with pair.serving(VISITS), pair.keeping_connections():
        pair.ansible.apply("upgrade.yml")
    assert all("+next" in machine.run("lvskeeper --version") for machine in pair.machines)

    shutil.copy(release_package, pair.ansible.folder / "lvskeeper.deb")
    with pair.serving(VISITS), pair.keeping_connections():
        pair.ansible.run("upgrade.yml")
    for machine in pair.machines:
        running = json.loads(machine.run("lvskeeper status -o json"))["daemon"]["version"]
        assert "+next" not in running


def test_the_servers_are_deployed_and_a_failed_one_is_rolled_back(pair):
    ansible, machine = pair.ansible, pair.machines[1]
    ansible.edit("inventory.yml", "--idle 1m --limit 20m", "--idle 10s --limit 30s")
    failing = "deploy.yml --limit web2 -e release=2 -e deploy_command=/bin/false"
    with pair.serving(CALM_VISITS):
        ansible.apply("deploy.yml")
        machine.run("lvskeeper weight 192.0.2.22 5")
        assert ansible.run(failing, status=2)[0].count("TASK [Drain]") == 0
        machine.run("lvskeeper undrain 192.0.2.22")
        assert "TASK [Deploy]" in ansible.run(failing, status=2)[0]
        assert ansible.run("deploy.yml")[1] == 1
    assert "192.0.2.22" not in machine.run("lvskeeper status overrides")
    assert ansible.ask("max_over_time(lvskeeper_real_server_order_age_seconds[1h])")
