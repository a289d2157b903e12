"""Only reviewed places of the source depend on the size of a word.

CI runs on x86-64. On 32-bit ARM, ``long`` and pointers have 4 bytes, ``time_t`` has 4 (Debian 12)
or 8 (Debian 13), and the kernel may have 64 bits. So give a format a prefix such as ``=``, or ask
the system for the size.
"""

import ast
import re
from collections.abc import Iterator

import pytest
from support.paths import ROOT

REVIEWED = {
    "daemon/scripts/startable.py": {"18xH12xQ14xHH", "I4xQ16xQ"},  # the ELF file gives the prefix
    "kernel/bpf/deferring_listeners.py": {"c_long"},  # the arguments of syscall(2)
    "kernel/bpf/libbpf.py": {"NI4x"},  # size_t sz, then the flags, then zeros
    "kernel/conntrack/labels.py": {"L"},  # with little-endian, all sizes give the same bytes
    "kernel/system/capabilities.py": {"c_ulong"},  # the arguments of prctl(2)
    "kernel/system/sockets.py": {"@HP"},  # the kernel converts sock_fprog for 32-bit programs
    "lab/syscalls.py": {"c_ulong"},  # the flags of mount(2)
}

TAKE_A_FORMAT = frozenset({"Struct", "calcsize", "iter_unpack", "pack", "pack_into", "unpack",
                           "unpack_from", "array", "cast"})  # fmt: skip
NATIVE = re.compile(r"@?[\d\sxcbB?hHiIefsp]*[lLnNPqQd][\w\s?]*")
"""A format in which a size or an alignment depends on the processor."""
CANDIDATE = re.compile(r"\b(?:struct|array|ctypes|memoryview|SO_\w+TIMEO)\b")


def texts_in(node: ast.AST) -> list[str]:
    """Return the literal parts of a format, from left to right."""
    if isinstance(node, ast.Constant):
        return [node.value] if isinstance(node.value, str) else []
    if isinstance(node, ast.JoinedStr | ast.BinOp | ast.IfExp):
        return [text for part in ast.iter_child_nodes(node) for text in texts_in(part)]
    return []


def word_sizes(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        if name_of(node) in {"c_long", "c_ulong", "c_time_t"}:
            yield name_of(node)
        elif isinstance(node, ast.Call) and node.args:
            if name_of(node.func) in TAKE_A_FORMAT:
                texts = texts_in(node.args[0])
                if texts and not texts[0].startswith(("=", "<", ">", "!")):
                    yield from filter(NATIVE.fullmatch, texts)
            elif name_of(node.func) == "setsockopt":  # set_timeout() knows their structure
                yield from {*map(name_of, node.args)} & {"SO_RCVTIMEO", "SO_SNDTIMEO"}


def name_of(node: ast.AST) -> str:
    return getattr(node, "attr", None) or getattr(node, "id", "")


def test_each_native_size_is_reviewed():
    found = {
        str(path.relative_to(ROOT)).removeprefix("lvskeeper/"): sizes
        for folder in ("lvskeeper", "packaging")
        for path in (ROOT / folder).rglob("*.py")
        if CANDIDATE.search(source := path.read_text()) and (sizes := set(word_sizes(source)))
    }
    assert found == REVIEWED


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ('Struct("@ll")', ["@ll"]),
        ('struct.pack("Iq", 1, 2)', ["Iq"]),
        ('Struct(f"{count}L")', ["L"]),
        ('array("L")', ["L"]),
        ("ctypes.c_long(1)", ["c_long"]),
        ('sock.setsockopt(1, socket.SO_RCVTIMEO, pack("=qq", 1, 0))', ["SO_RCVTIMEO"]),
        ('Struct("=qq"), Struct(f"!{size}sQ"), Struct("@16si")', []),
    ],
)
def test_the_search_finds_native_sizes(source, found):
    assert list(word_sizes(source)) == found
