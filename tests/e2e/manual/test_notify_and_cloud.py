"""The guides to notify scripts and to clouds, with their own files and scripts, on a pair."""

import contextlib
import os
import re
import signal
import sys
import textwrap
import time

import pytest
from support.manual import assert_as_shown, configurations, page
from support.pair.joined_pair import VIP, joined_pair
from support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.root]

HCLOUD = """#!/bin/sh
cd {folder}
[ -e down ] && exit 1
case "$1 $2" in
    "floating-ip assign") echo "$3   $4" >holder ;;
    "floating-ip list") echo "other   lb1"; cat holder ;;
esac
"""
"""Stands for the cloud's command line, which also lists the address of another service."""


def script_of(guide):
    return textwrap.dedent(re.search(r"(?ms)^ *```sh\n(.*?)^ *```", page(guide))[1])


def install(file, text):
    file.write_text(text)
    file.chmod(0o755)


@contextlib.contextmanager
def notifying_pair(folder):
    """Yield the client and the running directors; each has a script, a log and a mail server."""
    (text,) = configurations(page("guides/notify"))
    with joined_pair(folder) as (hosts, *directors), (folder / "mails").open("w") as mails:
        for name, director in zip(("lb1", "lb2"), directors, strict=True):
            script = script_of("guides/notify").replace("/var/log/lvskeeper/", f"{folder}/{name}-")
            install(folder / f"{name}-log-role", script)
            director.daemon.file.write_text(text.replace("/usr/local/sbin/", f"{folder}/{name}-"))
            server = [sys.executable, "-u", "-m", "aiosmtpd", "-n", "-l", "127.0.0.1:25"]
            director.host.popen(server, stdout=mails)
            wait_until(lambda host=director.host: ":25 " in host.run(["ss", "-tln"]).stdout)
            director.start(master=name == "lb1")
        wait_for_roles(folder, "lb1", "stands by", "has the VIP")
        yield hosts["client"], *directors


def wait_for_roles(folder, name, *texts):
    log = folder / f"{name}-roles.log"

    def logged():
        return re.findall(rf"web: {name} (.*)", log.read_text()) if log.exists() else []

    wait_until(lambda: logged() == list(texts), lambda: str(logged()))


def test_a_handover_runs_the_script_sends_the_mail_and_tells_the_neighbours(tmp_path):
    with notifying_pair(tmp_path) as (client, master, backup):
        mac = re.search(r"ether (\S+)", backup.host.run(["ip", "link", "show", "eth0"]).stdout)[1]
        client.ip(f"neigh replace {VIP} dev eth0 lladdr 02:00:00:00:00:01 nud stale")
        assert master.command("handover").returncode == 0
        wait_until(lambda: mac in client.run(["ip", "neigh", "show", VIP]).stdout)
        wait_for_roles(tmp_path, "lb1", "stands by", "has the VIP", "stands by")
        wait_for_roles(tmp_path, "lb2", "stands by", "has the VIP")
        subject = re.search(r'detail="(.*MASTER.*)"', page("guides/notify"))[1]
        backup.daemon.wait_for("mail_sent", detail=subject)
        assert f"Subject: {subject}" in (tmp_path / "mails").read_text()

        def run(*words):
            if words[0].endswith("roles.log"):
                return backup.host.run(["cat", str(tmp_path / "lb2-roles.log")])
            return backup.command(*words)

        assert_as_shown("guides/notify", run)


def kill(director):
    pids = director.daemon.pids
    for number in (signal.SIGSTOP, signal.SIGKILL):  # none may see the death of another
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)


@pytest.mark.parametrize(
    ("failure", "logged"),
    [
        pytest.param(lambda one: one.host.ip("link set eth0 down"), ["cannot serve"], id="link"),
        pytest.param(lambda one: one.daemon.stop(), ["stops"], id="stop"),
        pytest.param(kill, [], id="death"),
    ],
)
def test_each_director_reports_only_its_own_state(tmp_path, failure, logged):
    with notifying_pair(tmp_path) as (_, master, _):
        failure(master)
        wait_for_roles(tmp_path, "lb2", "stands by", "has the VIP")
        wait_for_roles(tmp_path, "lb1", "stands by", "has the VIP", *logged)


def test_the_master_claims_the_address_of_a_cloud_and_takes_it_back(tmp_path):
    def local(text):
        text = re.sub("/usr/local/s?bin", str(tmp_path), text)
        return text.replace("10.0.0.2", "192.0.2.1").replace("10.0.0.3", "192.0.2.2")

    def wait_for_holder(name):
        wait_until(lambda: holder.read_text().split() == ["web", name])

    (text,) = configurations(page("guides/cloud"))
    holder, check = tmp_path / "holder", tmp_path / "holds-address"
    holder.write_text("web   -\n")
    install(tmp_path / "hcloud", HCLOUD.format(folder=tmp_path))
    install(check, local(script_of("guides/cloud")))
    with joined_pair(tmp_path) as (hosts, master, backup):

        def passes(name):
            return hosts["client"].run([str(check), "web", name], check=False).returncode == 0

        assert not passes("lb1")
        (tmp_path / "down").touch()
        assert passes("lb1")
        (tmp_path / "down").unlink()
        for director in (master, backup):
            director.daemon.file.write_text(local(text))
            director.start(master=director is master)
        wait_for_holder("lb1")
        assert passes("lb1")
        assert not passes("lb2")
        holder.write_text("web   lb2\n")
        wait_for_holder("lb1")
        mark = time.monotonic()
        assert master.command("handover").returncode == 0
        backup.daemon.wait_for("resource_started", since=mark)
        wait_for_holder("lb2")
        wait_until(lambda: " started " in backup.command("status").stdout, pause=1)
        assert_as_shown("guides/cloud", backup.command)
