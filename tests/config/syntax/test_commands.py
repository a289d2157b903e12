"""How the line of a command is read; versus_keepalived/script_commands compares it."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.config.memory_files import MemoryFiles
from support.daemon.commands import command
from support.manual import page

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import load
from lvskeeper.config.syntax.commands import write_command
from lvskeeper.config.values.command_line import join_command
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings


def file_with(line):
    return f"global_defs {{\n script_user nobody\n startup_script {line}\n}}\n"


def read(line, *, as_keepalived=False):
    """Return the arguments of the command in *line*, and the codes of its diagnostics."""
    files = MemoryFiles({"a.conf": file_with(line)})
    surroundings = local_surroundings("a", as_keepalived=as_keepalived)
    loaded = load("a.conf", files, surroundings, allow_empty=True)
    argv = loaded.config and loaded.config.global_defs.startup_script.argv
    return argv, [found.code for found in loaded.diagnostics]


def rows_of_the_manual():
    section = page("reference/keepalived").partition("### Quotes and backslashes")[2]
    rows = re.findall(r"\| `(.+?)` \| (.+?) \| (.+?) \|\n", section.partition("\n## ")[0])
    assert rows
    return rows


@pytest.mark.parametrize(("line", "as_keepalived", "own"), rows_of_the_manual())
def test_the_table_of_the_manual(line, as_keepalived, own):
    def expected(cell):
        argv = ("/bin/grep", *re.findall("`(.+?)`", cell))
        return argv, [] if own == "the same" else [Code.TWO_READINGS]

    assert read(line, as_keepalived=True) == expected(as_keepalived)
    assert read(line) == expected(as_keepalived if own == "the same" else own)


@pytest.mark.parametrize("as_keepalived", [True, False])
@pytest.mark.parametrize(
    ("line", "arguments"),
    [
        ("'/bin/nc -zv localhost 6443'", ("-zv", "localhost", "6443")),
        ("'/bin/nc -z' nobody nogroup # why", ("-z",)),
        ("\"/bin/nc 'a b'\"", ("a b",)),
        ("\"/bin/nc a\"' b'", ("a", "b")),
        ("'/bin/nc {a} \\#b'", ("{a}", "#b")),
        ("'/bin/nc \\303\\244'", ("ä",)),
    ],
)
def test_both_names_read_quotes_alike(line, arguments, as_keepalived):
    assert read(line, as_keepalived=as_keepalived) == (("/bin/nc", *arguments), [])


@pytest.mark.parametrize("as_keepalived", [True, False])
@pytest.mark.parametrize("user", ["", "nobody"])
def test_the_last_argument_may_end_with_an_escaped_backslash(user, as_keepalived):
    line = rf"'/bin/nc a\\\\' {user}"
    assert read(line, as_keepalived=as_keepalived) == (("/bin/nc", "a\\"), [])


def test_a_backslash_before_the_closing_quote_is_an_error():
    assert read(r'"/bin/nc a\" nobody') == (None, [Code.BAD_VALUE])


def test_a_comment_within_single_quotes_is_an_error():
    assert read("'/bin/nc #a'") == (None, [Code.BAD_VALUE])


def test_a_command_that_keepalived_refuses_keeps_its_meaning():
    assert read('"/bin/echo it\\\'s"') == (("/bin/echo", "it's"), [Code.TWO_READINGS])


@given(st.lists(st.text("ab \t\n\\\"'#!{}ä"), max_size=4))
def test_a_written_command_has_the_same_arguments_under_both_names(arguments):
    argv = ("/bin/x", *arguments)
    line = write_command(join_command(argv))
    for found, codes in (read(line), read(line, as_keepalived=True)):
        assert found == argv
        assert set(codes) <= {Code.PLACEHOLDER_PART}


def test_convert_keeps_the_arguments(tmp_path):
    text, as_yaml, back = (tmp_path / name for name in ("a.conf", "a.yaml", "b.conf"))
    text.write_text(file_with(r"""'/bin/sh -c "grep a\\\\.b \'c d\'"' nobody"""))
    for source, target in ((text, as_yaml), (as_yaml, back)):
        done = command("convert", source, "-o", target)
        assert done.status == 0, done.err
    for file in (text, as_yaml, back):
        found = load(str(file), LocalFiles(), allow_empty=True).config.global_defs.startup_script
        assert (found.argv, found.user) == (("/bin/sh", "-c", r"grep a\.b 'c d'"), "nobody")
