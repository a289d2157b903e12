"""Real servers with equal blocks are read, checked and compiled once, with the same results."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.syntax.tree import parse_file
from lvskeeper.daemon.compile.director import LastCompilation
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.ipc.requests import NOTHING
from lvskeeper.daemon.specs.load_options import LoadOptions
from lvskeeper.kernel.system.config_files import LocalFiles

SERVICES = [
    "192.0.2.{} 80 {{\n protocol TCP\n lb_algo rr\n lb_kind NAT",
    "192.0.2.{} 80 {{\n protocol TCP\n lb_algo wlc\n lb_kind DR\n delay_loop 2\n alpha",
    "192.0.2.{} 0 {{\n protocol TCP\n lb_kind TUN\n persistence_timeout 60\n virtualhost v.test",
    "fwmark {} {{\n protocol UDP\n lb_algo rr\n lb_kind NAT\n inhibit_on_failure",
    "2001:db8::{} 443 {{\n protocol TCP\n lb_algo sh\n lb_kind NAT\n quorum 3\n connect_timeout 9",
]
ADDRESSES = ["10.0.0.{}", "10.0.0.{}", "10.0.0.{}", "127.0.0.{}", "2001:db8:1::{}", "10.0.0.7"]
BLOCKS = [
    "weight 10\nTCP_CHECK {\nconnect_timeout 3\n}",
    "weight 10\nTCP_CHECK {\nconnect_timeout 3\nconnect_ip 10.0.0.9\n}\nPING_CHECK {\n}",
    "weight 10\nlthreshold 7\nuthreshold 5",
    "weight $WEIGHT\nTCP_CHECK {\n}",
    "weight 1 # a comment\nTCP_CHECK {\n}",
    "weight 1\n\n  TCP_CHECK {\n\tbindto 2001:db8::9\n}",
    "HTTP_GET {\nurl {\npath /\nstatus_code 200\n}\nurl {\npath /x\nregex [a-\n}\n}",
    "HTTP_GET {\nurl {\npath /\n}\n}\ninhibit_on_failure",
    "SMTP_CHECK {\nhost {\nconnect_port 25\n}\nhost {\nconnect_ip 10.0.0.8\n}\n}",
    "SMTP_CHECK {\n}\nlvs_method TUN type gue port 6080",
    "MISC_CHECK {\nmisc_path /bin/true\n}\nnotify_up /bin/true",
    "DNS_CHECK {\ndelay_loop 5\nconnect_timeout 7\n}\nweight 0",
    "wieght 3\nTCP_CHECK {\n}",
    "weight 3\nTCP_CHECK {\nretry none\n}\n}",
    "weight 2\nweight 3\nsmtp_alert",
    "TCP_CHECK {\nfwmark\n}",
    "",
]


def written(random: Random) -> str:
    """Return a file in which most real servers have the block of another one."""
    lines, number = ["$WEIGHT=4"], count(1)
    some = random.choices(random.choice([BLOCKS, BLOCKS[:1]]), k=3)
    for _ in range(random.randrange(1, 5)):
        lines.append(f"virtual_server {random.choice(SERVICES).format(next(number))}")
        for _ in range(random.randrange(1, 8)):
            block = random.choice(some)
            if random.random() < 0.1:
                block = block.replace("3", "4", 1)
            address = random.choice(random.choice([ADDRESSES, ADDRESSES[:1]])).format(next(number))
            lines.append(f" real_server {address} {random.choice(['80', '80', '81', ''])} {{")
            lines += [*block.split("\n"), " }"]
        lines.append("}")
    return "\n".join(lines)


def none_equal(text: str) -> str:
    """Return *text* with another number of spaces after each line."""
    return "\n".join(line + " " * number for number, line in enumerate(text.split("\n")))


def skipped(directives: list[Directive]) -> Iterator[Directive]:
    """Yield the real servers whose blocks the parser did not read."""
    for server in directives:
        yield from (one for one in server.inner or () if one.like is not None)


def load(file: Path, text: str, *, compat: bool, last: LastCompilation | None = None) -> Loaded:
    file.write_text(text)
    loaded = load_file(str(file), LoadOptions(compat=compat), last=last)
    return replace(loaded, files=NOTHING)  # the checksums of the texts differ


@pytest.mark.parametrize("seed", range(5))
def test_equal_real_servers_get_what_different_ones_get(tmp_path: Path, seed: int) -> None:
    random, file, last = Random(seed), tmp_path / "a.conf", LastCompilation()
    shared = good = warned = refused = 0
    for _ in range(60):
        text, compat = written(random), random.random() < 0.3
        loaded = load(file, text, compat=compat)
        assert load(file, text, compat=compat, last=last) == loaded
        shared += len([*skipped(parse_file(str(file), LocalFiles()).directives)])
        assert load(file, none_equal(text), compat=compat) == loaded
        assert not [*skipped(parse_file(str(file), LocalFiles()).directives)]
        good += not loaded.errors
        warned += bool(loaded.warnings)
        refused += bool(loaded.errors)
    assert min(shared, good, warned, refused) > 5


def test_a_block_that_was_skipped_has_the_places_of_its_own_lines(tmp_path: Path) -> None:
    file = tmp_path / "a.conf"
    block = " {\n weight 1\n\n HTTP_GET {\n  url {\n   path /\n  }\n }\n}\n"
    heads = ("a", "b", "10.0.0.1 80", "::1 80", "10.0.0.3 80 90")
    servers = "".join(f"real_server {head}{block}" for head in heads)
    file.write_text(f"virtual_server 192.0.2.1 80 {{\n{servers}}}\n")
    first, *others = parse_file(str(file), LocalFiles()).directives[0].inner or ()
    assert [" ".join(one.words[1:]) for one in (first, *others)] == list(heads)
    assert all(one.like is first for one in others)

    def places(block: Directive, above: int) -> list[object]:
        return [
            (one.words, one.line - above, one.closed and one.closed - above, places(one, above))
            for one in block.children or ()
        ]

    for number, one in enumerate(others, 1):
        assert one.line == first.line + 9 * number
        assert one.closed == one.line + 8
        assert places(one, one.line) == places(first, first.line) != []
