"""Problems of the resources that follow a master."""

from collections.abc import Iterator

from lvskeeper.core.resources.states import Phase
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.check_advice import check_advice
from lvskeeper.observe.views.router import InstanceView


def of_resources(instance: InstanceView) -> Iterator[Problem]:
    """Yield each resource of *instance* that does not start, run or stop."""
    for resource in instance.resources:
        who, lasted = (
            f"resource '{resource.name}' of instance {instance.name}",
            resource.for_seconds,
        )
        if resource.repeated_crashes:
            text = f"{who} keeps crashing, {resource.repeated_crashes} times so far"
            yield Problem.of(Kind.RESOURCE_CRASHES, instance.name, text)
        if resource.is_overdue:
            kind, text = Kind.RESOURCE_FAILS, f"{who} is still starting, and has passed no check"
        elif resource.state == Phase.STARTING.value and resource.failures:
            kind, text = Kind.RESOURCE_FAILS, f"{who} does not start"
        elif resource.state == Phase.STARTED.value and resource.failures:
            kind, text = Kind.RESOURCE_FAILS, f"{who} has failed soon after its previous start"
        elif resource.state == Phase.STOPPING.value and resource.failures:
            kind, text = Kind.RESOURCE_STAYS, f"{who} does not stop"
        elif resource.gave_way:
            kind, text = Kind.RESOURCE_GAVE_WAY, f"{who} has failed to start here"
        else:
            continue
        # A resource runs only on the master, so its check may ask the VIP.
        advice = check_advice(resource.diagnosis)
        yield Problem.of(kind, instance.name, text, resource.failure, lasted, remedy=advice)
