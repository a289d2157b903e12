"""A `vrrp_check` needs no further rights under the service's unit, or as keepalived."""

import shutil

import pytest
from support.package.debian_builds import drop_in_of
from support.package.debian_vm import TEST_SECONDS
from support.package.installed_pair import installed_pair
from support.vrrp.vip_recipes import manual_file
from support.waiting import wait_until

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(TEST_SECONDS)]

TEXT = (
    manual_file("haproxy")
    .replace("interface", "@lb1 priority 150\ninterface")
    .replace("HTTP_GET", "PING_CHECK {\nconnect_ip 192.0.2.50\n}\nHTTP_GET")
)


def follows_nginx(pair):
    pair.wait_for(pair.lb1)
    for director in pair.both:
        director.wait_until_well()
    pair.lb1.shell("touch /run/broken")
    pair.wait_for(pair.lb2)
    wait_until(lambda: "status 503" in pair.lb1.say("lvskeeper status"), pause=0.5)
    pair.lb1.shell("rm /run/broken")
    pair.wait_for(pair.lb1)


def sees_its_vip(master):
    """Let nginx listen only where the check asks."""
    edit = "sed -i '{}' /etc/nginx/sites-available/default; systemctl restart nginx"
    master.shell(edit.format("s/listen 80/listen 127.0.0.1:80/"))
    wait_until(lambda: "but not at the VIP" in master.say("lvskeeper status"), pause=0.5)
    master.shell(edit.format("s/listen 127.0.0.1:80/listen 80/"))
    master.wait_until_well()


def test_the_vip_follows_nginx_with_the_package_and_with_the_drop_in(package):
    with installed_pair(package, "keepalived") as pair:
        pair.reset()
        for director in pair.both:
            director.shell("sysctl -w net.ipv4.ping_group_range='1 0'; mv /usr/sbin/nft /root")
            director.configure(TEXT)
            director.restart()
        follows_nginx(pair)
        sees_its_vip(pair.lb1)
        for director in pair.both:
            director.shell(
                "systemctl disable --now lvskeeper; mkdir -p /etc/keepalived;"
                "mv /etc/lvskeeper/lvskeeper.conf /etc/keepalived/keepalived.conf"
            )
            shutil.copy(drop_in_of(package), director.machine.root / "root/drop-in.deb")
            director.shell("dpkg -i /root/drop-in.deb; systemctl restart keepalived")
        follows_nginx(pair)
