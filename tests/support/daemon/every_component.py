"""A configuration that gives each component of the director work, and a network for it."""

import contextlib
from collections.abc import Iterator

from support.networks.fullnat_net import empty_namespace, run

_GLOBAL = """
global_defs {
  lvs_sync_daemon back0
  lvs_timeouts tcp 77
}
state_sync {
  interface back0
  address 10.9.0.254
  peer 10.9.0.253
}
"""


def every_service(*, port: int = 80, lip: str = "10.9.0.1", announce: bool = True) -> str:
    return f"""\
local_address_group lips {{
  {lip} back0
}}
virtual_server 198.51.100.1 {port} {{
  protocol TCP
  lb_kind FNAT
  laddr_group_name lips
  deny 203.0.113.7
  {"announce" if announce else ""}
  syn_proxy always
  toa
  fast_path
  redispatch
  on_server_down reset 0.1
  delay_loop 0.2
  connect_timeout 0.1
  real_server 10.9.0.11 {port} {{
    alpha
    TCP_CHECK {{
    }}
  }}
  real_server 10.9.0.12 {port} {{
  }}
}}
virtual_server 198.51.100.2 {port} {{
  protocol TCP
  lb_kind NAT
  proxy_protocol v2
  real_server 10.9.0.13 {port} {{
  }}
}}
virtual_server 198.51.100.3 {port} {{
  protocol TCP
  lb_kind DR
  check_vip
  real_server 10.9.0.14 {port} {{
    TCP_CHECK {{
    }}
  }}
}}
"""


EVERYTHING = _GLOBAL + every_service()


@contextlib.contextmanager
def network() -> Iterator[None]:
    with empty_namespace():
        run(
            "ip link add back0 type veth peer name back1; ip address add 10.9.0.254/24 dev back0;"
            "ip link set back0 up; ip link set back1 up"
        )
        yield
