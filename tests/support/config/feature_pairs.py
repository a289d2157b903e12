"""Services in which every pair of features occurs, for `check` and for a director with ip_vs."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from support.harness.all_pairs import Row, all_pairs

from lvskeeper.core.ipvs.types import SCHEDULERS
from lvskeeper.lab.topology import DIRECT, real_server

SEED: Final = 20261224
PORTS: Final = {"TCP": 80, "UDP": 53}
CHECKS: Final = {
    "none": "weight 1",
    "TCP_CHECK": "TCP_CHECK {\n connect_port 80\n }",
    "HTTP_GET": "HTTP_GET {\n connect_port 80\n url {\n path /\n status_code 200\n }\n }",
    "UDP_CHECK": "UDP_CHECK {\n connect_port 53\n require_reply\n }",
    "PING_CHECK": "PING_CHECK {\n }",
}
FEATURES: Final[dict[str, Sequence[str]]] = {
    "kind": ("NAT", "DR", "TUN", "FNAT"),
    "protocol": ("TCP", "UDP"),
    "family": ("4", "6"),
    "scheduler": ("rr", "sh", "mh"),
    "persistence": ("none", "client"),
    "place": ("address", "group", "fwmark"),
    "option": ("none", "syn_proxy", "toa", "ops"),
    "check": ("none", "TCP_CHECK", "PING_CHECK"),
    "announce": ("no", "yes"),
}
ALL_FEATURES: Final = FEATURES | {
    "scheduler": SCHEDULERS[:-1],
    "persistence": ("none", "client", "network"),
    "check": tuple(CHECKS),
}
"""Without ``twos``, which Debian's oldest kernel does not have."""
SECOND: Final = ("10.0.0.51", "fd00::51")
"""Another address of the real server that answers clients itself."""
VIPS: Final = ("198.51.100.", "2001:db8:f::")
ANNOUNCED: Final = ("203.0.113.", "2001:db8:a::")
NETWORKS: Final = (("198.51.100.0/24", "2001:db8:f::/64"), ("203.0.113.0/24", "2001:db8:a::/64"))
LIPS: Final = "local_address_group lips {\n  10.0.0.10-13 back\n  fd00::10-13 back\n}\n"
FIRST: Final = 10
"""Last part of the first virtual address."""


def is_possible(row: Row) -> bool:
    """Return whether these features can work together; ``check`` refuses all other rows."""
    kind, option, mark = row["kind"], row["option"], row["place"] == "fwmark"
    return not (
        (option == "syn_proxy" and (row["protocol"] != "TCP" or kind in {"DR", "TUN"} or mark))
        or (option == "toa" and (row["protocol"] != "TCP" or kind != "FNAT"))
        or (option == "ops" and (row["protocol"] != "UDP" or kind in {"NAT", "FNAT"}))
        or (row["announce"] == "yes" and mark)
    )


@dataclass
class Service:
    """A virtual server with the features of *row*."""

    row: Row
    number: int
    weight: int = 1
    vip: str = field(init=False)
    port: int = field(init=False)

    def __post_init__(self) -> None:
        networks = ANNOUNCED if self.row["announce"] == "yes" else VIPS
        self.vip = f"{networks[self._family]}{self.number}"
        self.port = PORTS[self.row["protocol"]]

    def __str__(self) -> str:
        return f"{self.vip}: {', '.join(self.row.values())}"

    @property
    def _family(self) -> int:
        return self.row["family"] == "6"

    @property
    def servers(self) -> tuple[str, str]:
        if self.row["kind"] in {"DR", "TUN"}:
            return DIRECT[self._family], SECOND[self._family]
        return real_server(1)[self._family], real_server(2)[self._family]

    @property
    def is_checked(self) -> bool:
        return self.row["check"] != "none"

    def text(self) -> str:
        row = self.row
        lines = [f"lb_algo {row['scheduler']}", f"lb_kind {row['kind']}", "delay_loop 5"]
        lines += ["retry 1", "delay_before_retry 0.5", "connect_timeout 2"]
        lines += [f"protocol {row['protocol']}", f"weight {self.weight}"]
        lines += [row["option"]] * (row["option"] != "none")
        lines += ["laddr_group_name lips"] * (row["kind"] == "FNAT")
        lines += ["persistence_timeout 50"] * (row["persistence"] != "none")
        if row["persistence"] == "network":
            lines.append(f"persistence_granularity {64 if self._family else 24}")
        lines += ["vip_bind_dev lo"] * (row["announce"] == "yes")
        head, name = "", f"{self.vip} {self.port}"
        if row["place"] == "group":
            head = f"virtual_server_group g{self.number} {{\n  {name}\n}}\n"
            name = f"group g{self.number}"
        elif row["place"] == "fwmark":
            name = f"fwmark {self.number}"
            lines.append(f"ip_family inet{'6' * self._family}")
        lines += [
            f"real_server {one} {self.port} {{\n {CHECKS[row['check']]}\n }}"
            for one in self.servers
        ]
        return f"{head}virtual_server {name} {{\n  " + "\n  ".join(lines) + "\n}\n"

    def mark(self) -> str:
        family = "ip6" if self._family else "ip"
        return f"{family} daddr {self.vip} meta mark set {self.number}\n"


def services(features: dict[str, Sequence[str]]) -> list[Service]:
    rows, _ = all_pairs(features, is_possible, SEED)
    return [Service(row, number) for number, row in enumerate(rows, FIRST)]


def configuration(of: Sequence[Service]) -> str:
    return LIPS + "".join(one.text() for one in of)
