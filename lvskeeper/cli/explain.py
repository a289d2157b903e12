"""The examples of the codes of ``check``; ``python -m lvskeeper.cli.explain`` prints their page."""

import json
import sys
from pathlib import Path
from typing import Final

lazy from lvskeeper.config.reference.codes import Example, render

EXAMPLES: Final = Path(__file__).parents[1] / "config" / "examples.json"


def read_examples() -> dict[str, Example]:
    """Return the examples by code."""
    examples: dict[str, Example] = json.loads(EXAMPLES.read_text())
    return examples


def _page() -> str:
    return render(read_examples())


if __name__ == "__main__":
    sys.stdout.write(_page())
