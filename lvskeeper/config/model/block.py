"""The base classes of the blocks of VRRP, BFD and tracking. pydantic validates them."""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Annotated, Self

from msgspec import convert
from pydantic import (
    BaseModel,
    ConfigDict,
    PlainValidator,
    ValidationError,
    ValidationInfo,
    model_validator,
)
from pydantic_core import InitErrorDetails, PydanticCustomError

from lvskeeper.config.model import base
from lvskeeper.config.model.rules import Broken, Refusal

type Command = Annotated[base.Command, PlainValidator(partial(convert, type=base.Command))]
type ScriptUser = Annotated[base.ScriptUser, PlainValidator(partial(convert, type=base.ScriptUser))]


class Block(BaseModel):
    """Base of all blocks: immutable, without additional fields or type conversion."""

    # Build validators on first use, because most files have only a few kinds of blocks.
    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, defer_build=True)


class Ruled(Block):
    """Base of blocks with rules between their fields."""

    def broken(self) -> Iterable[Broken]:
        """Return the broken rules."""
        raise NotImplementedError

    @model_validator(mode="after")
    def _follows_its_rules(self, info: ValidationInfo) -> Self:
        """Raise ``ValidationError`` with the broken rules that are not known yet."""
        known = info.context or ()
        errors = [
            InitErrorDetails(
                type=PydanticCustomError(
                    broken_object.code,
                    "{message}",
                    {"message": broken_object.message, "broken": broken_object},
                ),
                loc=broken_object.field,
                input=None,
            )
            for broken_object in self.broken()
            if broken_object not in known
        ]
        if errors:
            raise ValidationError.from_exception_data("rules", errors)
        return self


def validated[B: "Block"](block: type[B], values: Mapping[str, object]) -> tuple[B, list[Refusal]]:
    """Return *values* as a *block*, and its broken rules. With any, the block is incomplete.

    Raises ``ValidationError`` for a value with the wrong type, which is a bug in a reader.
    """
    found: list[Refusal] = []
    while True:
        # The rules of a block are checked after the rules of its inner blocks.
        known = frozenset(broken for _, broken in found)
        try:
            return block.model_validate(values, context=known), found
        except ValidationError as bad:
            errors = bad.errors(include_url=False, include_input=False)
            if not all("broken" in error.get("ctx", ()) for error in errors):
                raise
            found += ((error["loc"], error["ctx"]["broken"]) for error in errors)
