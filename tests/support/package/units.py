"""The units of packaging/systemd under a real systemd and journald, without a package.

systemd is process 1 of a container that has this machine's files, and none of its other units.
"""

import contextlib
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from support.package.container import Container
from support.paths import ROOT

FILE: Final = "etc/lvskeeper/lvskeeper.conf"
UNITS: Final = "/run-units"
INSTALL: Final = f"""
folder=$1 checkout=$2 environment=$3 packages=$4
overlay() {{
    mkdir -p "$folder/$1-upper" "$folder/$1-work" "$3"
    mount -t overlay -o "lowerdir=$2,upperdir=$folder/$1-upper,workdir=$folder/$1-work" "$1" "$3"
}}
mount -t tmpfs -o mode=755 tmpfs "$folder"
overlay root / "$folder/root"
cd "$folder/root"
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
ln -s pts/ptmx dev/ptmx

# The places of the Debian package
rm -rf usr/lib/lvskeeper etc/lvskeeper etc/default/lvskeeper var/lib/lvskeeper
tree=usr/lib/lvskeeper/python
overlay environment "$environment" $tree
mkdir "$tree/$packages/lvskeeper"
mount --bind "$checkout/lvskeeper" "$tree/$packages/lvskeeper"
rm -f $tree/"$packages"/*lvskeeper*.pth usr/bin/lvskeeper
cp "$checkout/packaging/command" usr/bin/lvskeeper
mkdir -p etc/lvskeeper .{UNITS}
cp "$checkout"/packaging/systemd/lvskeeper.service .{UNITS}
cp "$checkout"/packaging/systemd/lvskeeper-bpf* /lib/systemd/system/systemd-journald.s* .{UNITS}
for name in default sysinit basic; do echo '[Unit]' >.{UNITS}/$name.target; done
echo Wants=systemd-journald.service >>.{UNITS}/default.target
systemd-sysusers --root . - <"$checkout/packaging/systemd/lvskeeper.sysusers"
"""


@contextlib.contextmanager
def under_systemd() -> Iterator[Container]:
    packages = Path(sysconfig.get_path("purelib")).relative_to(sys.prefix)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="lvskeeper-unit-")))
        stack.callback(subprocess.run, ["umount", "--lazy", folder], check=True)
        words = ["sh", "-ec", INSTALL, "install", folder, ROOT, sys.prefix, packages]
        subprocess.run(words, check=True, umask=0o022)
        container = Container(folder / "root", folder.name)
        stack.callback(container.halt)
        container.boot(f"SYSTEMD_UNIT_PATH={UNITS}", "SYSTEMD_GENERATOR_PATH=/nowhere")
        yield container
