#!/bin/bash
# Makes the tree that the .deb, the rpm, the container and the bundle run from: a copy of PYTHON with
# lvskeeper and its libraries. tree.sh FOLDER PLACE PYTHON WHEEL [PIP-OPTION...]
# PLACE is where FOLDER will be installed. Needs a .venv.
set -euo pipefail
tree=$(realpath -m "${1:?folder}") place=${2:?place} python=${3:?python} wheel=$(realpath "${4:?wheel}")
cd "$(dirname "$0")/.."

"$python" -I packaging/carry_python.py "$tree"
own=("$tree"/bin/python3.* -I -B)
# Each distribution has its own name for that folder
site=$("${own[@]}" -c 'import site; print(site.getsitepackages()[-1])')
# The libraries that the tests run with
.venv/bin/python -m pip install --quiet --no-compile --root-user-action=ignore --target "$site" \
    --constraint packaging/constraints.txt "${@:5}" "${wheel}[top]"
rm -rf "${site:?}/bin" "$site"/lvskeeper-*.dist-info/direct_url.json
find "$site" -type d \( -name tests -o -name test \) -prune -exec rm -rf {} +
find "$site" -name '*.pyi' -delete
# Its version and its eBPF programs are at the same path with every Python
ln -sr "$site/lvskeeper" "$tree/lvskeeper"

# -s and -p take the build's place off the names in tracebacks
"${own[@]}" -m compileall -q -j 0 -s "$tree" -p "$place" "$tree"/lib*
"${own[@]}" packaging/import_all.py
