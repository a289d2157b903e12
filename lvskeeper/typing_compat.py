"""``typing.override`` of Python 3.12; typing_extensions would cost each IPVS process 0.4 MB."""

from typing import TYPE_CHECKING

__all__ = ["override"]

if TYPE_CHECKING:
    from typing_extensions import override
else:

    def override(method: object) -> object:
        """Let mypy check that a base class has *method*."""
        return method
