"""The daemon on a kernel that lacks what came after Linux 3.10, and what 2.6.32 lacks besides."""

import time
from pathlib import Path
from typing import Final

import pytest
from support.kernel import old_kernel
from support.vrrp.daemon_site import VIP, instance, site
from support.vrrp.lan import OWN, THEIRS, wait_until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(
        not old_kernel.SUPPORTED, reason="the filter knows the system calls of x86_64 only"
    ),
]

VIP6: Final = "2001:db8::100"


def test_a_master_on_an_old_kernel_runs_scripts_hands_over_and_stops(tmp_path: Path) -> None:
    """It needs no process descriptors, memory files, namespaces in /proc or time since the boot."""
    said = tmp_path / "said"
    script = tmp_path / "notify.sh"
    script.write_text(f'#!/bin/sh\necho "$3" >> {said}\n')
    script.chmod(0o755)
    own = instance("one", f"notify {script}", priority=200)
    own += instance("six", priority=200, vrid=6, vips=(VIP6,))
    theirs = instance() + instance("six", vrid=6, vips=(VIP6,))
    with site(tmp_path, own, theirs) as it:
        it.daemon.wrapper.append(old_kernel.__file__)
        it.daemon.start()
        it.wait("MASTER")
        it.wait("MASTER", name="six")
        it.wait_for_holders(OWN)
        # The kernel reads the flags of the header only. Without them, the address is tentative.
        assert it.addresses()[VIP6].get("nodad") is True
        assert "tentative" not in it.addresses()[VIP6]
        wait_until(lambda: said.exists() and "MASTER" in said.read_text(), "no script has run")
        it.reload(own.replace("priority 200", "priority 150"))
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        since = time.monotonic()
        it.daemon.stop()
        it.wait("MASTER", who=THEIRS, since=since)
        it.wait_for_holders(THEIRS)
        assert VIP not in it.addresses()
