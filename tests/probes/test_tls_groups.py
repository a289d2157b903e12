"""The first message of a check is small, and every server still finds a group in it."""

import contextlib
import ssl

import pytest
from support.traffic.http_servers import certificates

from lvskeeper.core.health.spec import Tls
from lvskeeper.probes.tls import TlsSession, make_context

HAS_POST_QUANTUM = ssl.OPENSSL_VERSION_INFO >= (3, 5)
GROUPS = ["X25519", "P-256", "P-384", "P-521", *["X25519MLKEM768"] * HAS_POST_QUANTUM]


def test_the_first_message_has_no_post_quantum_key():
    session = TlsSession(make_context(Tls()), "www.example.com")
    with pytest.raises(ssl.SSLWantReadError):
        session.object.do_handshake()
    assert len(session.outgoing.read()) < 600  # that key alone has 1,216 bytes


@pytest.mark.parametrize("group", GROUPS)
def test_a_server_with_only_one_group_is_reached(group, tmp_path):
    certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    context.set_groups(group)
    session = TlsSession(make_context(Tls()), None)
    server = context.wrap_bio(session.outgoing, session.incoming, server_side=True)
    for end in (session.object, server) * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    assert session.object.version() == server.version() == "TLSv1.3"
