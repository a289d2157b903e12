"""A line during the replacement of definitions, with the original place of each part."""

import re
from bisect import bisect_right
from operator import itemgetter
from typing import Final, final
lazy from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.config.syntax.definition import Definition
from lvskeeper.config.syntax.lexer import comment_start
from lvskeeper.config.values.pattern import pattern

type Spot = tuple[int, int, int]
"""Start of a part in the text, its original column, and its original length.

The length is 0 for original text: there, each character has its own column.
"""

_PIECES: Final = pattern(r'"[^"]*"?|\\[#!]|\\|[^"\\]+', re.DOTALL)


@final
class Line(Struct, frozen=True):
    """A line of a file, or a line that was produced from it."""

    text: str
    spots: tuple[Spot, ...]
    used: tuple[tuple[Definition, int], ...] = ()
    """The definitions in its text, with the number of their line."""
    sequenced: bool = False
    """Whether a sequence produced it."""

    def place(self, start: int, end: int) -> tuple[int, int]:
        """Return the original column and length of ``text[start:end]``."""
        first, last = self._spot(start), self._spot(max(start, end - 1))
        column = first[1] if first[2] else first[1] + start - first[0]
        stop = last[1] + last[2] if last[2] else last[1] + end - last[0]
        return column, max(1, stop - column)

    def _index(self, at: int) -> int:
        return max(0, bisect_right(self.spots, at, key=itemgetter(0)) - 1)

    def _spot(self, at: int) -> Spot:
        return self.spots[self._index(at)]

    def cut(self, start: int) -> Line:
        """Return the part from *start*."""
        spots = self._moved(start, len(self.text), 0) or [(0, *self.place(start, start))]
        return replace(self, text=self.text[start:], spots=tuple(spots))

    def upto(self, end: int) -> Line:
        """Return the part before *end*."""
        spots = tuple(spot for spot in self.spots if spot[0] < end)
        return replace(self, text=self.text[:end], spots=spots)

    def stripped(self) -> Line:
        """Return the line without spaces at its ends."""
        lead = len(self.text) - len(self.text.lstrip())
        line = self.cut(lead) if lead else self
        return replace(line, text=line.text.rstrip())

    def replaced(self, pieces: Sequence[tuple[int, int, Definition]]) -> Line:
        """Return the line with each piece replaced by the first line of its definition.

        *pieces* have start, end and definition, from left to right.
        """
        texts: list[str] = []
        spots: list[Spot] = []
        done = size = 0
        for start, end, definition in pieces:
            spots += self._moved(done, start, size)
            texts.append(self.text[done:start])
            size += start - done
            spots.append((size, *self.place(start, end)))
            texts.append(definition.lines[0])
            size += len(definition.lines[0])
            done = end
        spots += self._moved(done, len(self.text), size)
        texts.append(self.text[done:])
        used = dict.fromkeys((*self.used, *((piece[2], 0) for piece in pieces)))
        return replace(self, text="".join(texts), spots=tuple(spots), used=tuple(used))

    def _moved(self, start: int, end: int, to: int) -> list[Spot]:
        """Return the parts of ``text[start:end]``, moved to column *to* of another text."""
        if start >= end:
            return []
        index = self._index(start)
        at, column, length = self.spots[index]
        found = [(to, column if length else column + start - at, length)]
        for spot in self.spots[index + 1 :]:
            if spot[0] >= end:
                break
            found.append((spot[0] - start + to, *spot[1:]))
        return found

    def stand_in(self, start: int, end: int, definition: Definition, index: int) -> Line:
        """Return line *index* of the definition that ``text[start:end]`` refers to."""
        column, length = self.place(start, end)
        used = tuple(dict.fromkeys((*self.used, (definition, index))))
        spots = ((0, column, length),)
        return replace(self, text=definition.lines[index], spots=spots, used=used)

    def in_sequence(self) -> Line:
        """Return the line, marked as a line of a sequence."""
        return replace(self, sequenced=True)


def decomment(line: str) -> Line:
    r"""Return a line without its comment and outer spaces; ``\#`` becomes ``#``."""
    if "#" not in line and "!" not in line:
        return Line(line, ((0, 1, 0),)).stripped()
    texts: list[str] = []
    size = 0
    spots: list[Spot] = []
    for match in _PIECES.finditer(line[: comment_start(line)]):
        piece = match[0]
        escaped = piece in {"\\#", "\\!"}
        spots.append((size, match.start() + 1, 2 if escaped else 0))
        texts.append(piece[1] if escaped else piece)
        size += len(texts[-1])
    return Line("".join(texts), tuple(spots) or ((0, 1, 0),)).stripped()
