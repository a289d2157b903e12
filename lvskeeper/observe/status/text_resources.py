"""The table of resources, and their lines in the explanation of an instance."""

from collections.abc import Iterator

from lvskeeper.observe.status.explain import Reason
from lvskeeper.observe.status.text_table import Section, count, format_age
from lvskeeper.observe.views.router import InstanceView, ResourceView
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import CONTROL


def resource_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:  # noqa: ARG001
    """Return the table of resources."""
    router, head = snapshot.router, ("RESOURCE", "INSTANCE", "STATE", "FOR", "FAILURES", "WHY")
    age = None if router is None else max(0.0, now - router.taken)
    rows = [
        [
            resource.name,
            instance.name,
            resource.state,
            format_age(resource.for_seconds + (age or 0.0)),
            str(resource.failures or ""),
            _why(resource),
        ]
        for instance in (router.instances if router else ())
        for resource in instance.resources
    ]
    if not rows and snapshot.problem_of("router") is None:
        return Section("Resources", head, [], 0.0, "the configuration has no vrrp_resource")
    return Section("Resources", head, rows, age)


def _why(resource: ResourceView) -> str:
    return "it waits until the peer has stopped it" if resource.waits_for_peer else resource.failure


def resource_reasons(instance: InstanceView, delay: float) -> Iterator[Reason]:
    """Yield the state of each resource, with the output of its last failed command."""
    for resource in instance.resources:
        lasted, why = format_age(resource.for_seconds + delay), _why(resource)
        text = f"resource {resource.name} has been {resource.state} for {lasted}"
        if resource.failures:
            text += f", with {count(resource.failures, 'failure')} in a row"
        output = resource.output or ("the command has printed nothing" if resource.failure else "")
        lines = (Reason(CONTROL.sub(" ", line)) for line in output.splitlines())
        yield Reason(f"{text}; {why}" if why else text, tuple(lines))
