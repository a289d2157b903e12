"""The tables of a MIB, and the search in them. A cell is computed only when it is asked for."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, final

from lvskeeper.core.snmp.values import END_OF_VIEW, NO_INSTANCE, NO_OBJECT, Oid, Value

type Binding = tuple[Oid, Value]
type Column[Row] = tuple[str, Callable[[Row], Value | None]]
"""A column's name without the table's prefix, and the function that gets its value from a row."""
type Columns[Row] = dict[int, Column[Row]]


@final
@dataclass(frozen=True)
class Table[Row]:
    """A table, or a group of scalars with the only row ``(0,)``."""

    prefix: str
    """How the names of its columns begin."""
    entry: Oid
    columns: Columns[Row]

    def cells(self, row: Row, *numbers: int, index: Oid = ()) -> list[Binding]:
        """Return the values that *row* has in the columns *numbers*, for a trap."""
        values = ((number, self.columns[number][1](row)) for number in numbers)
        return [((*self.entry, number, *index), value) for number, value in values if value]

    def filled(self, rows: Mapping[Oid, Row]) -> Filled:
        """Return the table with its *rows*, by their indexes."""
        return self, rows


type Filled = tuple[Table[Any], Mapping[Oid, Any]]


def numbered[Row](rows: Iterable[Row], parent: Oid = ()) -> dict[Oid, Row]:
    """Return *rows* with indexes from 1, below the index *parent*."""
    return {(*parent, number): row for number, row in enumerate(rows, 1)}


@final
class Tree:
    """The cells of some tables, in the order of their OIDs."""

    def __init__(
        self, tables: Iterable[Filled], on_error: Callable[[Oid, Exception], None] | None = None
    ) -> None:
        """Leave out a cell that cannot be computed, and pass its column to *on_error*."""
        self._on_error = on_error
        columns = {}
        for table, rows in tables:
            indexes = sorted(rows)
            for number, (_, cell) in table.columns.items():
                columns[*table.entry, number] = cell, rows, indexes
        self._names = sorted(columns)
        self._columns = [columns[name] for name in self._names]
        self._last: tuple[Oid | None, int, int] = None, 0, 0
        """The last cell found, with its column and row, so that a walk can resume there."""

    def get(self, oid: Oid) -> Value:
        """Return the value of *oid*, or why it has none."""
        position = bisect_right(self._names, oid) - 1
        if position < 0 or oid[: len(name := self._names[position])] != name:
            return NO_OBJECT
        index = oid[len(name) :]
        known = index in self._columns[position][1]
        return (self._value(position, index) if known else None) or NO_INSTANCE

    def after(self, start: Oid, include: bool, end: Oid) -> Binding:
        """Return the first cell after *start* (or at it, with *include*) and before *end*."""
        last, position, row = self._last
        position, first = (
            (position, row + 1) if start == last and not include else self._find(start, include)
        )
        while position < len(self._names):
            indexes = self._columns[position][2]
            for row in range(first, len(indexes)):
                if value := self._value(position, indexes[row]):
                    oid = self._names[position] + indexes[row]
                    self._last = oid, position, row
                    return (start, END_OF_VIEW) if end and oid >= end else (oid, value)
            position, first = position + 1, 0
        return start, END_OF_VIEW

    def _value(self, position: int, index: Oid) -> Value | None:
        cell, rows, _ = self._columns[position]
        try:
            return cell(rows[index])
        except Exception as error:  # noqa: BLE001 - one bad value must not hide the others
            if self._on_error is not None:
                self._on_error(self._names[position], error)
            return None

    def _find(self, start: Oid, include: bool) -> tuple[int, int]:
        """Return the column and the row at which the search begins."""
        position = bisect_right(self._names, start) - 1
        if position < 0 or start[: len(name := self._names[position])] != name:
            return position + 1, 0
        indexes = self._columns[position][2]
        search = bisect_left if include else bisect_right
        return position, search(indexes, start[len(name) :])
