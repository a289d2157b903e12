#!/bin/bash
# Builds the wheel into a folder, and prints its name: wheel.sh FOLDER. Needs a .venv.
set -euo pipefail
folder=$(realpath -m "${1:?folder}")
cd "$(dirname "$0")/.."
if [ ! -x .venv/bin/python ]; then
    printf 'wheel: there is no .venv\nhint: packaging/bootstrap.sh build makes it\n' >&2
    exit 4
fi
packaging/bpf.sh >&2
rm -f "$folder"/lvskeeper-*.whl
.venv/bin/python -m pip wheel --quiet --no-deps --build-constraint packaging/constraints.txt \
    --wheel-dir "$folder" . >&2
echo "$folder"/lvskeeper-*.whl
