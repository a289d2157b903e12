"""Build HTML from elements, so that names from a configuration cannot inject markup."""

from collections.abc import Iterable, Sequence
from typing import Final
from xml.etree.ElementTree import Element, tostring

from lvskeeper.observe.status.text_table import StateText

type Child = Element | str | None

_GOOD: Final = frozenset({"MASTER", "up", "UP", "ok"})
_CALM: Final = frozenset({"BACKUP", "REPLICA", "replica", "idle"})
_BAD: Final = frozenset({"DOWN", "FAULT", "SILENT", "exhausted"})
_PROSE: Final = frozenset({"why", "why not", "reason", "addresses"})
"""Columns whose text may break into lines."""


def tag(name: str, /, *children: Child, kind: str = "", **attributes: str) -> Element:
    """Return an element of the class *kind*; an underscore in an attribute becomes a dash."""
    made = Element(name, {key.replace("_", "-"): value for key, value in attributes.items()})
    if kind:
        made.set("class", kind)
    for child in children:
        if isinstance(child, Element):
            made.append(child)
        elif child and len(made):
            made[-1].tail = (made[-1].tail or "") + child
        elif child:
            made.text = (made.text or "") + child
    return made


def document(root: Element) -> bytes:
    """Return the page with the element *root*."""
    text = tostring(root, encoding="unicode", method="html")
    return f"<!DOCTYPE html>\n{text}\n".encode(errors="replace")


def state(text: str) -> Element:
    """Return a state in its color; the word is clear without the color, too."""
    if text in _GOOD | _CALM:
        return tag("span", text, kind=f"state {'good' if text in _GOOD else 'calm'}")
    word = text.state if isinstance(text, StateText) else text
    return tag("span", text, kind=f"state {'bad' if word in _BAD else 'warn'}")


def table(label: str, head: Sequence[str], rows: Iterable[Sequence[str]]) -> Element:
    """Return a table whose first column names the rows; on a phone each row becomes a list."""
    names = [name.lower() for name in head]
    body = tag("tbody")
    for first, *rest in rows:
        cells = (
            tag(
                "td", state(text) if name == "state" else text,
                kind="prose" if name in _PROSE else "", data_head=name,
            )
            for name, text in zip(names[1:], rest, strict=True)
        )  # fmt: skip
        body.append(tag("tr", tag("th", first, scope="row", data_head=names[0]), *cells))
    titles = tag("tr", *(tag("th", name, scope="col") for name in names))
    return tag("table", tag("thead", titles), body, aria_label=label)
