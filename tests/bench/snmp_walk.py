"""CPU time of the whole daemon for a walk of 1,000 real servers through the real snmpd."""

import tempfile
from pathlib import Path

from bench.measure import Row, show
from bench.whole_daemon import cpu_seconds, services, tree
from support.observe.snmp_site import K, SnmpSite, snmp_site

LIMIT = 1.5
FILE = "global_defs {\nenable_snmp_checker\n}\n" + services(100, 10)


def _walk(own: bool) -> tuple[float, int]:
    with tempfile.TemporaryDirectory() as folder, snmp_site(Path(folder)) as site:
        site.start_snmpd()
        daemon = _start(site, own)
        site.until({"3.4.1.6.100.10": 1})
        before = sum(map(cpu_seconds, tree(daemon.pid)))
        count = len(site.walk(f"{K}.3.4"))
        return sum(map(cpu_seconds, tree(daemon.pid))) - before, count


def _start(site: SnmpSite, own: bool):
    return (
        site.start_lvskeeper(FILE, "-A", str(site.socket)) if own else site.start_keepalived(FILE)
    )


def main() -> None:
    """Print the row."""
    (own, count), (theirs, their_count) = _walk(own=True), _walk(own=False)
    assert count == their_count, (count, their_count)
    show(Row(f"SNMP walk of {count} OIDs", own, "keepalived", theirs, LIMIT, 1.0))


if __name__ == "__main__":
    main()
