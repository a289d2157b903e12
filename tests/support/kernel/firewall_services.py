"""The services of directors behind firewalls, and which of them each real rule set stops."""

from support.paths import ROOT

from lvskeeper.lab.topology import DIRECT, VIPS4, real_server

RULES = ROOT.parent / "shared/cases/firewalls/rules"
"""Rule sets of real firewalls, which are not part of the project."""
SERVICES = {"cookies": VIPS4[0], "fullnat": VIPS4[1], "dr": VIPS4[2], "nat": VIPS4[3]}
FORWARDED = {"cookies", "fullnat", "nat"}
SYSLOG = 514
"""Port of a service that sends no replies."""


def service(name: str, kind: str, server: str, more: str = "", port: int = 80) -> str:
    protocol = "UDP" if port == SYSLOG else "TCP"
    return (
        f"virtual_server {SERVICES[name]} {port} {{\n  lb_algo rr\n  lb_kind {kind}\n"
        f"  protocol {protocol}\n  {more}\n  real_server {server} {port} {{\n  }}\n}}\n"
    )


PLAIN = service("dr", "DR", DIRECT[0]) + service("nat", "NAT", real_server(2)[0])
EVERY = (
    "local_address_group lips {\n  10.0.0.10-13 back\n}\n"
    + service("cookies", "FNAT", real_server(1)[0], "laddr_group_name lips\n  syn_proxy always")
    + service("fullnat", "FNAT", real_server(1)[0], "laddr_group_name lips")
    + service("fullnat", "FNAT", real_server(1)[0], "laddr_group_name lips", SYSLOG)
    + PLAIN
)


REAL = {
    "debian-workstation": {"cookies", "dr"},
    "debian-workstation.fixed-syn_proxy": set(),
    "docker-20.10": FORWARDED,
    "docker-20.10-forwarding-on-before": set(),
    "docker-20.10.fixed-all": set(),
    "docker-20.10.fixed-fullnat": set(),
    "docker-28-iptables": FORWARDED,
    "docker-29-nftables": set(),
    "firewalld-1.3.3": set(),
    "firewalld-2.3.1": set(),
    "firewalld-2.3.1-flowtable": {"fullnat", "nat"},
    "firewalld-2.3.1.closed": set(SERVICES),
    "iptables-forward-drop": FORWARDED,
    "iptables-forward-drop.fixed-all": set(),
    "iptables-forward-drop.fixed-fullnat": set(),
    "ufw": set(),
    "ufw.closed": set(SERVICES),
    "ufw.fixed-all": set(),
}
"""The services that each rule set stops until its advice was followed."""


def stopped_by(name: str, config: str) -> set[str]:
    """Return the services of *config* that the rule set *name* stops."""
    if config == PLAIN and name == "debian-workstation":
        return set()  # it stops DR only beside FULLNAT
    return {one for one in REAL[name] if SERVICES[one] in config}
