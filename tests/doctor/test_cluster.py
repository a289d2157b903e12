"""Whether the doctor sees what keeps the nodes of a cluster from asking one another."""

from pathlib import Path

from support.pair.cluster_nodes import EXPIRED, certificate, make_files, spec_of
from support.traffic.http_servers import free_port

from lvskeeper.doctor.cluster import nodes
from lvskeeper.doctor.findings import Grade, Needs


def test_the_files_of_a_node_and_the_way_to_the_others(tmp_path: Path) -> None:
    assert not list(nodes(Needs()))
    make_files(tmp_path, "one", "two")
    needs = Needs(cluster=spec_of(tmp_path, "one", free_port(), "one", "two"))
    soon, away = nodes(needs)
    assert (soon.verdict, away.verdict) == (Grade.WARNING, Grade.WARNING)
    assert soon.text.endswith("one.pem expires in 2 days")
    assert away.text.startswith("two at 127.0.0.2 port ")
    assert away.text.endswith(": Connection refused")
    certificate(tmp_path, "one", EXPIRED)
    expired, _ = nodes(needs)
    assert expired.verdict is Grade.PROBLEM
    assert "one.pem expired on 2021-01-01" in expired.text
    (tmp_path / "token").chmod(0o644)
    (exposed,) = nodes(needs)
    assert (exposed.verdict, exposed.text) == (
        Grade.PROBLEM, f"other users can read or write {tmp_path}/token"
    )  # fmt: skip
