"""The changes of the eBPF programs at devices."""

from collections.abc import Collection, Iterator, Mapping
from operator import attrgetter

from lvskeeper.daemon.planning.change import Change, Effect
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import needed_programs
from lvskeeper.kernel.bpf.device_programs import own_hooks
from lvskeeper.kernel.bpf.objects import OBJECTS, PROXY_PROTOCOL

type Working = Mapping[str, Collection[str]]
"""By keyword: the users of the programs of a running daemon."""


def program_changes(
    spec: DirectorSpec, working: Working | None, *, native: bool, present: Collection[str]
) -> Iterator[Change]:
    """Yield what a daemon with *spec* would change; *present* are the virtual servers in IPVS.

    Without *working*, the kernel shows only which programs are attached, not who uses them.
    """
    needs = needed_programs(spec, native=native)
    attached = own_hooks() if working is None else {}
    kept = {virtual.name for virtual in spec.virtual_servers}.intersection(present)
    for programs in filter(attrgetter("hook"), OBJECTS):
        keyword = programs.keyword
        wanted = needs[programs].users if programs in needs else frozenset()
        if working is not None:
            before = frozenset(working.get(keyword, ()))
        else:
            before = (wanted or frozenset({""})) if programs.hook in attached else frozenset()
        for verb, users in (("on", wanted - before), ("off", before - wanted)):
            for user in sorted(users):
                text, effect = f"switch `{keyword}` {verb} for {user or 'all'}", Effect.IN_PLACE
                if programs is PROXY_PROTOCOL and (user in kept or not user):
                    text += "; the servers must change at the same time"
                    effect = Effect.INTERRUPTS
                yield Change(text, effect, "rules")
