"""The commands of ``lvskeeper ipvs``, which is also installed as ``ipvsadm``."""

import os
import sys
from collections.abc import Iterable, Sequence
from io import TextIOWrapper
from itertools import islice
from typing import Final, TextIO, final

from lvskeeper.cli.ipvsadm.changes import RUN_DIR, UNREADABLE, Changes
from lvskeeper.cli.ipvsadm.kernel import BATCH, Kernel
from lvskeeper.cli.ipvsadm.names import Resolver, numeric, plain_address
from lvskeeper.cli.ipvsadm.table import ShownTable
from lvskeeper.core.ipvs.codec.decode_rows import RowReader
from lvskeeper.core.ipvsadm import connections, listing, rules
from lvskeeper.core.ipvsadm.command_line import parse
from lvskeeper.core.ipvsadm.description import Label
from lvskeeper.core.ipvsadm.details import LOCAL_TITLE, daemon_line, local_lines
from lvskeeper.core.ipvsadm.encode import COMMANDS
from lvskeeper.core.ipvsadm.kernel_messages import explain
from lvskeeper.core.ipvsadm.option_rules import check_kernel
from lvskeeper.core.ipvsadm.option_words import refuse
from lvskeeper.core.ipvsadm.request import CommandLineError, OptionError, Request
from lvskeeper.core.ipvsadm.restore import RestoreReader
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError
from lvskeeper.netlink import CodecError
lazy from lvskeeper.cli.ipvsadm.help import help_text
lazy from lvskeeper.core.ipvsadm.json_listing import WANTED, connection_text, service_text

FAILED: Final = 255
"""Exit status of a change that the kernel refuses."""
INTERRUPTED: Final = 130
"""Exit status after Ctrl-C."""

VERSION: Final = "ipvsadm v1.31 2019/12/24 (compiled with popt and IPVS v1.2.1)"
"""Scripts parse the version; ipvsadm of this version has the same options as this tool."""

_SHARED: Final = frozenset(COMMANDS) - {"start-daemon", "stop-daemon"}
"""Commands of a restored file that are sent together."""


@final
class Tool:
    """Runs command lines; *program* is the name that messages have."""

    def __init__(
        self,
        program: str,
        kernel: Kernel,
        output: TextIO,
        errors: TextIO,
        run_dir: str = RUN_DIR,
    ) -> None:
        self._program: Final = program
        self._kernel: Final = kernel
        self._output: Final = output
        self._errors: Final = errors
        self._names: Final = Resolver()
        self._changes: Final = Changes(kernel, self._report, run_dir)
        self._run_dir: Final = run_dir
        self._open = False

    def run(self, words: Sequence[str], lines: Iterable[str]) -> int:
        """Run a command line; return the exit status. *lines* are what ``-R`` reads."""
        try:
            if words:
                request = parse(words, self._names, self._program)
            else:
                request = Request()
                request.command = "list"
            if request.command == "restore":
                return self._restore(lines)
            return self._run(request)
        except CommandLineError as error:
            self._report(str(error))
            return error.status
        finally:
            self._changes.close()

    def _run(self, request: Request) -> int:
        """Run one command; return the exit status. Raises :class:`CommandLineError`."""
        if request.command == "help":
            self._output.write(help_text(self._program))
            return 0
        if request.command == "version":
            self._output.write(f"{VERSION}\n")
            return 0
        self._open_kernel()
        check_kernel(request, fullnat=self._kernel.fullnat)
        if request.command in COMMANDS:
            if request.command == "edit-service" and self._kernel.fullnat:
                self._changes.keep_settings(request)
            return self._change([request])
        try:
            self._show(request)
        except NetlinkError as error:
            self._refused(request, error.number)
            return FAILED if request.command == "get-laddr" else UNREADABLE
        return 0

    def _open_kernel(self) -> None:
        if not self._open:
            self._kernel.open()
            self._open = True

    def _change(self, requests: Sequence[Request]) -> int:
        return FAILED if self._changes.apply(requests) else 0

    def _refused(self, request: Request, number: int) -> None:
        self._report(explain(request, number) or os.strerror(number))

    def _report(self, message: str) -> None:
        self._output.flush()
        self._errors.write(f"{message}\n")
        self._errors.flush()

    def _restore(self, lines: Iterable[str]) -> int:
        """Run each line as a command line; return 255 if the kernel refused any.

        Changes are sent in batches. A line that this tool itself refuses ends the command, after
        the lines before it were carried out.
        """
        self._open_kernel()
        status = 0
        waiting: list[Request] = []
        reader = RestoreReader(self._names, self._program)
        for line in lines:
            try:
                request = reader.read(line, waiting)
                if request is None:
                    continue
                if request.command == "restore":
                    raise refuse(self._program)
                check_kernel(request, fullnat=self._kernel.fullnat)
            except CommandLineError as error:
                status = self._change(waiting) or status
                waiting = []
                if not isinstance(error, OptionError):
                    raise
                self._report(str(error))
                status = error.status
                continue
            shared = request.command in _SHARED and not (
                self._kernel.fullnat and request.command == "edit-service"
            )
            if shared:
                waiting.append(request)
            if len(waiting) == BATCH or not shared:
                status = self._change(waiting) or status
                waiting = []
            if not shared:
                status = self._run(request) or status
        return self._change(waiting) or status

    def _show(self, request: Request) -> None:
        """Print what *request* asks for. Raises :class:`NetlinkError`."""
        given, write = request.given, self._output.write
        if "connection" in given:
            self._connections(request)
        elif "json" in given:
            self._list_json(request)
        elif "timeout" in given:
            write("Timeout (tcp tcpfin udp): {} {} {}\n".format(*self._kernel.timeouts()))
        elif "daemon" in given:
            for daemon in self._kernel.daemons():
                write(daemon_line(daemon, plain_address))
        elif request.command == "get-laddr":
            self._local_addresses(request)
        elif request.command == "save":
            self._save(request)
        else:
            self._list(request)

    def _list(self, request: Request) -> None:
        given, write = request.given, self._output.write
        view = listing.view_of(given)
        shown = self._table(request)
        if view.counters is not None:
            shown.add_fast_path(self._run_dir)
        if "service-address" not in given:
            write("IP Virtual Server version {} (size={})\n".format(*self._kernel.info()))
        services = shown.services(request)
        write(listing.title(view, services))
        label, exact = self._label(request), "exact" in given
        reader = RowReader(view.wanted, counters=view.counters is not None)
        for service in services:
            rows = shown.servers(service, reader)
            write(listing.service_line(service, view, label, exact=exact))
            write(listing.server_lines(rows, service, view, label, exact=exact))

    def _list_json(self, request: Request) -> None:
        if request.given & {"timeout", "daemon"}:
            raise CommandLineError("--json lists services or connections")
        shown = self._table(request)
        shown.add_fast_path(self._run_dir)
        services = shown.services(request)
        version, size = self._kernel.info()
        reader = RowReader(WANTED, counters=True)
        texts = (
            service_text(service, shown.servers(service, reader), plain_address)
            for service in services
        )
        self._json("services", texts, f'"version": "{version}", "size": {size}, ')

    def _save(self, request: Request) -> None:
        label, shown = self._label(request), self._table(request)
        reader = RowReader(rules.WANTED)
        for service in shown.services(request):
            name = rules.service_name(service, label)
            local = [plain_address(address) for address, *_ in shown.local_addresses(service)]
            self._output.write(
                rules.service_rule(service, name)
                + rules.local_rules(local, name)
                + rules.server_rules(shown.servers(service, reader), service, name, label)
            )

    def _table(self, request: Request) -> ShownTable:
        return ShownTable(self._kernel, self._changes, sort="nosort" not in request.given)

    def _label(self, request: Request) -> Label:
        return numeric if "numeric" in request.given else self._names.label

    def _local_addresses(self, request: Request) -> None:
        shown = self._table(request)
        services = shown.services(request)
        self._output.write(LOCAL_TITLE)
        for service in services:
            found = shown.local_addresses(service)
            self._output.write(local_lines(service, found, numeric, plain_address))

    def _connections(self, request: Request) -> None:
        engines = "persistent-conn" in request.given
        try:
            descriptor = os.open(connections.PATH, os.O_RDONLY)
        except OSError:
            raise CommandLineError(f"cannot open file {connections.PATH}", UNREADABLE) from None
        with os.fdopen(descriptor, encoding="ascii", errors="replace") as file:
            reader = connections.ConnectionReader(file.readline(), self._label(request))
            if "json" in request.given:
                self._json("connections", map(connection_text, reader.read(file)))
                return
            self._output.write(connections.title(engines=engines))
            while chunk := list(islice(file, connections.CHUNK)):
                self._output.write(connections.lines(reader.read(chunk), engines=engines))

    def _json(self, name: str, texts: Iterable[str], head: str = "") -> None:
        """Write an object with the list *texts* under *name*, one line for each."""
        write = self._output.write
        write(f'{{{head}"{name}": [')
        between = "\n"
        for text in texts:
            write(f"{between}{text}")
            between = ",\n"
        write("\n]}\n")


def main(program: str, words: Sequence[str]) -> int:
    """Run the command line *words*; return the exit status."""
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            stream.reconfigure(errors="surrogateescape")
    try:
        status = Tool(program, Kernel(), sys.stdout, sys.stderr).run(words, sys.stdin)
        sys.stdout.flush()
    except (OperatorError, NetlinkLostError, CodecError) as error:
        print(error, file=sys.stderr)
        return FAILED
    except BrokenPipeError:
        sys.stderr.close()  # the reader of the output went away (`| head`)
        return 0
    except KeyboardInterrupt:
        return INTERRUPTED
    except OSError as error:
        print(f"{program}: {error.strerror}", file=sys.stderr)
        return FAILED
    return status
