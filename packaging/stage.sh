#!/bin/bash
# Puts the files of a package into a directory: stage.sh DIRECTORY [WHEEL]. The program has a Python
# of its own in /usr/lib/lvskeeper, so it needs none of the system, and no upgrade of that breaks it.
set -euo pipefail
umask 022
cd "$(dirname "$0")/.."
stage=$(realpath -m "${1:?directory}")
home=/usr/lib/lvskeeper
python=$(packaging/python.sh)
wheel=${2:-$(packaging/wheel.sh .cache/wheel)}
zsh=${ZSH_FUNCTIONS:-/usr/share/zsh/vendor-completions}
tree=$stage$home/python bin=$stage$home/bin

packaging/tree.sh "$tree" $home/python "$python" "$wheel"
own=$(echo "$tree"/bin/python3.*)
ln -sr "$own" "$tree/bin/python" # keep-libraries turns it to the copy that it makes
site=$(dirname "$(realpath "$tree/lvskeeper")")
install -m 644 -t "$site" packaging/upgrade/sitecustomize.py
"$own" -I -B -m compileall -q -s "$stage" -p / "$site/sitecustomize.py"

install -D -m 755 packaging/command "$bin/lvskeeper"
ln -s lvskeeper "$bin/ipvsadm" # the same program under the name of an alternative
install -m 755 -t "$bin" packaging/upgrade/{keep-libraries,package-step,python3}
# The program of lvskeeper-keepalived is here, so that it always fits this Python.
packaging/keepalived/launcher.sh "$bin" "$own" $home/python/bin/python '$ORIGIN/../python/lib'

put() { install -D -m "$1" "$2" "$stage$3"; }
mkdir -p "$stage/usr/bin"
ln -s ../lib/lvskeeper/bin/lvskeeper "$stage/usr/bin/lvskeeper"
put 640 packaging/lvskeeper.conf /etc/lvskeeper/lvskeeper.conf
put 644 packaging/systemd/lvskeeper.default /etc/default/lvskeeper
put 644 packaging/systemd/lvskeeper.logrotate /etc/logrotate.d/lvskeeper
put 644 packaging/systemd/lvskeeper.service /usr/lib/systemd/system/lvskeeper.service
put 644 packaging/systemd/lvskeeper-bpf.socket /usr/lib/systemd/system/lvskeeper-bpf.socket
put 644 packaging/systemd/lvskeeper-bpf@.service /usr/lib/systemd/system/lvskeeper-bpf@.service
# Also for an administrator's copy of lvskeeper.service
mkdir -p "$stage/usr/lib/systemd/system/lvskeeper.service.wants"
ln -s ../lvskeeper-bpf.socket "$stage/usr/lib/systemd/system/lvskeeper.service.wants/"
put 644 packaging/systemd/lvskeeper.sysusers /usr/lib/sysusers.d/lvskeeper.conf
put 644 packaging/systemd/lvskeeper.tmpfiles /usr/lib/tmpfiles.d/lvskeeper.conf
put 644 packaging/systemd/lvskeeper.modules /usr/lib/modules-load.d/lvskeeper.conf
put 644 packaging/firewalld.xml /usr/lib/firewalld/services/lvskeeper.xml
put 644 packaging/completion/lvskeeper.bash /usr/share/bash-completion/completions/lvskeeper
put 644 packaging/completion/_lvskeeper "$zsh/_lvskeeper"
put 644 packaging/completion/lvskeeper.fish /usr/share/fish/vendor_completions.d/lvskeeper.fish
packaging/stage-docs.sh "$stage"
