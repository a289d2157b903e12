"""What a device leaves to the hardware."""

import ctypes
import fcntl
import socket
import struct


def set_offload(device, names, *, on):
    """Switch features of a device in this namespace with SIOCETHTOOL."""
    commands = {"tx": 0x17, "tso": 0x1F, "gso": 0x24, "gro": 0x2C}
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for name in names:
            value = ctypes.create_string_buffer(struct.pack("II", commands[name], on))
            request = struct.pack("16sP16x", device.encode(), ctypes.addressof(value))
            fcntl.ioctl(sock, 0x8946, request)
