#!/bin/bash
# Builds the program keepalived and its library: launcher.sh FOLDER PYTHON INSTALLED_PYTHON LIBRARIES.
# It is a copy of PYTHON that finds lvskeeper where INSTALLED_PYTHON does, and the shared libraries of
# PYTHON in the folder LIBRARIES.
set -euo pipefail
folder=${1:?folder} python=${2:?python} installed=${3:?installed python} libraries=${4:?libraries}
clang -O2 -Wall -Werror -D_FORTIFY_SOURCE=2 -fstack-protector-strong -Wl,-z,now -s -shared -fPIC \
    -DPYTHON="\"$installed\"" -o "$folder/libkeepalived.so" "$(dirname "$0")/launcher.c"
chmod 644 "$folder/libkeepalived.so"
install -m 755 "$python" "$folder/keepalived"
patchelf --add-needed libkeepalived.so "$folder/keepalived"
patchelf --force-rpath --set-rpath "\$ORIGIN:$libraries" "$folder/keepalived"
