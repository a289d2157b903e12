"""A configuration that gives each component of the director work, and a network for it."""

import contextlib
from collections.abc import Iterator

from support.networks.fullnat_net import empty_namespace, run

EVERYTHING = """
global_defs {
  lvs_sync_daemon back0
  lvs_timeouts tcp 77
}
state_sync {
  interface back0
  address 10.9.0.254
  peer 10.9.0.253
}
local_address_group lips {
  10.9.0.1 back0
}
virtual_server 198.51.100.1 80 {
  protocol TCP
  lb_kind FNAT
  laddr_group_name lips
  deny 203.0.113.7
  announce
  syn_proxy
  toa
  fast_path
  redispatch
  on_server_down reset 0.1
  delay_loop 0.2
  connect_timeout 0.1
  real_server 10.9.0.11 80 {
    alpha
    TCP_CHECK {
    }
  }
  real_server 10.9.0.12 80 {
  }
}
virtual_server 198.51.100.2 80 {
  protocol TCP
  lb_kind NAT
  proxy_protocol v2
  real_server 10.9.0.13 80 {
  }
}
virtual_server 198.51.100.3 80 {
  protocol TCP
  lb_kind DR
  check_vip
  real_server 10.9.0.14 80 {
    TCP_CHECK {
    }
  }
}
"""


@contextlib.contextmanager
def network() -> Iterator[None]:
    with empty_namespace():
        run(
            "ip link add back0 type veth peer name back1; ip address add 10.9.0.254/24 dev back0;"
            "ip link set back0 up; ip link set back1 up"
        )
        yield
