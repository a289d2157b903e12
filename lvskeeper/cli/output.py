"""The form of what a command prints: text for people, JSON for programs."""

import argparse
import os
import sys
lazy import json

lazy import msgspec

_JSON_HELP = "form of the output (default: text)"


def add_output(parser: argparse.ArgumentParser) -> None:
    """Declare ``-o``."""
    parser.add_argument("-o", "--output", choices=("text", "json"), default="text", help=_JSON_HELP)


def print_json(value: object) -> None:
    """Print *value*, which may hold structs and dataclasses, as one JSON document."""
    print(json.dumps(msgspec.to_builtins(value), indent=2, ensure_ascii=False))


def use_colors() -> bool:
    """Return whether standard output is a terminal that wants colors (https://no-color.org)."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR")
