"""What a role has failed to set up: the lines that ``status`` marks with PROBLEM."""

from typing import assert_never

from lvskeeper.observe.events.catalogue import SysctlWrong, UpkeepFailed
from lvskeeper.observe.events.vips import VipRefused
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import ProblemView
from lvskeeper.sysctl_command import sysctl_command

type ProblemEvent = UpkeepFailed | SysctlWrong | VipRefused | ProblemView


def view_problem(event: ProblemEvent) -> ProblemView:
    """Return the problem that *event* has reported."""
    match event:
        case ProblemView():
            return event
        case UpkeepFailed(message=message, hint=hint):
            return ProblemView.of(ProblemKind.KERNEL_REFUSES, message, hint)
        case SysctlWrong(sysctl=name, value=value, wanted=wanted, consequence=consequence):
            text = f"{name} is {value}, not {wanted}: {consequence}"
            return ProblemView.of(ProblemKind.KERNEL_REFUSES, text, sysctl_command({name: wanted}))
        case VipRefused(instance=instance, what=what, reason=reason, hint=hint):
            return ProblemView.of(ProblemKind.KERNEL_REFUSES, f"{what}: {reason}", hint, instance)
        case _:
            assert_never(event)
