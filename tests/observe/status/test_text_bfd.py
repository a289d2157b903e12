"""BFD sessions in ``status``, ``explain`` and the metrics."""

from msgspec.structs import replace

from lvskeeper.cli.commands.explain import explanations
from lvskeeper.core.bfd.reasons import ONE_WAY
from lvskeeper.observe.metrics.exposition import expose
from lvskeeper.observe.metrics.metric import Facts
from lvskeeper.observe.status.text import render_status
from lvskeeper.observe.views.router import BfdSessionView, BfdView
from lvskeeper.observe.views.snapshot import DaemonView, Snapshot

UP = BfdSessionView(
    "gateway", "192.0.2.254", "", "", "configured", False, "UP", 65.0, "", 2, 0.05, 0.15, 3, "UP",
    0.02, 4711,
)  # fmt: skip
DOWN = replace(
    UP, name="eth0 192.0.2.2", neighbour="192.0.2.2", interface="eth0", purpose="watches master",
    state="INIT", reason=ONE_WAY, interval=1.0,
    remote_state="DOWN",
)  # fmt: skip
DAEMON = DaemonView(
    10.0, 0.0, "1", 1, 1.0, "lvskeeper.conf", 1, 1.0, None, "", ()
)  # fmt: skip
SNAPSHOT = Snapshot(DAEMON, None, None, bfd=BfdView(10.0, (UP, DOWN), {"too many hops": 3}))


def test_status_lists_the_sessions():
    lines = render_status(SNAPSHOT, 10.0).partition("BFD")[2].splitlines()
    assert [line.rstrip() for line in lines[1:4]] == [
        "SESSION         STATE  FOR        NEIGHBOUR    SENDS EVERY  DOWN AFTER  FLAPS  WHY",
        "gateway         UP     1 min 5 s  192.0.2.254  50 ms        150 ms      2      -",
        f"eth0 192.0.2.2  INIT   1 min 5 s  192.0.2.2    1.0 s        150 ms      2      {ONE_WAY}",
    ]


def test_explain_names_the_cause_and_what_would_change_it():
    (text,) = map(str, explanations(SNAPSHOT, "bfd", "192.0.2.2", 10.0))
    assert (
        text
        == """\
BFD session eth0 192.0.2.2 to 192.0.2.2 has been INIT for 1 min 5 s.
  - the neighbour has not yet received packets from here
  - its last packet arrived 0.0 s ago
  - this side sends a packet every 1.0 s
  - it went down 2 times since it exists

What would change this:
- packets from here reach 192.0.2.2: it must accept UDP port 3784
"""
    )


def test_metrics_have_session_and_neighbour():
    text = expose(Facts(SNAPSHOT, 10.0)).decode()
    assert 'lvskeeper_bfd_session_up{neighbour="192.0.2.254",session="gateway"} 1' in text
    assert 'lvskeeper_bfd_session_up{neighbour="192.0.2.2",session="eth0 192.0.2.2"} 0' in text
    assert 'lvskeeper_bfd_packets_dropped_total{reason="too many hops"} 3' in text
