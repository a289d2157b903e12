"""The settings that a director must or may have for itself; docs/guides/join.md lists them."""

from typing import Final

from lvskeeper.config.keywords.table import ROOT

_OF_BLOCKS: Final = {
    ROOT: "static_ipaddress static_routes static_rules linkbeat_interfaces "
    "interface_up_down_delays",
    "global_defs": "router_id default_interface web_listen web_certificate web_key "
    "notification_email_from smtp_helo_name",
    "vrrp_instance": "priority state nopreempt preempt preempt_delay interface unicast_src_ip "
    "mcast_src_ip track_interface",
    "vrrp_sync_group": "track_interface",
    "garp_group": "interface interfaces",
    "state_sync": "interface address peer",
    "bfd_instance": "neighbor_ip neighbour_ip source_ip",
    "cluster": "token_file certificate key ca",
}

OWN_LINES: Final = {block: frozenset(names.split()) for block, names in _OF_BLOCKS.items()}
"""The keywords of each block that are not compared."""
OWN_LINES_ELSEWHERE: Final = frozenset({"bindto", "bind_if"})
"""The same for all other blocks; only checks have these keywords."""
OWN_VALUES: Final = frozenset({
    "unicast_peer", "use_vmac", "use_ipvlan", "lvs_sync_daemon", "vip_bind_dev",
    "local_address_group",
})  # fmt: skip
"""Keywords that all directors need if one has them, but each with its own values."""
OWN_OPTIONS: Final = frozenset({"dev", "label", "src", "iif", "oif"})
"""Options of an address, a route or a rule that are not compared. Each has one value."""
