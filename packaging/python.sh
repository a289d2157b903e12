#!/bin/bash
# Prints the Python that all builds use: $PYTHON, or else the newest of the system that is new enough.
# The path has the version, so that a package keeps its Python when the system gets a newer one.
set -euo pipefail
folder=${PYTHON_FOLDER:-/usr/bin}
least=11

is_suitable() { "$1" -c "import sys; sys.exit(sys.version_info < (3, $least))" 2>/dev/null; }

install_command() {
    local systems
    systems=$(. "${OS_RELEASE:-/etc/os-release}" && echo " $ID ${ID_LIKE:-} ") || true
    case $systems in
        *" suse "*) echo "zypper install python3$least" ;;
        *" fedora "* | *" rhel "*) echo "dnf install python3.$least" ;;
        *" ubuntu "*) echo "apt install python3.$least python3.$least-venv" ;;
        *" debian "*) echo "apt install python3 python3-venv, on Debian 12 or newer" ;;
        *) echo "install Python 3.$least or newer, and name it in PYTHON" ;;
    esac
}

for python in ${PYTHON:-$(compgen -G "$folder/python3.[1-9][0-9]" | sort -rV)}; do
    if is_suitable "$python"; then
        realpath "$(command -v "$python")"
        exit
    fi
done
echo "python: lvskeeper needs Python 3.$least or newer, and ${PYTHON:-$folder} has none" >&2
echo "hint: $(install_command)" >&2
exit 4
