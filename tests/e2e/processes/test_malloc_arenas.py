"""The heaps of a running daemon: with one for each thread, the director grows for hours."""

import re
from pathlib import Path

import pytest
from support.kernel.toa import without_ipvs
from support.vrrp.daemon_site import VIP, instance, site

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.cold]

SERVICE = f"""
virtual_server {VIP} 80 {{
  lb_algo rr
  lb_kind NAT
  protocol TCP
  real_server 192.0.2.3 80 {{
  }}
}}
"""
THREAD_HEAP = 64 * 1024 * 1024
"""Bytes that glibc reserves for the heap of a thread, at a multiple of this size."""


def test_the_threads_of_the_director_share_one_heap(tmp_path):
    with site(tmp_path, instance() + SERVICE) as it, without_ipvs(it.daemon, tmp_path / "table"):
        it.daemon.start()
        director = Path(f"/proc/{it.daemon.role('director')}")
        assert len(list((director / "task").iterdir())) > 1
        maps = (director / "maps").read_text()
    reserved_ends = re.findall(r"^\w+-(\w+) ---p 0+ 00:00 0", maps, re.MULTILINE)
    assert [end for end in reserved_ends if int(end, 16) % THREAD_HEAP == 0] == []
