"""What XDP in the driver of a veth device needs."""

import contextlib
from collections.abc import Iterator

from lvskeeper.kernel.bpf.syn_cookies import XdpCookies
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import Laboratory


@contextlib.contextmanager
def receiving_xdp(lab: Laboratory) -> Iterator[None]:
    """Let the switch receive the director's answers: the other end needs a program, too."""

    def attach() -> XdpCookies:
        program = XdpCookies()
        with RouteClient() as routes:
            program.attach(
                next(one for one in routes.links() if one.name == "d1front"), driver=True
            )
        return program

    with contextlib.closing(inside(f"{lab.prefix}-switch", attach)):
        yield
