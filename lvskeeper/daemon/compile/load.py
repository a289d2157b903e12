"""Loads a configuration file in a separate process.

The supervisor stays small and safe, because a child does the parsing and the validation. If a
broken file breaks the child, the supervisor goes on. The child returns the specs of the roles, or
the list of errors.
"""

import gc
import os
import socket
from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from lvskeeper.daemon.ipc.channel import DUMP_MODE, HEAD, FileDiagnostic, Loaded, LoadFile, encode
from lvskeeper.daemon.ipc.requests import NOTHING, AccessRules
from lvskeeper.daemon.specs.common import Namespaces
from lvskeeper.daemon.specs.load_options import DEFAULT_OPTIONS, LoadOptions
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.specs.web import WebSpec
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.problems.daemon import of_mistake
from lvskeeper.units import parse_address
lazy from lvskeeper.config.builder.compat import HINT
lazy from lvskeeper.config.diagnostics.codes import Code
lazy from lvskeeper.config.diagnostics.diagnostic import Diagnostic, Severity, render_text
lazy from lvskeeper.config.every_node import load_for_every_node
lazy from lvskeeper.config.load import Loaded as ConfigLoaded
lazy from lvskeeper.config.load import load, unless_all_go
lazy from lvskeeper.config.model.config import Config
lazy from lvskeeper.daemon.compile import own_packets
lazy from lvskeeper.daemon.compile.bfd import compile_bfd, without_bfd
lazy from lvskeeper.daemon.compile.cluster import compile_cluster
lazy from lvskeeper.daemon.compile.director import LastCompilation, compile_message, empty_pools
lazy from lvskeeper.daemon.compile.dump_files import dump_files
lazy from lvskeeper.daemon.compile.local_host import LocalHost, compile_regex
lazy from lvskeeper.daemon.compile.notify import lifetime_scripts
lazy from lvskeeper.daemon.compile.read_files import ReadFiles
lazy from lvskeeper.daemon.compile.router import compile_router
lazy from lvskeeper.daemon.compile.settings import compile_settings, digest_of
lazy from lvskeeper.daemon.compile.snmp import compile_snmp
lazy from lvskeeper.daemon.compile.unsafe_scripts import without_unsafe_scripts
lazy from lvskeeper.daemon.specs.director_message import DirectorMessage
lazy from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings

MAX_REQUEST_SIZE: Final = 256
"""Bytes. A request to the loader is a small message."""


def load_file(
    path: str,
    options: LoadOptions = DEFAULT_OPTIONS,
    *,
    host: LocalHost | None = None,
    last: LastCompilation | None = None,
    running: int = 0,
    starting: bool = False,
) -> Loaded:
    """Parse, lint and compile the configuration at *path*.

    With *last*, only changed virtual servers are read and compiled, and *last* is updated for the
    next load.

    With *host*, the file must also fit this machine and the other nodes of its cluster, as in
    ``lvskeeper check``. This process may then change its network namespace.

    *running* is the number of virtual servers in force. If there are any, the file must have at
    least one, unless the options allow an empty file.

    With *starting*, the files of address lists may be missing or invalid.
    """
    off = options.off
    if host is not None:
        host.namespace = options.namespace
        if options.as_keepalived:
            host.service = None  # lvskeeper's service does not run this file
    if os.geteuid() != 0:
        off = (*off, Code.SCRIPT_SECURITY.number)  # no script of this process runs as root

    own_files = ReadFiles(host.files if host is not None else LocalFiles())

    def read(node: str, here: bool) -> ConfigLoaded:
        files = own_files if here else LocalFiles()
        surroundings = local_surroundings(node, as_keepalived=options.as_keepalived)
        return load(
            path, files, surroundings, allow_empty=options.allow_empty, off=off,
            compat=options.compat, host=host if here else None, compile_regex=compile_regex,
            last_load=last and last.load, starting=starting,
        )  # fmt: skip

    own = local_surroundings(options.config_id).config_id
    # At startup, read only this node's view of the file; the other nodes' views would delay the
    # start.
    loaded = read(own, True) if host is None else load_for_every_node(read, own, off=off)
    loaded = unless_all_go(path, loaded, 0 if options.allow_empty else running)
    report = [
        render_text(item) for item in loaded.diagnostics if item.severity is not Severity.NOTE
    ]
    if loaded.relaxable:
        report.append(f"{path}: note: {HINT}")
    findings = Loaded(
        spec=NOTHING,
        diagnostics=tuple(map(_for_supervisor, (*loaded.errors, *loaded.warnings))),
        report="".join(f"{part}\n" for part in report),
        note=HINT if loaded.relaxable else "",
    )
    if loaded.config is None:
        return findings
    findings = replace(findings, files=_encoded(own_files.view(loaded.sources)))
    config = loaded.config
    if config.vrrp and config.vrrp.scripts and (starting or host is not None):
        config, reasons = without_unsafe_scripts(config, host)
        if host is None:
            # The lint has not looked at this machine. The log shows only the first warning.
            code = Code.SCRIPT.number
            added = (
                FileDiagnostic(
                    f"{path}: warning: {why} [{code}]", False, code, mistake=of_mistake(code, why)
                )
                for why in reasons
            )
            findings = replace(findings, diagnostics=(*added, *findings.diagnostics))
    result = _with_specs(findings, config, options, own, last)
    if not result.control.cluster:
        return result
    settings = compile_settings(loaded.directives)
    return replace(
        result,
        fingerprint=loaded.fingerprint,
        settings=_encoded(settings),
        settings_digest=digest_of(settings),
    )


def _for_supervisor(found: Diagnostic) -> FileDiagnostic:
    code, is_error = found.code.number, found.severity is Severity.ERROR
    harms = found.harms and not is_error
    mistake = of_mistake(code, f"{found.span}: {found.message}", found.hint) if harms else None
    stops = harms and found.blocks_switch
    return FileDiagnostic(str(found), is_error, code, found.hint, found.reason, mistake, stops)


def _with_specs(
    findings: Loaded,
    config: Config,
    options: LoadOptions,
    node: str,
    last: LastCompilation | None,
) -> Loaded:
    """Return *findings* with all that the processes need of *config*."""
    if options.umask is not None:
        config = replace(config, global_defs=replace(config.global_defs, umask=options.umask))
    defs, only = config.global_defs, options.only
    control = AccessRules(*defs.control_socket or ())
    if cluster := compile_cluster(config, node):
        control = replace(control, cluster=cluster)
    control = replace(control, web=_web(config))
    namespace = options.namespace or config.net_namespace
    config = without_bfd(config) if options.no_bfd else config
    of_ipvs = DirectorMessage() if only is RoleName.ROUTER else compile_message(config, last)
    announces = any(virtual.announce for virtual in of_ipvs.spec.virtual_servers)
    of_vrrp, packets = None, [*own_packets.of_cluster(cluster)] if cluster else []
    if only is not RoleName.DIRECTOR and config.vrrp is not None and not config.vrrp.idle:
        of_vrrp = compile_router(config, director_runs=only is not RoleName.ROUTER, node=node)
        if of_vrrp and (rules := config.script_defaults.rules):
            files = tuple(replace(file, mode=rules.file_mode) for file in of_vrrp.files)
            of_vrrp = replace(of_vrrp, files=files)
        packets += own_packets.of_vrrp(of_vrrp) if of_vrrp else ()
    of_bfd = compile_bfd(config, vrrp_runs=only is not RoleName.DIRECTOR)
    packets += own_packets.of_sessions(of_bfd) if of_bfd else ()
    of_snmp = None
    if options.snmp or defs.enables_snmp:
        of_snmp = compile_snmp(config, options)
    return replace(
        findings,
        spec=_encoded(of_ipvs),
        router=_encoded(of_vrrp),
        bfd=_encoded(of_bfd),
        own_packets=tuple(dict.fromkeys(packets)),
        sync_packets=tuple(own_packets.of_sync(of_ipvs.spec)),
        snmp=_encoded(of_snmp),
        control=control,
        stop_delay=defs.announce_stop_delay if announces and not of_ipvs.spec.keep_on_stop else 0.0,
        announces=any(virtual.vip_device for virtual in of_ipvs.spec.virtual_servers),
        delays_copies=bool(config.copy_delay),
        has_checks=of_vrrp is not None
        and (bool(of_vrrp.checks) or any(found.vrrp_check for found in of_vrrp.resources)),
        scripts=lifetime_scripts(config),
        namespaces=Namespaces(namespace, config.net_namespace_ipvs),
        virtual_servers=len(config.served),
        empty_pools=() if only is RoleName.ROUTER else tuple(empty_pools(config)),
        dumps=dump_files(config, namespace),
        dump_mode=0o666 & ~defs.umask if config.as_keepalived else DUMP_MODE,
    )


def _encoded(spec: object) -> msgspec.Raw:
    return msgspec.Raw(msgspec.json.encode(spec))


def loader_main(
    path: str, options: LoadOptions, running: Namespaces | None
) -> Callable[[socket.socket], int]:
    """Return the main function of the loader child for *path*.

    With *running*, the namespaces of a daemon that reads its file again, the file is also checked
    against this machine.
    """

    def main(sock: socket.socket) -> int:
        gc.disable()  # the collector would rescan the growing syntax tree
        last = None if running is None else LastCompilation()  # the loader exits after a start
        while message := sock.recv(MAX_REQUEST_SIZE):
            request = msgspec.json.decode(message[HEAD:], type=LoadFile)
            gc.freeze()
            host = None if running is None else LocalHost(running)
            chosen = replace(options, allow_empty=True) if request.allow_empty else options
            loaded = load_file(
                path,
                chosen,
                host=host,
                last=last,
                running=request.running,
                starting=running is None,
            )
            sock.sendall(encode(loaded))
            if loaded.report:
                gc.collect()  # an exception may still reference the whole tree
        return ExitStatus.OK

    return main


def _web(config: Config) -> WebSpec | None:
    defs = config.global_defs
    if defs.web_listen is None:
        return None
    allowed = tuple(network for line in defs.web_allow for network in line)
    instances = config.vrrp.instances if config.vrrp else ()
    virtual = {held.address for instance in instances for held in instance.held}
    is_virtual = parse_address(defs.web_listen[0]) in virtual
    return WebSpec(*defs.web_listen, allowed, defs.web_certificate, defs.web_key, is_virtual)
