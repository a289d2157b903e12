"""The VM runner, as far as it can be tested without a boot."""

import os
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from lvskeeper.errors import OperatorError
from lvskeeper.lab.vm import boot, guest, kernels, processors
from lvskeeper.lab.vm import runner as vm
from lvskeeper.lab.vm.machine import Machine


def test_frames_come_out_as_they_went_in() -> None:
    own_end, theirs = os.pipe()
    payload = os.urandom(5000)
    guest.write_all(theirs, guest.pack(guest.Kind.STDERR, payload))
    os.close(theirs)
    kind, size = guest.HEADER.unpack(guest.read_exactly(own_end, guest.HEADER.size))
    assert guest.Kind(kind) is guest.Kind.STDERR
    assert guest.read_exactly(own_end, size) == payload
    with pytest.raises(EOFError):
        guest.read_exactly(own_end, 1)
    os.close(own_end)


def test_the_named_kernel_must_exist(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(kernels.KERNEL_VARIABLE, "/nowhere/vmlinuz")
    with pytest.raises(
        OperatorError, match="names /nowhere/vmlinuz, which is not a file"
    ) as caught:
        kernels.find_kernel_image()
    assert "/boot/vmlinuz" in caught.value.hint


def unpack(root: Path, release: str, *, with_modules: bool = True) -> Path:
    """Make what a kernel package unpacks to, as far as it matters; return the image."""
    image = root / "boot" / f"vmlinuz-{release}"
    modules = root / "lib/modules" / release / "kernel/net/netfilter/ipvs"
    for folder in (image.parent, modules):
        folder.mkdir(parents=True)
    image.touch()
    if with_modules:
        (modules / "ip_vs.ko.xz").touch()
    return image


def test_oldest_and_newest_go_by_the_version_and_need_ip_vs(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(kernels, "FETCHED", tmp_path)
    old = unpack(tmp_path / "0.9.5", "0.9.5-amd64")
    unpack(tmp_path / "0.8", "0.8-amd64", with_modules=False)
    unpack(tmp_path / "999.9.1", "999.9.1-amd64")
    new = unpack(tmp_path / "999.12.1", "999.12.1+deb12-amd64")

    monkeypatch.setenv(kernels.KERNEL_VARIABLE, "oldest")
    assert kernels.find_kernel_image() == old
    monkeypatch.setenv(kernels.KERNEL_VARIABLE, "newest")
    assert kernels.find_kernel_image() == new
    assert kernels.kernel_release(new) == "999.12.1+deb12-amd64"


def test_unless_another_is_asked_for_the_installed_kernel_goes_before_a_fetched_one(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.delenv(kernels.KERNEL_VARIABLE, raising=False)
    monkeypatch.setattr(kernels, "FETCHED", tmp_path)
    new = unpack(tmp_path / "999.12.1", "999.12.1+deb12-amd64")
    others = [image for image in kernels.kernel_images() if image != new]

    assert kernels.find_kernel_image() == (others or [new])[-1]


def test_the_kernel_of_the_release_goes_before_all_others(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.delenv(kernels.KERNEL_VARIABLE, raising=False)
    monkeypatch.setattr(kernels, "FETCHED", tmp_path)
    usual = unpack(tmp_path / "release", "5.0.0-amd64")
    unpack(tmp_path / "newest", "999.12.1+deb12-amd64")

    assert kernels.find_kernel_image() == usual


def test_the_fetched_busybox_goes_before_the_installed_one(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(boot, "FETCHED", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path / "installed"))
    for folder in ("installed", "release/bin"):
        (tmp_path / folder).mkdir(parents=True)
        shutil.copy("/bin/sh", tmp_path / folder / "busybox")
        with pytest.raises(OperatorError, match="needs a static busybox"):
            boot.find_busybox()
        (program := tmp_path / folder / "busybox").write_bytes(b"static")
        assert boot.find_busybox() == program


def test_a_missing_qemu_is_named_with_its_package(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(OperatorError, match="qemu-system-") as caught:
        vm._need("qemu-system-none", "qemu-system-x86")
    assert caught.value.hint == "apt-get install qemu-system-x86"


@pytest.mark.parametrize(
    ("chosen", "usable", "settings", "expected"),
    [
        ("", True, Machine(), ["KVM", "emulation"]),
        ("", False, Machine(), ["emulation"]),
        ("", True, Machine(icount=True), ["emulation"]),
        ("", True, Machine(root_image=Path("root")), ["emulation"]),
        ("emulation", True, Machine(), ["emulation"]),
        ("kvm", False, Machine(), ["KVM"]),
    ],
)
def test_kvm_and_emulation_boot_at_once_unless_one_is_chosen(
    monkeypatch: pytest.MonkeyPatch, chosen: str, usable: bool, settings: Machine, expected: list
) -> None:
    monkeypatch.setenv(vm.ACCELERATOR_VARIABLE, chosen)
    monkeypatch.setattr(os, "access", lambda *_: usable)
    assert [one.value for one in vm._accelerators(settings)] == expected


def test_a_missing_root_image_is_named(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match=r"the root image .*/root\.img is not a file"):
        vm.run_where_ipvs_is(["true"], Machine(root_image=tmp_path / "root.img"))


def kernel_for(processor: processors.Processor, root: Path) -> Path:
    image = unpack(root, "6.1.0")
    place, mark = processor.magic
    image.write_bytes(bytes(place) + mark)
    return image


@pytest.mark.parametrize("host", ["x86_64", "aarch64"])
def test_the_image_decides_the_processor_and_a_compressed_one_has_the_hosts(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, host: str
) -> None:
    monkeypatch.setattr(platform, "machine", lambda: host)
    for processor in processors.PROCESSORS:
        assert (
            processors.processor_of(kernel_for(processor, tmp_path / processor.name)) is processor
        )
    compressed = unpack(tmp_path, "6.8.0-generic")
    assert processors.processor_of(compressed).name == host
    monkeypatch.setattr(platform, "machine", lambda: "riscv64")
    with pytest.raises(OperatorError, match="no VM for the processor riscv64"):
        processors.processor_of(compressed)


def test_another_processor_needs_its_own_busybox_and_root_image(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    image = kernel_for(processors.ARM64, tmp_path)
    (tmp_path / processors.ARM64.qemu).touch(0o755)  # found, and never started
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    monkeypatch.setenv(kernels.KERNEL_VARIABLE, str(image))
    with pytest.raises(OperatorError, match="needs a static busybox") as caught:
        vm.run_where_ipvs_is(["true"])
    assert str(tmp_path) in caught.value.hint
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/busybox").touch(0o755)
    with pytest.raises(OperatorError, match="is for another processor"):
        vm.run_where_ipvs_is(["true"])


def test_an_unknown_accelerator_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(vm.ACCELERATOR_VARIABLE, "xen")
    with pytest.raises(OperatorError, match="LVSKEEPER_ACCELERATOR is 'xen'"):
        vm._accelerators(Machine())


def test_modules_come_after_their_needs_and_built_in_ones_have_no_file(tmp_path: Path) -> None:
    (tmp_path / "modules.dep").write_text(
        "fs/9p.ko.xz: net/9p-net.ko fs/netfs.ko\nnet/9p-net.ko:\n"
    )
    files = boot.module_files(tmp_path, ["overlay", "9p", "9p_net"])
    assert [one.name for one in files] == ["netfs.ko", "9p-net.ko", "9p.ko.xz"]


def test_folders_of_dead_runs_are_swept_and_folders_of_living_runs_kept(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(tempfile, "gettempdir", lambda: str(tmp_path))
    dead = subprocess.run([sys.executable, "-c", "import os; print(os.getpid())"],
                          capture_output=True, text=True, check=True)  # fmt: skip
    gone = tmp_path / f"lvskeeper-vm-{dead.stdout.strip()}-a"
    kept = tmp_path / f"lvskeeper-vm-{os.getpid()}-b"
    gone.mkdir()
    kept.mkdir()
    vm._sweep()
    assert not gone.exists()
    assert kept.exists()


def test_a_command_that_runs_right_here_gives_its_status_and_obeys_its_limit() -> None:
    assert vm._run_here(["sh", "-c", "exit 9"], 0) == 9
    assert vm._run_here(["sh", "-c", "kill -TERM $$"], 0) == 128 + signal.SIGTERM
    assert vm._run_here(["sleep", "infinity"], 0.2) == 124


def test_the_place_is_named() -> None:
    done = subprocess.run([sys.executable, "-m", "lvskeeper.lab", "where"],
                          capture_output=True, text=True, check=False)  # fmt: skip
    if done.returncode:
        assert "hint: " in done.stderr
    else:
        assert "kernel" in done.stdout or "VM" in done.stdout


@pytest.mark.integration
@pytest.mark.ipvs
def test_where_the_marker_ipvs_runs_there_is_ipvs() -> None:
    assert kernels.has_ipvs_family()
    assert vm.where_ipvs_is() == kernels.lab_kernel()
