"""The commands of the guides print what the guides show, on a joined pair with their files."""

import contextlib
import time

import pytest
from support.manual import assert_as_shown, configurations, page
from support.networks.forwarding_net import answers
from support.pair.joined_pair import FIRST_CONFIGURATION, SERVERS, STATE_SYNC, VIP, joined_pair
from support.vrrp.vip_recipes import RECIPES, Program
from support.waiting import wait_until

from lvskeeper.lab.servers import Server, start_servers

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs]


@contextlib.contextmanager
def started(folder, text):
    with joined_pair(folder, text) as (hosts, master, backup):
        start_servers([Server(hosts[name], name, http=[80]) for name in SERVERS])
        master.start(master=True)
        backup.start(master=False)
        yield hosts, master, backup


def wait_until_ready(*directors):
    for director in directors:
        done = director.command("status", "--is-ready", "--limit", "50s")
        assert done.returncode == 0, done


def test_a_day_with_the_first_file(tmp_path):
    with started(tmp_path, FIRST_CONFIGURATION + STATE_SYNC) as (hosts, master, backup):
        wait_until_ready(master, backup)
        wait_until(lambda: "could take over" in master.command("status").stdout, pause=1)
        assert_as_shown("start/pair", master.command)
        for name in ("join", "state-sync", "access", "drain"):
            assert_as_shown(f"guides/{name}", master.command)
        assert answers(hosts["client"], VIP, SERVERS)

        def with_its_file(*words):
            named = (str(master.daemon.file), "-i", "lb1") if words[0] == "plan" else ()
            return master.command(*words, *named)

        first = f"real_server {SERVERS['near1']} 80 {{"
        master.configure(FIRST_CONFIGURATION.replace(first, f"{first}\nweight 3") + STATE_SYNC)
        assert_as_shown("guides/change", with_its_file)
        wait_until_ready(backup)
        assert_as_shown("guides/reboot", master.command)
        assert answers(hosts["client"], VIP, SERVERS)


def test_the_director_without_haproxy_says_why_it_is_backup(tmp_path):
    (text,) = configurations(page("start/program"))
    with joined_pair(tmp_path) as (_, master, backup):
        programs = [
            Program(RECIPES["haproxy"], director.host, name, tmp_path)
            for name, director in (("first", master), ("second", backup))
        ]
        for program, director in zip(programs, (master, backup), strict=True):
            program.start()
            director.daemon.file.write_text(text)
            director.start(master=director is master)
        mark = time.monotonic()
        programs[0].stop()
        master.daemon.wait_for("vrrp_state_changed", new="BACKUP", since=mark)
        assert_as_shown("start/program", master.command)


def test_a_started_resource(tmp_path):
    (text,) = configurations(page("guides/resources"))
    with joined_pair(tmp_path) as (_, master, _):
        # tests/package/test_resource.py has the real systemd
        master.daemon.file.write_text(text.replace("/usr/bin/systemctl", "/bin/true"))
        master.start(master=True)
        master.daemon.wait_for("resource_started")
        assert_as_shown("guides/resources", master.command)
