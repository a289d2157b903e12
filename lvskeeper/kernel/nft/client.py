"""Access to nftables: transactions, and the content of lvskeeper's table.

Everything works on the network namespace of the process. A small transaction goes through
libnftables in a thread of this process (0.3 ms). Everything else goes through the ``nft`` program
(10 to 30 ms), whose crashes do not affect this process.
"""

import asyncio
import contextlib
import os
import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, final

from lvskeeper.core.fullnat.nft_parts import FAMILY, TABLE
from lvskeeper.core.fullnat.table_content import Content, parse_listing
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.generation import Generation
from lvskeeper.kernel.nft.libnftables import LIBRARY, Context
from lvskeeper.kernel.system.own_loop import run_in_own_loop
from lvskeeper.kernel.system.programs import KILL_TIMEOUT, SEARCH_PATH, find_program, run_program
from lvskeeper.kernel_names import numbered

NFT_TIMEOUT: Final = 60.0
"""Seconds. Time limit of a transaction; 5,000 services take 0.1 s, on a busy machine far longer."""

SMALL_TEXT: Final = 16 << 10
"""Characters. Longest transaction for libnftables: some 300 elements, a few ms."""

_MAX_MESSAGE_LENGTH: Final = 400


type RunProgram = Callable[[Sequence[str], bytes, float], Awaitable[tuple[int, bytes, str]]]
"""Runs a program with standard input, and kills it after so many seconds.

Returns its exit status, standard output and standard error. Raises ``TimeoutError`` and
``OperatorError``.
"""


@final
class Nft:
    """Runs nft transactions one at a time; without a *library*, all through the nft program.

    Raises ``OperatorError`` (UNSUPPORTED) if the nft program is missing. If the library is missing
    or does not work, the program does its work. *run* runs the program, by default as a child
    process.
    """

    def __init__(self, library: str | None = LIBRARY, run: RunProgram | None = None) -> None:
        program = find_program("nft")
        if program is None:
            raise OperatorError(
                "the nft program is missing; FULLNAT on this kernel needs it",
                status=ExitStatus.UNSUPPORTED,
                hint="Install the package nftables.",
            )
        self._program = program
        self._run_program = run or _run_child
        self._lock = asyncio.Lock()
        self._generation = Generation()
        self._library = library
        self._context: Context | None = None

    @property
    def in_process(self) -> bool:
        """Whether small transactions go through libnftables, as far as known."""
        return self._library is not None

    def close(self) -> None:
        """Close the netlink sockets."""
        self._generation.close()
        self._context = None

    def table_is_there(self) -> bool:
        """Return whether lvskeeper's table exists, whatever it contains."""
        return self._generation.has_table(numbered(TABLE))

    def generation(self) -> int:
        """Return the number of the last transaction in this namespace, by any program."""
        return self._generation.read()

    async def check(self, text: str) -> None:
        """Validate *text* with nft and the kernel, without changing anything.

        This loads the kernel modules that the statements need, and so shows whether the kernel has
        them. Raises ``OperatorError`` as :meth:`apply` does.
        """
        async with self._lock:
            await self._transact(text, "-c")

    async def apply(self, text: str) -> int:
        """Execute *text* as one transaction, all or nothing.

        Returns the last generation whose changes the caller knows. If another program's transaction
        came between, or if the kernel's answer is lost, that is the generation before, so that the
        next value of :meth:`generation` differs. Raises ``OperatorError`` if nothing has changed,
        with the refused line, and a remedy if one is known.
        """
        async with self._lock:
            before = self.generation()
            if len(text) > SMALL_TEXT or not await self._transact_here(text):
                before = self.generation()
                await self._transact(text)
            with contextlib.suppress(OperatorError):
                after = self.generation()
                return after if after - before == 1 else before
            return before

    async def read(self, time_limit: float | None = None) -> Content | None:
        """Return the content of lvskeeper's table, ``None`` if there is no such table.

        nft restarts the listing whenever any program commits a transaction, so it cannot list a big
        table during a steady stream of transactions. No other call waits for the listing. Raises
        ``OperatorError`` after *time_limit* seconds, by default the time limit of a transaction.
        """
        # Request numbers only: marks may have names on this machine, and to name a protocol nft
        # opens /etc/protocols once per element.
        arguments = ("-j", "-n", "list", "table", FAMILY, numbered(TABLE))
        status, output, errors = await self._run(arguments, b"", time_limit)
        if status == 0:
            # Parsing 5,000 services takes 40 ms, so do it outside the event loop.
            try:
                return await asyncio.to_thread(parse_listing, output)
            except ValueError:
                # lvskeeper never writes such a table. An empty content differs from every ruleset.
                return Content()
        if "No such file or directory" in errors:
            return None
        raise refusal(errors, "")

    async def _transact_here(self, text: str) -> bool:
        """Execute *text* through the library and return whether that succeeded.

        On failure nothing has changed. The caller then uses the program: its error names the line,
        and it succeeds if only a concurrent transaction of another program caused the failure.
        """
        context = self._context or self._make_context()
        # If the wait below ends early, a thread may still use the context; it is freed after that.
        self._context = None
        if context is None:
            return False
        # In a thread, because the kernel blocks the call during another program's big transaction.
        work = asyncio.get_running_loop().run_in_executor(None, context.run, text)
        try:
            await asyncio.wait({work}, timeout=NFT_TIMEOUT)
        finally:
            if not work.done():  # cancelled; the next transaction must come after this one
                await asyncio.wait({work}, timeout=KILL_TIMEOUT)
        if not work.done():
            raise _too_slow("the kernel", NFT_TIMEOUT)
        errors = work.result()
        if not errors:
            self._context = context
        return not errors

    def _make_context(self) -> Context | None:
        if self._library is None:
            return None
        try:
            return Context(self._library)
        except OperatorError:
            self._library = None
            return None

    async def _transact(self, text: str, *options: str) -> None:
        status, _, errors = await self._run((*options, "-f", "-"), text.encode())
        if status:
            raise refusal(errors, text)

    async def _run(
        self, arguments: tuple[str, ...], data: bytes, time_limit: float | None = None
    ) -> tuple[int, bytes, str]:
        deadline = NFT_TIMEOUT if time_limit is None else time_limit
        try:
            return await self._run_program((self._program, *arguments), data, deadline)
        except TimeoutError:
            raise _too_slow("nft", deadline) from None


async def _run_child(argv: Sequence[str], data: bytes, time_limit: float) -> tuple[int, bytes, str]:
    """Run a program as a child of this process; see :data:`RunProgram`."""
    environment = {"LC_ALL": "C", "PATH": os.environ.get("PATH", SEARCH_PATH)}
    status, output, errors = await run_program(argv, environment, data, time_limit)
    return status, output, errors.decode(errors="replace")


@final
class NftTimeoutError(OperatorError):
    """nft or the kernel did not answer, which says nothing about what they support."""


def _too_slow(who: str, deadline: float) -> OperatorError:
    return NftTimeoutError(
        f"{who} did not answer within {deadline:.0f} seconds",
        status=ExitStatus.KERNEL,
        hint="Find the program that changes nftables constantly.",
    )


def refusal(errors: str, text: str) -> OperatorError:
    """Return the error for nft's standard error output about the transaction *text*."""
    match = re.search(r"^(?:/dev/stdin:(\d+):[\d-]+: )?Error: (.*)$", errors, re.MULTILINE)
    reason = match[2] if match else errors.strip()[:_MAX_MESSAGE_LENGTH] or "no reason given"
    message = f"nft refused the ruleset: {reason}"
    lines = text.splitlines()
    if match and match[1] and 1 <= int(match[1]) <= len(lines):
        line = lines[int(match[1]) - 1].strip()[:_MAX_MESSAGE_LENGTH]
        message = f"nft refused line {match[1]}: {reason}: {line}"
    if "Operation not permitted" in errors:
        return OperatorError(
            message, status=ExitStatus.PERMISSION, hint="Run it as root, or with CAP_NET_ADMIN."
        )
    if "syntax error" in errors:
        hint = "Install nft 1.0.2 or newer: this one is too old for the ruleset."
        return OperatorError(message, status=ExitStatus.UNSUPPORTED, hint=hint)
    if "Could not process rule" in errors or "Protocol" in errors:
        hint = (
            "Use another kernel if this one lacks CONFIG_NFT_NAT, NFT_CT, NFT_HASH or NF_TABLES."
            " If it has them, another program has changed the table."
        )
        return OperatorError(message, status=ExitStatus.KERNEL, hint=hint)
    return OperatorError(message, status=ExitStatus.KERNEL)


def tried_by_program(text: str) -> bool:
    """Execute *text* with the nft program, from a thread without a loop; return if it worked."""
    if (program := find_program("nft")) is None:
        return False
    try:
        argv = program, "-f", "-"
        return not run_in_own_loop(lambda: _run_child(argv, text.encode(), NFT_TIMEOUT))[0]
    except OSError:
        return False
