"""Two machines with the installed service and nginx, under systemd, on one switch."""

import contextlib
import html
import json
import re
import shutil

from support.manual import page
from support.package.debian_box import Machine
from support.package.machine_queries import FILE, UNIT, journal
from support.waiting import wait_until

from lvskeeper.lab import netns

VIP, SCRIPT = "192.0.2.10", "/usr/local/sbin/alive"
CURL = "curl -fs -o /dev/null http://127.0.0.1/"
RIGHT = f"""\
global_defs {{
    enable_script_security
    web_listen 127.0.0.1 9650
}}
vrrp_script alive {{
    script "{SCRIPT}"
    interval 1
    fall 2
    rise 2
    weight 0
}}
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    @lb1 priority 150
    @lb2 priority 100
    advert_int 1
    authentication {{
        auth_type PASS
        auth_pass secret
    }}
    track_script {{
        alive
    }}
    virtual_ipaddress {{
        {VIP}/24
    }}
}}
"""
NGINX = "server { listen 80; if (-f /run/broken) { return 503; } return 200 $hostname; }"
DROP_IN = re.search(r"install -D .*script-users.conf", page("guides/own-service"))[0]
FIXES = re.compile(
    r"[`(]((?:ch(?:mod|grp|own)|sed|groupadd|ip|sysctl|systemctl|lvskeeper) [^`()]+)[`)]"
)


class Director:
    def __init__(self, machine, number):
        self.machine, self.name, self.address = machine, f"lb{number}", f"192.0.2.{number}"

    def shell(self, command):
        return self.machine.run("bash", "-ec", command).stdout

    def say(self, command):
        """Return all output of *command*, whatever its exit status is."""
        return self.machine.run("bash", "-c", f"exec 2>&1; {command}", check=False).stdout

    def write(self, path, text, mode):
        file = self.machine.root / path.lstrip("/")
        file.unlink(missing_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def configure(self, text=RIGHT, script=CURL):
        """Write the files, with the owner and the modes that cp gives them."""
        self.write(FILE, text, 0o644)
        self.write(SCRIPT, f"#!/bin/sh\n{script}\n", 0o755)

    def reset(self):
        self.configure()
        self.say(
            f"systemctl stop {UNIT}; systemctl reset-failed; nft flush ruleset; ip link del br0;"
            "rm -f /run/broken /run/lvskeeper/role; : >/etc/default/lvskeeper;"
            f"rm -rf /etc/systemd/system/{UNIT}.d; systemctl daemon-reload; systemctl start nginx;"
            f"ip link set eth0 up; ip -4 addr flush eth0; ip addr add {self.address}/24 dev eth0"
        )

    def restart(self):
        done = self.machine.run("systemctl", "restart", UNIT, check=False)
        assert done.returncode == 0, journal(self.machine)[-2000:]

    def has_vip(self):
        return f" {VIP}/" in self.shell("ip -o address")

    def page(self):
        text = self.shell("curl -s http://127.0.0.1:9650/")
        return html.unescape(re.sub("<[^>]*>", "", re.sub("</?code>", "`", text)))

    def kinds(self):
        """Return the kinds of problems in the metrics."""
        metrics = self.say("curl -fs http://127.0.0.1:9650/metrics")
        return set(re.findall(r'(?m)^lvskeeper_problems.*kind="(\w+)"', metrics))

    def wait_until_well(self):
        def is_well():
            return self.say("lvskeeper status").partition("\n")[0].endswith("no problem")

        wait_until(is_well, lambda: self.say("lvskeeper status"), pause=0.5)

    def findings(self):
        return json.loads(self.say("lvskeeper doctor --listen 0 -o json 2>/dev/null"))


class Pair:
    def __init__(self, switch, machines):
        self.switch = switch
        self.lb1, self.lb2 = self.both = [Director(it, n) for n, it in enumerate(machines, 1)]

    def reset(self):
        self.switch.run(["nft", "flush", "ruleset"])
        for director in self.both:
            director.reset()

    def served_by(self):
        """Return which director answers a client; empty if none does."""
        return self.switch.run(["curl", "-fsm1", f"http://{VIP}/"], check=False).stdout

    def wait_for(self, master):
        def is_so():
            holders = [director for director in self.both if director.has_vip()]
            return holders == [master] and self.served_by() == master.name

        wait_until(is_so, lambda: master.say("lvskeeper status"), pause=0.3)

    def _plug(self):
        self.switch.ip(
            "link add lan up type bridge mcast_snooping 0", "addr add 192.0.2.50/24 dev lan"
        )
        for director in self.both:
            director.shell(f"hostname {director.name}; systemctl restart nginx")
            with director.machine.named_network() as name:
                move = f"link set far down netns {self.switch.name} name {director.name}"
                netns.run_ip("-n", name, batch=["link set far down", move])
            self.switch.ip(f"link set {director.name} up master lan")

    def _join(self):
        self.lb1.shell("cd /root; lvskeeper pair lb1=192.0.2.1 lb2=192.0.2.2")
        for director in self.both:
            made = self.lb1.machine.root / "root/lvskeeper-pair" / director.name
            shutil.copytree(made, director.machine.root / "root/joined")
            director.shell(
                "install -D -m 640 -g lvskeeper -t /etc/lvskeeper/cluster /root/joined/*"
            )


@contextlib.contextmanager
def installed_pair(package, *others):
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(Machine())
        shutil.copy(package, first.root / "root/lvskeeper.deb")
        first.install("/root/lvskeeper.deb", "curl", "nginx-light", "openssl", "procps", *others)
        (first.root / "etc/nginx/sites-available/default").write_text(NGINX)
        machines = first, stack.enter_context(first.copy())
        switch = netns.Namespace(f"{netns.laboratory_prefix()}-switch")
        stack.callback(netns.delete, [switch.name])
        netns.run_ip("netns", "add", switch.name)
        for machine in machines:
            machine.boot()
        pair = Pair(switch, machines)
        pair._plug()
        pair._join()
        yield pair
