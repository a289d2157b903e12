#!/bin/bash
# Builds the program keepalived: launcher.sh FILE PYTHON [INSTALLED_PYTHON]. It loads the library of
# PYTHON, and finds lvskeeper where INSTALLED_PYTHON does.
set -euo pipefail
library=$("$2" -c 'import sysconfig; print(sysconfig.get_config_var("INSTSONAME"))')
clang -O2 -Wall -Werror -D_FORTIFY_SOURCE=2 -fstack-protector-strong -Wl,-z,now -s -o "$1" \
    -DPYTHON="\"${3:-$2}\"" -DLIBRARY="\"$library\"" "$(dirname "$0")/launcher.c"
