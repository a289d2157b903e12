#!/bin/bash
# Prints the system's libraries that the carried Python uses, as rpm names them: rpm-needs.sh [PROGRAM].
set -euo pipefail
cd "$(dirname "$0")/.."
mark=$([ "$(getconf LONG_BIT)" != 64 ] || echo '()(64bit)')
"$(packaging/python.sh)" -I packaging/carry_python.py --needs "$@" | sed "s,.*/,,; s/\$/$mark/" |
    paste -sd,
