#!/bin/bash
# Prints the Python that all builds use: $PYTHON, or else the first on the PATH that is new enough.
# sudo changes the PATH, so the Python of an existing .venv counts too.
set -euo pipefail
least=15
# Not a shim of pyenv, and not a virtual environment
ask="import os, sys; assert sys.version_info >= (3, $least) and 't' not in sys.abiflags
print(os.path.realpath(sys._base_executable))"

candidates() {
    if [ -n "${PYTHON:-}" ]; then
        echo "$PYTHON"
    else
        type -aP python3.$least python3 || true
        echo "$(dirname "$0")/../.venv/bin/python"
    fi
}

while read -r python; do
    "$python" -I -c "$ask" </dev/null 2>/dev/null && exit
done < <(candidates)

found=${PYTHON:+PYTHON=$PYTHON is not that}
cat >&2 <<END
python: lvskeeper needs Python 3.$least or newer, not free-threaded, and ${found:-the PATH has none}
hint: Install your system's package python3.$least. Debian 12 and 13 and RHEL 9 have none, so use one of these:
    uv python install 3.$least
    pyenv install 3.$least
    micromamba create --prefix ~/python --channel conda-forge python=3.$least
  If python3.$least is not on the PATH then, name it: make PYTHON=\$HOME/python/bin/python3.$least ...
END
exit 4
