"""``replace`` for values of both kinds: dataclasses and structs of msgspec."""

import dataclasses

import msgspec


def replace(value, **changes):
    """Return *value* with *changes* of its fields."""
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.replace(value, **changes)
    return dataclasses.replace(value, **changes)
