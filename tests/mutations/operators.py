"""Operators for Cosmic Ray that remove one clause; its own only replace tokens."""

import parso
from cosmic_ray.operators.operator import Example, Operator


class DropOperand(Operator):
    """Removes one operand of `and` or `or`."""

    def mutation_positions(self, node):
        if node.type in {"and_test", "or_test"}:
            yield from ((operand.start_pos, operand.end_pos) for operand in node.children[::2])

    def mutate(self, node, index):
        prefix, first = node.get_first_leaf().prefix, max(0, 2 * index - 1)
        del node.children[first : first + 2]
        node.get_first_leaf().prefix = prefix
        return node

    @classmethod
    def examples(cls):
        return (Example("a and b", "b"), Example("a or b or c", "a or c", occurrence=1))


class FixCondition(Operator):
    """Makes the condition of an `if` always true, or always false."""

    def mutation_positions(self, node):
        for at in _conditions(node):
            yield from [(node.children[at].start_pos, node.children[at].end_pos)] * 2

    def mutate(self, node, index):
        at = _conditions(node)[index // 2]
        # It is still evaluated, because it may assign a name.
        code, end = node.children[at].get_code().strip(), ("or True", "and False")[index % 2]
        node.children[at] = parso.parse(f" ({code}) {end}")
        return node

    @classmethod
    def examples(cls):
        return (
            Example("a if b else c", "a if (b) or True else c"),
            Example("[a for a in b if c]", "[a for a in b if (c) and False]", occurrence=1),
        )


def _conditions(node):
    children = enumerate(getattr(node, "children", ()), 1)
    return [at for at, child in children if child.type == "keyword" and child in {"if", "elif"}]
