"""Combinations in which every pair of values occurs at least once (all-pairs testing)."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations, product
from random import Random
from typing import Final

type Row = dict[str, str]
type Pair = tuple[tuple[str, str], tuple[str, str]]

TRIES: Final = 60
"""Random rows for a pair, of which the one with the most new pairs is taken."""


def pairs_of(row: Row) -> Iterator[Pair]:
    """Yield all pairs of values in *row*."""
    return combinations(sorted(row.items()), 2)


def all_pairs(
    factors: Mapping[str, Sequence[str]], possible: Callable[[Row], bool], seed: int
) -> tuple[list[Row], set[Pair]]:
    """Return rows that cover the pairs of all *factors*, and the pairs that no row can have.

    *possible* says which rows may exist. A pair counts as impossible if :data:`TRIES` random rows
    with it are.
    """
    random = Random(seed)
    left = {
        ((one, first), (two, second))
        for one, two in combinations(sorted(factors), 2)
        for first, second in product(factors[one], factors[two])
    }
    rows: list[Row] = []
    impossible = set()
    while left:
        pair = min(left)
        found = []
        for _ in range(TRIES):
            row = {name: random.choice(values) for name, values in factors.items()} | dict(pair)
            if possible(row):
                found.append(row)
        if not found:
            impossible.add(pair)
            left.discard(pair)
            continue
        best = max(found, key=lambda row: len(left.intersection(pairs_of(row))))
        rows.append(best)
        left.difference_update(pairs_of(best))
    return rows, impossible
