#!/opt/lvskeeper/bin/python3.15
"""The first process of a FULLNAT director: prepares the system, then runs commands for the tests.

The system has no other programs. The kernel's command line has the director's last address byte.
"""

import ctypes
import fcntl
import json
import os
import socket
import socketserver
import struct
import subprocess
from pathlib import Path

PORT = 7777
ADDRESS4, ADDRESS6 = "192.0.2.{}", "2001:db8::{}"
MOUNTS = {"/proc": "proc", "/sys": "sysfs", "/run": "tmpfs", "/tmp": "tmpfs"}
SIOCSIFADDR, SIOCSIFNETMASK, SIOCSIFFLAGS, SIOCGIFINDEX = 0x8916, 0x891C, 0x8914, 0x8933
UP_AND_RUNNING = 0x41


def mount() -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    for place, kind in MOUNTS.items():
        if libc.mount(kind.encode(), place.encode(), kind.encode(), 0, None):
            raise OSError(ctypes.get_errno(), place)


def set_up(device: str, number: str) -> None:
    """Switch *device* on, with its addresses."""
    name = device.encode()

    def address4(text: str) -> bytes:
        return struct.pack("16sH2x4s8x", name, socket.AF_INET, socket.inet_aton(text))

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as four:
        if number:
            fcntl.ioctl(four, SIOCSIFADDR, address4(ADDRESS4.format(number)))
            fcntl.ioctl(four, SIOCSIFNETMASK, address4("255.255.255.0"))
        fcntl.ioctl(four, SIOCSIFFLAGS, struct.pack("16sH14x", name, UP_AND_RUNNING))
        (index,) = struct.unpack(
            "16xi", fcntl.ioctl(four, SIOCGIFINDEX, struct.pack("16s4x", name))
        )
    if number:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as six:
            packed = socket.inet_pton(socket.AF_INET6, ADDRESS6.format(number))
            fcntl.ioctl(six, SIOCSIFADDR, struct.pack("16sIi", packed, 64, index))


class Commands(socketserver.StreamRequestHandler):
    """Serves one request, a line of JSON: files to write, a command to run, a file to read."""

    def handle(self) -> None:
        request = json.loads(self.rfile.readline())
        for name, text in request["files"].items():
            Path(name).write_text(text)
        if not request["argv"]:
            # A program for this would take the daemon's time on the emulated processor
            answer = {"status": 0, "output": Path(request["log"]).read_text()}
        elif log := request["log"]:
            with Path(log).open("ab") as file:
                child = subprocess.Popen(request["argv"], stdout=file, stderr=file)
            answer = {"status": 0, "output": str(child.pid)}
        else:
            done = subprocess.run(
                request["argv"], input=request["text"].encode(),
                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False,
            )  # fmt: skip
            answer = {"status": done.returncode, "output": done.stdout.decode()}
        self.wfile.write(json.dumps(answer).encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


def main() -> None:
    os.environ["PATH"] = "/opt/lvskeeper/bin"
    mount()
    words = dict(
        word.split("=", 1) for word in Path("/proc/cmdline").read_text().split() if "=" in word
    )
    set_up("lo", "")
    set_up("eth0", words["director"])
    if os.fork():
        while True:  # also for the orphans
            os.wait()
    Server(("", PORT), Commands).serve_forever()


if __name__ == "__main__":
    main()
