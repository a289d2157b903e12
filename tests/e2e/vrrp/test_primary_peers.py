"""`primary_only` beside other peers, with `use_vmac` and with a script. HAProxy plays Patroni."""

import shutil
import sys
import time

import pytest
from support.networks.forwarding_net import forwarding_network
from support.versions import LAST_RELEASE, unpack
from support.vrrp.database_site import for_other_peer, guide_block, has_vip, script_file
from support.vrrp.lan import Keepalived
from support.vrrp.vip_recipes import ROLE_SERVER
from support.vrrp.vip_site import Director
from support.waiting import wait_until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(
        not all(map(shutil.which, ("keepalived", "curl"))), reason="needs keepalived and curl"
    ),
]

CHECK = guide_block("vrrp_check leader")
SCRIPT = "global_defs {\nscript_user root\n}\n" + script_file()
VMAC = CHECK.replace("interface", "use_vmac\ninterface")


def start_keepalived(peer):
    Keepalived(peer.host, peer.program.folder, [for_other_peer(SCRIPT)]).start()


def start_last_release(peer):
    folder = peer.program.folder
    unpack(LAST_RELEASE, folder, "lvskeeper")
    peer.daemon.file.write_text(CHECK)
    in_folder = f"import os, sys; os.chdir('{folder}'); os.execv(sys.executable, sys.argv[1:])"
    peer.daemon.wrapper += ["-c", in_folder, sys.executable]
    peer.daemon.start()


def start_with_vmac(peer):
    peer.daemon.file.write_text(VMAC)
    peer.daemon.start()


@pytest.mark.parametrize(
    ("text", "start_peer"),
    [(SCRIPT, start_keepalived), (CHECK, start_last_release), (VMAC, start_with_vmac)],
    ids=["script and keepalived", "last release", "use_vmac"],
)
def test_the_vip_follows_the_role_and_a_second_primary_does_not_draw_it(tmp_path, text, start_peer):
    (tmp_path / "peer").mkdir()
    (tmp_path / "file.conf").write_text(text.replace("interface", "priority 150\ninterface"))
    with forwarding_network() as hosts:
        own = Director(ROLE_SERVER, hosts, "one", tmp_path)
        peer = Director(ROLE_SERVER, hosts, "two", tmp_path / "peer")
        own.program.start(wrong=True)
        peer.program.start()
        with own.daemon, peer.daemon:
            start_peer(peer)
            wait_until(peer.serves)
            own.daemon.start()
            own.says("REPLICA; no problem")

            own.program.start()
            own.daemon.wait_for("vrrp_primaries", primaries=2)
            assert not own.daemon.events("vrrp_state_changed", new="MASTER")
            assert peer.serves()

            peer.program.answer_wrongly()
            wait_until(lambda: own.serves() and not has_vip(peer.host), own.head)
            own.says("MASTER; no problem")

            mark = time.monotonic()
            own.program.answer_wrongly()
            own.daemon.wait_for("vrrp_primaries", since=mark, primaries=0)
            assert not has_vip(own.host)
            assert not has_vip(peer.host)

            peer.program.start()
            wait_until(peer.serves, own.head)
            own.says("REPLICA; no problem")
            own.program.stop()
            own.says("PROBLEM: instance db is in FAULT")
