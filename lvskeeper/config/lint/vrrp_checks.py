"""Rules for ``vrrp_check``, and for the scripts that it could replace."""

from collections.abc import Collection, Iterator
from typing import Final

from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, note, warning
from lvskeeper.config.lint.context import is_loopback, known_names, place
from lvskeeper.config.model.checks import Connected, Http, PingCheck, SmtpCheck, SslGet
from lvskeeper.config.model.database_roles import primary_only_instances, unmarked_role_tests
from lvskeeper.config.model.vrrp import VrrpCheck
from lvskeeper.config.model.vrrp_checks import (
    KINDS,
    NEED_PORTS,
    OF_REAL_SERVERS,
    USUAL_PORTS,
    address_of,
    share_of_timeout,
)
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import used_names, weight_of
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.units import Address, format_address

_PROBES: Final = {
    "curl": "HTTP_GET or SSL_GET",
    "nc": "TCP_CHECK",
    "ncat": "TCP_CHECK",
    "dig": "DNS_CHECK",
}


def lint_vrrp_checks(
    vrrp: VrrpConfig, origin: VrrpOrigin, invalid: Collection[Directive]
) -> Iterator[Diagnostic]:
    """Find checks that cannot work or cannot move the addresses, and offer checks for scripts."""
    of_group = {name: group.track_check for group in vrrp.groups for name in group.group}
    defaults = {check.name: check.weight for check in vrrp.checks}
    moved: dict[str, set[Address]] = {}
    following = primary_only_instances(vrrp)
    role_tests = unmarked_role_tests(vrrp, "check")
    for instance, at in zip(vrrp.instances, origin.of("instances"), strict=True):
        for entry in (*instance.track_check, *of_group.get(instance.name, ())):
            moved.setdefault(entry.name, set()).update(held.address for held in instance.held)
            has_weight = weight_of(entry, defaults.get(entry.name)).weight
            if instance.nopreempt and has_weight and instance.name not in following:
                message = f"with nopreempt, the weight of '{entry.name}' cannot move the VIP here"
                hint = (
                    "Remove the weight." if entry.name in role_tests else "Use `weight impaired`."
                )
                yield warning(Code.WEIGHT, place(at, "nopreempt"), message, hint)
    of_resources = {resource.check for resource in vrrp.resources} - used_names(vrrp, "track_check")
    for check, at in zip(vrrp.checks, origin.of("checks"), strict=True):
        if check.name in of_resources:
            yield from _unused_by_resources(check, at)
        blocks = (child for child in at.children or () if child.words[0] in KINDS)
        for probe, block in () if at in invalid else zip(check.checks, blocks, strict=True):
            assert isinstance(probe, Connected)
            yield from _of_probe(probe, block, moved.get(check.name, ()))
            yield from _ignored(probe, block)
            yield from _cut(check, probe, block)
    yield from _of_resources(vrrp, origin, moved)
    for script, at in zip(vrrp.scripts, origin.of("scripts"), strict=True):
        if kind := _PROBES.get(script.script.argv[0].rpartition("/")[2]):
            message = f"a vrrp_check with {kind} does this without a script, and says why it fails"
            yield note(Code.USE_CHECK, place(at, "script"), message)


def _of_probe(probe: Connected, at: Directive, vips: Collection[Address]) -> Iterator[Diagnostic]:
    kind, address = at.words[0], address_of(probe)
    if kind in NEED_PORTS and not probe.connect_port:
        yield error(
            Code.CHECK_PORT, at.span(0), f"{kind} has no port", "Add connect_port.", logged=False
        )
    if probe.bindto and len(probe.bindto) != len(address):
        message = "bindto has another address family than connect_ip"
        yield error(Code.CHECK_FAMILY, place(at, "bindto"), message, logged=False)
    if address in vips:
        message = (
            f"it asks the VIP {format_address(address)}, so all directors get the master's result"
        )
        hint = "Remove connect_ip, so that each director asks itself."
        yield warning(
            Code.WRONG_TEST, place(at, "connect_ip"), f"{kind}: {message}", hint, harms=True
        )
    elif isinstance(probe, PingCheck) and is_loopback(address):
        message, hint = "a ping of this machine never fails", "Add connect_ip, such as the gateway."
        yield warning(Code.WRONG_TEST, at.span(0), message, hint)


def _ignored(probe: Connected, at: Directive) -> Iterator[Diagnostic]:
    """Find the lines of a probe, and of its hosts and URLs, that have no effect."""
    for outer in at.children or ():
        for line in outer.children or (outer,):
            name = line.words[0]
            if name in OF_REAL_SERVERS:
                message = f"{name} has no effect in a vrrp_check"
                yield warning(Code.NO_EFFECT, line.span(0), message, OF_REAL_SERVERS[name])
            elif name == "tls_compliant" and at.words[0] == "HTTP_GET":
                message, hint = f"{name} has no effect in HTTP_GET", "Remove it, or use SSL_GET."
                yield warning(Code.NO_EFFECT, line.span(0), message, hint)
    if isinstance(probe, SslGet) and probe.ca and probe.verify is None:
        message = "ca has no effect without verify"
        yield warning(Code.NO_EFFECT, place(at, "ca", word=0), message, "Add verify.")
    if isinstance(probe, SmtpCheck) and probe.hosts and probe.proxy_protocol:
        usual = USUAL_PORTS[probe.kind]
        if any(host.connect_port not in {None, usual} for host in probe.endpoints):
            message = (
                f"beside a host block, proxy_protocol has no effect on ports other than {usual}"
            )
            hint = "Write one SMTP_CHECK for each port, without host."
            yield warning(Code.NO_EFFECT, place(at, "proxy_protocol", word=0), message, hint)


def _cut(check: VrrpCheck, probe: Connected, at: Directive) -> Iterator[Diagnostic]:
    """Find the timeouts of a probe that are longer than *check* lets it wait."""
    written = [("connect_timeout", probe.connect_timeout, at)]
    if isinstance(probe, Http | SmtpCheck):
        written.append(("check_timeout", probe.check_timeout, at))
    if isinstance(probe, SmtpCheck):
        blocks = (child for child in at.children or () if child.words[0] == "host")
        for host, block in zip(probe.hosts, blocks, strict=True):
            written.append(("connect_timeout", host.connect_timeout, block))
    share = share_of_timeout(probe)
    limit = share * (check.timeout or check.interval)
    source = f"the {'timeout' if check.timeout else 'interval'} of the vrrp_check"
    if share < 1:
        source = f"half {source}, as a ping follows"
    for name, seconds, block in written:
        if seconds and seconds > limit:
            message = f"{name} {seconds:g} is cut to {limit:g} s, which is {source}"
            hint = f"Write `timeout {seconds / share:g}` in the vrrp_check, or remove this line."
            yield warning(Code.NO_EFFECT, place(block, name), message, hint)


def _unused_by_resources(check: VrrpCheck, at: Directive) -> Iterator[Diagnostic]:
    """Find the lines of a check that count only if it is tracked."""
    unused = dict.fromkeys(("rise", "weight", "init_fail", "primary_only"), "Remove it.")
    if check.timeout and check.fall == 1:  # otherwise it is the timeout, or the pause of retries
        unused["interval"] = "Write it in the vrrp_resource."
    for line in at.children or ():
        if hint := unused.get(line.words[0]):
            message = f"{line.words[0]} has no effect in the check of a resource"
            yield warning(Code.NO_EFFECT, line.span(0), message, hint)


def _of_resources(
    vrrp: VrrpConfig, origin: VrrpOrigin, tracked: Collection[str]
) -> Iterator[Diagnostic]:
    known = origin.names.get("checks", set())
    for resource, at in zip(vrrp.resources, origin.of("resources"), strict=True):
        if resource.check and resource.check not in known:
            message = f"the vrrp_check '{resource.check}' is not defined"
            hint = known_names("vrrp_checks", known)
            yield error(Code.TRACK_UNKNOWN, place(at, "check"), message, hint, logged=False)
        elif resource.check and resource.check_command:
            message = "a resource has either check or check_command"
            yield error(Code.TWICE, place(at, "check", word=0), message, logged=False)
        elif resource.check in tracked:
            message = (
                f"'{resource.check}' is tracked too, but fails wherever the resource is stopped"
            )
            hint = "Remove it from track_check."
            yield warning(Code.WRONG_TEST, place(at, "check"), message, hint, harms=True)
