"""Backup servers replace the others while too many of these are down."""

from dataclasses import dataclass, field

from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import BackupsRest, BackupsServe, PoolEffect, QuorumLost
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.health.spec import CheckKind, CheckSpec, Phase, ProbeResult, QuorumSpec
from lvskeeper.units import Address

OTHERS, BACKUPS = ("a", "b", "c"), ("x", "y")


@dataclass
class Site:
    threshold: int = 100
    quorum: int = 1
    sorry: bool = True
    pool: Pool[str] = field(init=False)
    effects: list[PoolEffect[str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.pool = self.made()
        self.effects += self.pool.start()

    def made(self) -> Pool[str]:
        servers = [
            Server(
                name, 1,
                (CheckSpec(CheckKind.TCP, Address(name.encode() * 4), 80, retry=0, delay_loop=10),),
                backup=name in BACKUPS,
            )
            for name in (*OTHERS, *BACKUPS)
        ]  # fmt: skip
        return Pool(
            servers, QuorumSpec(self.quorum), 0.0, threshold=self.threshold, sorry=self.sorry
        )

    def turn(self, names: str, *, up: bool) -> None:
        result = ProbeResult(Phase.DONE) if up else ProbeResult(Phase.CONNECT, "refused")
        for name in names:
            (checker,) = self.pool.servers[name].checkers
            now = checker.due
            checker.on_start(now)
            self.effects += self.pool.on_result(name, checker, result, now)

    @property
    def serving(self) -> str:
        """The servers that get new clients; ``sorry`` for the sorry server."""
        found = self.pool.serving()
        return "sorry" if found.sorry else "".join(one.key for one in found.servers if one.weight)

    @property
    def kept(self) -> str:
        """The servers that only keep their connections."""
        return "".join(s.key for s in self.pool.serving().servers if s.live and not s.weight)


def test_the_pools_follow_the_threshold() -> None:
    site = Site(threshold=50)
    assert (site.serving, site.kept) == ("abc", "")
    site.turn("a", up=False)
    assert site.serving == "bc"
    site.turn("b", up=False)
    assert (site.serving, site.kept) == ("xy", "c")
    site.turn("b", up=True)
    assert (site.serving, site.kept) == ("bc", "xy")
    site.turn("bc", up=False)
    assert site.serving == "xy"
    site.turn("x", up=False)
    assert site.serving == "y"
    site.turn("y", up=False)
    assert site.serving == "sorry"
    site.turn("x", up=True)
    assert site.serving == "x"
    site.turn("abcy", up=True)
    assert (site.serving, site.kept) == ("abc", "x")


def test_by_default_all_others_must_be_down() -> None:
    site = Site()
    site.turn("ab", up=False)
    assert site.serving == "c"
    site.turn("c", up=False)
    assert site.serving == "xy"


def test_backup_servers_do_not_count_for_the_quorum_but_serve_without_it() -> None:
    site = Site(quorum=2)
    site.turn("ab", up=False)
    assert not site.pool.has_quorum
    assert site.pool.is_served
    assert (site.serving, site.kept) == ("xy", "c")
    assert site.effects[-2:] == [QuorumLost(1, 2, sorry=False), BackupsServe(2, 3)]


def test_the_servers_that_remain_serve_if_no_backup_server_is_up() -> None:
    site = Site(threshold=50)
    site.turn("xyab", up=False)
    assert site.serving == "c"
    site.turn("x", up=True)
    assert site.serving == "x"
    site.turn("x", up=False)
    assert site.serving == "c"
    assert site.effects[-1] == BackupsRest(up=False)


def test_a_reload_continues_and_can_change_the_threshold() -> None:
    site = Site(threshold=50)
    site.turn("ab", up=False)
    for threshold, serving, kept in ((50, "xy", "c"), (100, "c", "xy")):
        site.threshold = threshold
        old, site.pool = site.pool, site.made()
        site.pool.carry(old)
        assert (site.serving, site.kept) == (serving, kept)


def test_backup_servers_without_weight_replace_no_others() -> None:
    site = Site(threshold=50)
    site.pool.order(dict.fromkeys(BACKUPS, 0), 1.0)
    site.turn("ab", up=False)
    assert site.serving == "c"
