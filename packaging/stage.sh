#!/bin/bash
# Puts the tree of a package into a directory: stage.sh DIRECTORY [WHEEL]. The program has a virtual
# environment of its own in /usr/lib/lvskeeper, made by the system's Python, so that nothing of the
# system's Python packages is touched, and no upgrade of those breaks it.
set -euo pipefail
cd "$(dirname "$0")/.."
stage=$(realpath -m "${1:?directory}")
home=/usr/lib/lvskeeper
python=$(packaging/python.sh)
pip=.venv/bin/python
wheel=${2:-}
zsh=${ZSH_FUNCTIONS:-/usr/share/zsh/vendor-completions}
# The libraries that the tests run with
export PIP_CONSTRAINT=$PWD/packaging/constraints.txt

fail() { echo "stage: $1" >&2; echo "hint: $2" >&2; exit 4; }
[ -x $pip ] || fail "there is no .venv" "packaging/bootstrap.sh build makes it"

if [ -z "$wheel" ]; then
    packaging/bpf.sh
    rm -rf .cache/wheel
    $pip -m pip wheel --quiet --no-deps --wheel-dir .cache/wheel .
    wheel=$(echo .cache/wheel/lvskeeper-*.whl)
fi

mkdir -p "$stage$home"
"$python" -m venv --without-pip "$stage$home"
$pip -m pip --python "$stage$home/bin/python3" install --quiet --no-compile "${wheel}[top]"
# The places of the build are not those where it will run
rm -f "$stage$home"/bin/[Aa]ctivate*
for script in "$stage$home"/bin/*; do
    [ -L "$script" ] && continue
    if [ "$(basename "$script")" = lvskeeper ]; then
        sed -i "1s,.*,#!$home/bin/python3 -I," "$script"
    else
        rm "$script" # commands of libraries
    fi
done
ln -s lvskeeper "$stage$home/bin/ipvsadm" # the same program under the name of an alternative
# The program of lvskeeper-keepalived is here, so that it always fits this Python.
packaging/keepalived/launcher.sh "$stage$home/bin/keepalived" "$python" $home/bin/python3
sed -i "s,$stage,,g; /^command/d" "$stage$home/pyvenv.cfg"
rm -rf "$stage$home/include" "$stage$home/.gitignore"
site=$(echo "$stage$home"/lib/python*/site-packages)
libraries=$stage$home/libraries
mv "$site" "$libraries"
install -D -m 644 -t "$site" packaging/upgrade/lvskeeper_libraries.py
echo 'import lvskeeper_libraries' >"$site/lvskeeper_libraries.pth"
install -m 755 -t "$stage$home/bin" packaging/upgrade/{keep-libraries,package-step}
rm "$libraries"/lvskeeper-*.dist-info/direct_url.json
find "$libraries" -type d \( -name tests -o -name test \) -prune -exec rm -rf {} +
find "$libraries" -name '*.pyi' -delete
# -s takes the build's place off the names in tracebacks
"$python" -m compileall -q -s "$stage" "$site" "$libraries"
"$stage$home/bin/python3" -c 'import lvskeeper.daemon.director.role, lvskeeper.daemon.router.role, lvskeeper.cli.top_app'

put() { install -D -m "$1" "$2" "$stage$3"; }
mkdir -p "$stage/usr/bin"
ln -s ../lib/lvskeeper/bin/lvskeeper "$stage/usr/bin/lvskeeper"
put 640 packaging/lvskeeper.conf /etc/lvskeeper/lvskeeper.conf
put 644 packaging/systemd/lvskeeper.default /etc/default/lvskeeper
put 644 packaging/systemd/lvskeeper.logrotate /etc/logrotate.d/lvskeeper
put 644 packaging/systemd/lvskeeper.service /usr/lib/systemd/system/lvskeeper.service
put 644 packaging/systemd/lvskeeper-bpf.socket /usr/lib/systemd/system/lvskeeper-bpf.socket
put 644 packaging/systemd/lvskeeper-bpf@.service /usr/lib/systemd/system/lvskeeper-bpf@.service
# Also for an administrator's copy of an earlier lvskeeper.service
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
