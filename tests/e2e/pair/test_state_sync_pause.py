"""``state_sync`` when the backup serves only for a moment, as in a short pause of the master."""

import re

import pytest

from lvskeeper.lab.synced import OVER6, SyncedPair

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

KINDS = ("idle", "idle" + OVER6, "server speaks")
ALL = dict.fromkeys(KINDS, 3)
LIBERAL = "net.netfilter.nf_conntrack_tcp_be_liberal"


def test_connections_return_to_a_master_that_has_missed_their_data(tmp_path):
    with SyncedPair(tmp_path) as site:
        with_cookies = {}
        for file in site.folder.glob("director?.conf"):
            # With a fence, the master would give up its addresses.
            with_cookies[file] = re.sub(r"vrrp_fence .*|lvs_sync_daemon .*", "", file.read_text())
            file.write_text(re.sub(r"syn_proxy.*", "", with_cookies[file]))
        site.start()
        site.served_by(1)
        master, backup = site.pair.daemons.values()
        with site.open_connections(KINDS, 3) as clients:
            site.knows(2, clients)
            # An emulated machine is too slow to return before this process sends the entries.
            sender = backup.freeze(backup.role("director"))
            paused = master.freeze()
            site.taken_by(2)
            assert clients.survivors() == ALL
            master.thaw(paused)
            site.served_by(1)
            assert clients.survivors() == ALL
            backup.thaw(sender)

        for file, text in with_cookies.items():
            file.write_text(text)
        since = master.reload()
        master.wait_for("sysctl_set", since=since, sysctl=LIBERAL)
        assert site.run(1, "sysctl", "-n", LIBERAL) == "0\n"
