#!/bin/bash
# Writes packaging/constraints.txt: the newest versions of all Python packages that pyproject.toml
# allows, for lint, tests and builds. Run the tests afterwards and commit both together.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
pip=("$work/venv/bin/python" -m pip --disable-pip-version-check --quiet)

"$(packaging/python.sh)" -m venv "$work/venv"
"${pip[@]}" install --upgrade pip
# hatchling and editables build the package itself
"${pip[@]}" install ".[dev]" hatchling editables
{
    echo "# Made by \`make lock\`. Users of lvskeeper get the ranges of pyproject.toml instead."
    "${pip[@]}" freeze --all --exclude lvskeeper --exclude setuptools
} >"$work/constraints.txt"
cp "$work/constraints.txt" packaging/constraints.txt
