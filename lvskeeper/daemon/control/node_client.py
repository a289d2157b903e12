"""Asks the other nodes of a cluster for their state."""

import asyncio
import os
import ssl
from functools import partial
from typing import Final, final
from urllib.parse import quote

import aiohttp
import msgspec

from lvskeeper.core.health.settings import SharedSettings
from lvskeeper.daemon.control.node_credentials import NodeCredentials
from lvskeeper.daemon.control.node_listener import FETCH_PATH, PATH, SETTINGS_PATH
from lvskeeper.daemon.specs.cluster import ClusterSpec, NodeSpec
from lvskeeper.errors import OperatorError
from lvskeeper.observe.views.nodes import NodeAnswer, NodeView
from lvskeeper.probes.tls import describe_tls_error

ANSWER_TIMEOUT: Final = 3.0
"""Seconds. Time limit for the answer of a node."""
LATE_REQUEST_TIMEOUT: Final = 10.0
"""Seconds for which a slow request keeps running, so that the next request can reuse its
connection. With full conntrack tables, each of the two nodes drops one SYN."""
MAX_ANSWER: Final = 16 * 1024 * 1024
"""Bytes. Size limit of an answer; 100,000 real servers need a quarter of it."""
_NOT_YET_VALID: Final = 9
"""``X509_V_ERR_CERT_NOT_YET_VALID`` of OpenSSL."""


@final
class NodeClient:
    """Keeps a connection to each other node."""

    def __init__(self, spec: ClusterSpec, credentials: NodeCredentials) -> None:
        self._spec = spec
        self._credentials = credentials
        self._session = aiohttp.ClientSession(
            timeout=aiohttp.ClientTimeout(total=LATE_REQUEST_TIMEOUT),
            cookie_jar=aiohttp.DummyCookieJar(),
        )
        self._requests: set[asyncio.Task[tuple[bytes, str]]] = set()

    async def close(self) -> None:
        """Close all connections."""
        for request in self._requests:
            request.cancel()
        await asyncio.gather(*self._requests, return_exceptions=True)
        await self._session.close()

    async def query(self, node: NodeSpec) -> NodeAnswer:
        """Return the state of *node*, or why it is unknown, within :data:`ANSWER_TIMEOUT`."""
        body, problem = await self._send(node, "GET", PATH)
        try:
            view = None if problem else msgspec.json.decode(body, type=NodeView)
        except msgspec.DecodeError as error:
            view = None
            problem = f"its answer is not understood, perhaps because of its version: {error}"
        return NodeAnswer(*node, view, problem)

    async def settings(self, node: NodeSpec) -> SharedSettings | None:
        """Return the settings of *node*; ``None`` if it does not send them."""
        body, _ = await self._send(node, "GET", SETTINGS_PATH)
        try:
            return msgspec.json.decode(body, type=SharedSettings)
        except msgspec.DecodeError:
            return None

    async def make_fetch(self, node: NodeSpec) -> str:
        """Make *node* fetch the state of this node; return why that failed, or an empty text."""
        path = f"{FETCH_PATH}?node={quote(self._spec.own)}"
        return (await self._send(node, "POST", path))[1]

    async def _send(self, node: NodeSpec, method: str, path: str) -> tuple[bytes, str]:
        """Return the body of the answer, or the reason why there is none."""
        request = asyncio.create_task(self._attempt(node, method, path))
        self._requests.add(request)
        request.add_done_callback(self._requests.discard)
        await asyncio.wait({request}, timeout=ANSWER_TIMEOUT)
        if request.done() and not request.cancelled():
            return request.result()
        return b"", f"no answer within {ANSWER_TIMEOUT:g} s"

    async def _attempt(self, node: NodeSpec, method: str, path: str) -> tuple[bytes, str]:
        try:
            return await self._exchange(node, method, path), ""
        except TimeoutError:
            problem = "no answer"
        except aiohttp.ClientError as error:
            problem = _describe(error)
        except OperatorError as error:
            problem = error.message
        except _RefusedError as error:
            problem = str(error)
        return b"", problem

    async def _exchange(self, node: NodeSpec, method: str, path: str) -> bytes:
        try:
            credentials = self._credentials.refresh()
        except OperatorError:
            if not self._credentials.is_read:
                raise
            credentials = self._credentials.current  # a renewal may be half done
        request = partial(self._request, node, method, path, credentials.token)
        try:
            return await request(credentials.client)
        except aiohttp.ClientConnectorCertificateError as error:
            if getattr(error.certificate_error, "verify_code", None) != _NOT_YET_VALID:
                raise
        # A machine without a clock boots in the past, and needs its peer before NTP answers.
        return await request(credentials.early_client)

    async def _request(
        self, node: NodeSpec, method: str, path: str, token: bytes, tls: ssl.SSLContext
    ) -> bytes:
        host = f"[{node.address}]" if ":" in node.address else node.address
        async with self._session.request(
            method,
            f"https://{host}:{self._spec.port}{path}",
            headers={"Authorization": f"Bearer {token.decode()}"},
            ssl=tls,
            server_hostname=node.name,
            allow_redirects=False,
        ) as answer:
            if answer.status == 401:
                raise _RefusedError("it refuses the token: its token_file differs")
            if answer.status != 200:
                raise _RefusedError(f"it answers with HTTP status {answer.status}")
            body = bytearray()
            async for piece in answer.content.iter_any():
                body += piece
                if len(body) > MAX_ANSWER:
                    raise _RefusedError(f"its answer has more than {MAX_ANSWER} bytes")
        return bytes(body)


class _RefusedError(Exception):
    """A node answered, but not with its state."""


def _describe(error: aiohttp.ClientError) -> str:
    """Return why a node could not be asked."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        wrong = error.certificate_error
        return describe_tls_error(wrong) if isinstance(wrong, ssl.SSLError) else str(wrong)
    if isinstance(error, aiohttp.ClientConnectorError):
        of_system = error.os_error
        if isinstance(of_system, ssl.SSLError):
            return describe_tls_error(of_system)
        return os.strerror(of_system.errno) if of_system.errno else str(of_system)
    return str(error) or "it closed the connection"
