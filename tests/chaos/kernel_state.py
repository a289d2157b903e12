"""A director's kernel as lines of text, without what traffic or its own addresses change."""

import re
from pathlib import Path

from lvskeeper.lab.netns import inside

DEVICES = ("front", "back", "sync")
SYSCTLS = (
    "ipv4/ip_forward", "ipv4/vs/conntrack", "ipv4/vs/expire_nodest_conn", "ipv4/vs/sync_threshold",
    "netfilter/nf_conntrack_tcp_loose", "netfilter/nf_conntrack_tcp_be_liberal",
)  # fmt: skip
OWN_ADDRESS = re.compile(r"(192\.0\.2\.|10\.[09]\.0\.|2001:db8:[cb]::)[12]\b")
RESTING_BACKUP = re.compile(r"\.23:8080 .* -w 0$")


def kernel_state(host):
    lines = (*_ruleset(host), *_network(host), *_programs(host), *_ipvs(host), *_sysctls(host))
    return {OWN_ADDRESS.sub(r"\1OWN", " ".join(line.split())) for line in lines}


def _ruleset(host):
    # Hashes in names cover paths and the peer's address
    text = re.sub(r"\.[0-9a-f]{8,}", "", host.run(["nft", "-s", "list", "ruleset"]).stdout)
    for table in text.split("table ")[1:]:
        name, _, body = table.partition("{")
        yield f"table {name}"
        for block in re.findall(r"(?ms)^\t(\w+ \S+ \{.*?)^\t\}", body):
            head, _, elements = block.replace("size 65535", "").partition("elements = {")
            listed = (
                () if re.search("flags (dynamic|timeout)", head) else re.split("[,}]", elements)
            )
            yield f"{name}: {head} {' '.join(sorted(map(str.strip, listed)))}"


def _network(host):
    commands = "address show\nlink show\nroute show\nrule show\n"
    for line in host.run(["ip", "-o", "-batch", "-"], input_text=commands).stdout.splitlines():
        if found := re.match(r"\d+: (\w+)(?: +inet6? (\S+)|\S*: <.* (mtu \d+ \w+))", line):
            if "fe80" not in line:
                yield f"{found[1]} {found[2] or found[3]}"
        else:
            yield line


def _programs(host):
    places = [f"{device} {side}" for device in DEVICES for side in ("ingress", "egress")]
    commands = "".join(f"filter show dev {place}\nqdisc show dev lo\n" for place in places)
    listed = host.run(["tc", "-batch", "-"], input_text=commands).stdout.split("qdisc noqueue")
    for place, text in zip(places, listed, strict=False):
        yield from (f"tc {place} {name}" for name in re.findall(r"handle 0x\w+ (\S+)", text))


def _ipvs(host):
    for words in (["-Sn"], ["-L", "--daemon"]):
        lines = host.run(["ipvsadm", *words]).stdout.splitlines()
        yield from (line for line in lines if not RESTING_BACKUP.search(line))


def _sysctls(host):
    def read():
        return [f"sysctl {name} {Path('/proc/sys/net', name).read_text()}" for name in SYSCTLS]

    return inside(host.name, read)
