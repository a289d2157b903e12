"""The page docs/reference/configuration.md."""

from typing import Final

from lvskeeper.config.keywords.keyword import Keyword, Status
from lvskeeper.config.keywords.table import BLOCKS, SAME

_TITLE: Final = "# Configuration\n"
_CONTENTS: Final = """
A file consists of blocks, and each block has a table of its keywords on this page. Most files need
[virtual_server](#virtual_server) for a balanced service, [real_server](#real_server) with a check
for each machine behind it, and [vrrp_instance](#vrrp_instance) for the address that moves.

- **The file:** [as keepalived.conf](#the-form-of-keepalivedconf) · [as YAML](#the-form-of-yaml) ·
  [convert it](#from-one-form-to-the-other) · [how to read the tables](#keywords)
"""
INTRO: Final = """
`lvskeeper check FILE` finds all errors of a file and changes nothing. Its exit status is 0 for a
good file, 1 for warnings with `--strict`, and 2 for errors. `--format json` prints one JSON
document, `--format github` workflow commands. `--as PATH` checks a new file before it replaces
PATH, as for Ansible's `validate`. `conf/` has commented examples.

`check` also examines the machine that it runs on. A missing interface is an error (with
`dynamic_interfaces` a warning). Each script is examined as its user. If it cannot start and would
put an instance into FAULT, that is an error. Other scripts that cannot start, or that other users
can change, cause a warning. Use `--elsewhere` for files of another machine. The daemon itself
starts without an interface and waits for it.

An error refuses the file, even where keepalived only writes a log line. With `--compat keepalived`,
or `compat keepalived` in `global_defs`, such an error is a warning: lvskeeper leaves out the line
or block and serves the rest. If that would do harm, it stays an error.

## The form of keepalived.conf

- Each line has one keyword and its values. `{` and `}` enclose a block. A line cannot be continued.
- `#` and `!` start a comment anywhere outside quotes; `\\#` and `\\!` are the characters.
- `"..."` is one word and may contain blanks. It ends on its line and has no escapes.
- `include PATTERN` reads other files at that place, also within a block. The pattern is relative to
  the folder of the including file and may contain `*`, `?`, `[...]` and `{a,b}`. A file must close
  the blocks that it opens. A file that ends in `.yaml` or `.yml` is read as YAML. It is an error if
  a file is unreadable, no regular file or executable, or if a file named without a pattern is
  missing; `includer` and `includeb` only warn of a missing one. A pattern without a match is an
  error for `includew` and `includea`; for `includeb` and `includea` that also holds for each choice
  within braces.
- `$NAME=VALUE` on a line of its own defines a name for the following lines, in all files. `${NAME}`
  inserts it anywhere, `$NAME` only before a blank, `,`, `)` or the end of the line. A definition
  that ends with a backslash continues on the next line; it inserts several lines and may only stand
  at the end of a line.
- `${_PWD}` is the folder of the file, `${_INSTANCE}` the id of the configuration, `${_ENV NAME}` an
  environment variable, `${_RANDOM [MIN [MAX]]}` a number (0 to 32767), `${_HASH}` a `#`, and
  `${_BANG}` a `!`.
- `@ID ...` is a line only for the configuration with that id, `@^ID ...` for all others. The id is
  the host name up to its first dot, or the value of `--config-id`. Without an id, `@ ...` is never
  read and `@^ ...` always, with a warning: keepalived after 2.4.3 may do the opposite.
- `~SEQ(VAR, [START, [STEP,]] END) ...` repeats a line, or a definition of several lines, with
  numbers; `~SEQx` writes them in hexadecimal. `~LST(VAR, A, B) ...` and `~LST({V, W}, {A, B}, {C,
  D}) ...` repeat it with values.
- BOOL is `true`, `on`, `yes` or `false`, `off`, `no`; the keyword alone means on. In a virtual
  server, keepalived ignores the word after `alpha`, `omega`, `ops` and similar flags and switches
  them on, so `off` there is a warning. SECONDS is a decimal number without a unit.
- `"CMD ARGS" [USER [GROUP]]` runs a command without a shell. It stands in double or single quotes,
  and the other kind groups its arguments: `"/bin/sh -c 'CMD; CMD > FILE'"`. Without a user, the
  command runs as `script_user`. A backslash escapes; the differences from keepalived have the
  [details](keepalived.md#quotes-and-backslashes).

## The form of YAML

YAML has the same keywords and values. The keyword decides how a plain value is read, so `no`, `010`
and `1:30` mean what they mean in the other form. A repeated key is an error.

- A block is a mapping. A keyword without a value is `keyword: yes`.
- `virtual_servers`, `real_servers`, `backup_real_servers` and `urls` are lists of mappings. The
  values on the block's own line become the keys `address` and `port`, or `fwmark`, or `group`.
- `vrrp_instances`, `vrrp_sync_groups`, `vrrp_scripts`, `vrrp_track_processes`, `track_files`,
  `vrrp_checks`, `vrrp_resources`, `track_groups` and `garp_groups` are lists of mappings too.
  The name of the block is the key `name`.
- A block of entries is a list, each entry written as in the other form: `virtual_ipaddress:
  [192.0.2.10/24, 192.0.2.11/24 dev eth1]`.
- `local_address_groups` and `virtual_server_groups` map a name to a list of entries, each written
  as in the other form: `192.0.2.16-19 80`.
- A command with its arguments is one value. A list adds user and group: `notify_up:
  [/usr/local/bin/notify rs1, operator]`.
- A keyword that may be repeated takes a list of lists: `key: [[1, file:old], [2, file:new]]`.
- Each check of a real server is a key. If their order matters, use the list `checks`: `checks:
  [{TCP_CHECK: {}}, {PING_CHECK: {}}]`.
- `include: PATTERN`, or a list of patterns, may stand wherever keywords stand.
- Anchors and aliases work. A file is refused if they expand it far beyond its size. Merge keys
  (`<<`) and tags (`!!binary`) are not supported.
- `lvskeeper schema` prints the JSON schema for editors, docs/lvskeeper.schema.json.

## From one form to the other

`lvskeeper convert FILE` writes keepalived.conf as YAML, and YAML as keepalived.conf. It reads the
result again and reports an error if the configuration differs. Comments stay with their keywords.
Includes, definitions, conditions and sequences are resolved for this machine, because YAML has no
form for most of them; a comment at the top says so. So `--to keepalived` shows what a
keepalived.conf expands to. If a keyword is given twice, only the effective one is written. Lines
that `--compat keepalived` leaves out become comments, and so do ignored blocks without a YAML form.
Key files are relative to the folder of the new file. keepalived.conf cannot contain a value with a
double quote or a line break. `convert` writes escapes for them in `send`, `expect` and `regex`; it
refuses any other such YAML value and names its place.

## Keywords

*From* names the programs that have the keyword: K keepalived, T Taobao's FULLNAT fork, D DPVS, L
only lvskeeper. *Since* is the first version of keepalived that has it, of 1.2.2, 2.0.19, 2.2.7 and
2.4.3.

lvskeeper knows every keyword of keepalived 2.4.3 and of both forks. An *ignored* keyword has no
effect and causes a note. A keyword that is *not supported* causes an error, because ignoring it
would change the services.

A check takes each time and count from the innermost block that sets it: the check, the real server,
the virtual server, then the default. The first check starts after a random time up to `warmup`.

A real server is up while all its checks succeed. Differences from keepalived:

- `delay_loop` counts from start to start.
- One probe requests all urls. `digest` and `regex` see a chunked body as a whole.
- A UDP_CHECK fails if a required answer is shorter than expected.
- If the director cannot probe because it lacks a file, a program or a free port, it logs that, and
  the server keeps its state.
- Each weight from a check adds its difference from the configured weight.
- Virtual servers that check the same target in the same rhythm share one probe.
- If many checks start at once, the first ones are spread over up to one `delay_loop`, a thousand a
  second.
- A check without a result for three intervals is unknown (`check_unknown`); its server keeps its
  state.
- If a server sends nothing back to a UDP_CHECK without `require_reply`, the director pings its
  host. An answer means up. Without one, the check keeps its state and its count of failures. The
  director's group must be in `net.ipv4.ping_group_range`, which `lvs_manage_sysctls` ensures.
"""

_TOP: Final = "Top level"
_GROUPS: Final = {
    "": "The whole director",
    "virtual_server": "Balancing",
    "SSL": "Checks",
    "state_sync": "Fail-over",
    "tunnel_group": "Tunnels of DPVS",
}
"""The first block of each line of the index, and that line's title."""
_HEADS: Final = {
    Status.SERVED: "| Keyword | Default | Meaning | From | Since |",
    Status.NOTED: "| Ignored | Meaning | Reason | From | Since |",
    Status.REFUSED: "| Not supported | Meaning | What to do | From | Since |",
}


def _cell(text: str) -> str:
    return text.replace("|", "\\|")


def _usage(keyword: Keyword) -> str:
    usage = _cell(f"{keyword.name} {keyword.args}".strip())
    return f"`{usage}{' { }' if keyword.block else ''}`"


def _row(keyword: Keyword) -> str:
    cells = (keyword.default, keyword.doc, ", ".join(keyword.origin), keyword.since)
    return f"| {_usage(keyword)} | {' | '.join(map(_cell, cells))} |"


def _why(keyword: Keyword) -> str:
    cells = (keyword.doc, keyword.reason, ", ".join(keyword.origin), keyword.since)
    return f"| {_usage(keyword)} | {' | '.join(map(_cell, cells))} |"


def _section(block: str) -> list[str]:
    keywords = BLOCKS[block].values()
    lines = ["", f"### {block or _TOP}"]
    for status, head in _HEADS.items():
        found = [keyword for keyword in keywords if keyword.status is status]
        if found:
            row = _row if status is Status.SERVED else _why
            lines += ["", head, "| --- | --- | --- | --- | --- |", *map(row, found)]
    return lines


def _index(blocks: list[str]) -> str:
    groups: list[tuple[str, list[str]]] = []
    for block in blocks:
        if block in _GROUPS:
            groups.append((_GROUPS[block], []))
        title = block or _TOP
        groups[-1][1].append(f"[{title}](#{title.lower().replace(' ', '-')})")
    return "".join(f"- **{group}:** {' · '.join(links)}\n" for group, links in groups)


def render() -> str:
    """Return the whole page."""
    blocks = [block for block in BLOCKS if block not in SAME]
    lines = [f"{_TITLE}{_CONTENTS}{_index(blocks)}{INTRO}".rstrip()]
    for block in blocks:
        lines += _section(block)
    lines += [
        "",
        "## Diagnostics",
        "",
        "Their codes are explained in [the messages of `check`](diagnostics.md).",
    ]
    return "\n".join(lines) + "\n"
