"""Nodes of a cluster on loopback addresses, with certificates, a token and a given state."""

import subprocess
from pathlib import Path

import msgspec

from lvskeeper.core.health.settings import SharedSettings
from lvskeeper.daemon.ipc.requests import GetSettings, NodesChanged, Question, Response
from lvskeeper.daemon.specs.cluster import ClusterSpec, NodeSpec
from lvskeeper.observe.views.nodes import DirectorHealth, NodeView, ServiceHealth

TOKEN = "0123456789abcdef0123456789abcdef"
EXPIRED = ("20200101000000Z", "20210101000000Z")
FUTURE = ("20900101000000Z", "21000101000000Z")
"""What a machine that has booted without a clock makes of today's certificate."""
_AUTHORITY = """
[ca]
default_ca = d
[d]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = p
x509_extensions = x
[p]
commonName = supplied
[x]
subjectAltName = DNS:%s
"""


def run(folder: Path, *words: str) -> None:
    subprocess.run(["openssl", *words], cwd=folder, check=True, capture_output=True)


def certificate(folder: Path, name: str, dates: tuple[str, str] | None = None) -> None:
    """Make ``NAME.pem``, which vouches for itself, and ``NAME.key``."""
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
    names = ("-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}")
    files = ("-keyout", f"{name}.key", "-out")
    if dates is None:
        run(folder, "req", "-x509", *key, *names, *files, f"{name}.pem", "-days", "2")
        return
    run(folder, "req", "-new", *key, *names, *files, f"{name}.csr")
    (folder / "ca.cnf").write_text(_AUTHORITY % name)
    (folder / "index").write_text("")
    (folder / "serial").write_text("01")
    validity = ("-startdate", dates[0], "-enddate", dates[1])
    run(folder, "ca", "-config", "ca.cnf", "-selfsign", "-keyfile", f"{name}.key", "-in",
        f"{name}.csr", *validity, "-batch", "-notext", "-out", f"{name}.pem")  # fmt: skip


def make_files(folder: Path, *names: str) -> None:
    """Make the files of the nodes *names*, and ``ca.pem`` with all their certificates."""
    for name in names:
        certificate(folder, name)
    together(folder, *names)
    token = folder / "token"
    token.write_text(f"{TOKEN}\n")
    token.chmod(0o600)


def together(folder: Path, *names: str) -> None:
    """Write ``ca.pem`` with the certificates of *names*."""
    (folder / "ca.pem").write_text("".join((folder / f"{one}.pem").read_text() for one in names))


def spec_of(folder: Path, own: str, port: int, *names: str) -> ClusterSpec:
    """Return the cluster of *names*, each at its own address, as the node *own* reads it."""
    nodes = tuple(NodeSpec(name, f"127.0.0.{at}") for at, name in enumerate(names, 1))
    files = (folder / one for one in ("token", f"{own}.pem", f"{own}.key", "ca.pem"))
    return ClusterSpec(own, nodes, port, *map(str, files))


def health(**servers: bool) -> DirectorHealth:
    """Return the health of one virtual server."""
    services = {"tcp 192.0.2.10:80": ServiceHealth("up", servers)}
    return DirectorHealth(services, ("192.0.2.10",))


def state(configuration: str = "aaaa", director: DirectorHealth | None = None) -> NodeView:
    """Return what a node reports."""
    return NodeView("1.0", configuration, 3, 60.0, director or health(rs1=True, rs2=True))


class Supervisor:
    """Answers the control process of a node with its *view*."""

    def __init__(self, view: NodeView | None = None) -> None:
        self.view = view or state()
        self.settings = SharedSettings()
        self.asked = 0
        self.asked_for_settings = 0
        self.problems: list[str] = []
        self.changes: list[NodesChanged] = []

    async def query(self, question: Question, _limit: float, _by: str) -> Response:
        if isinstance(question, GetSettings):
            self.asked_for_settings += 1
            return Response(1, msgspec.Raw(msgspec.json.encode(self.settings)))
        self.asked += 1
        return Response(1, msgspec.Raw(msgspec.json.encode(self.view)))

    async def send(self, change: NodesChanged) -> None:
        self.changes.append(change)

    async def report(self, problem) -> None:
        if problem is not None and [problem.text] != self.problems[-1:]:
            self.problems.append(problem.text)
