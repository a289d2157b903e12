"""The problems for what the kernel refuses."""

from lvskeeper.observe.events.catalogue import SysctlWrong
from lvskeeper.observe.events.vips import VipRefused
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.sysctl_command import sysctl_command


def of_refusal(event: SysctlWrong | VipRefused) -> Problem:
    """Return the problem that *event* has reported."""
    kind = ProblemKind.KERNEL_REFUSES
    if isinstance(event, VipRefused):
        return Problem.headed(kind, f"{event.what}: {event.reason}", event.hint, event.instance)
    name = event.sysctl
    text = f"{kind.heading}: {name} is {event.value}, not {event.wanted}: {event.consequence}"
    return Problem.of(kind, name, text, command=sysctl_command({name: event.wanted}))
