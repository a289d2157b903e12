#!/bin/bash
# Prints the Python of the package for real servers. It compiles nothing, so with a python3 that is
# new enough it fits later releases of the system too.
cd "$(dirname "$0")"
if PYTHON=/usr/bin/python3 ./python.sh >/dev/null 2>&1; then echo /usr/bin/python3; else ./python.sh; fi
