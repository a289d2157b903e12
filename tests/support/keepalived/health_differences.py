"""Where the reaction to health checks differs from keepalived, and the cases that show it."""

from typing import Final

from support.keepalived.quorum_cases import CASES, Case, Step, configured
from versus_keepalived.checks.explained import EXPLAINED

_INTRO: Final = """\
## Health of real servers

Quorum, hysteresis, sorry server, weights, `alpha`, `omega`, `inhibit_on_failure`,
FIFOs and mails work as in keepalived 2.2.7. So do the checks: `connect_timeout` begins again with
each wait for data, so a slow page or mail server stays up (`check_timeout` limits the whole check).
A page of a wrong length is only logged. A server that is up gets weight 0 as a
[suspect](../concepts/suspects.md) if it fails its clients, does not answer at the VIP or has an
invalid certificate; keepalived goes on sending it clients. A server that a reload adds waits for
its first check, and persistent clients leave a failed server with `inhibit_on_failure`.

| What | keepalived | lvskeeper |
| --- | --- | --- |
"""

_DIFFERENCES: Final = (
    ("all weights are 0", ("the hysteresis overflows to 4294967295: the quorum is never reached "
     "again, whatever the weights become"),
     "the quorum is 1: lost while all weights are 0, reached as soon as one is higher"),
    ("`uthreshold` and `lthreshold` of a server change at a reload",
     "the kernel keeps the old ones", "the kernel gets the new ones"),
    ("HTTP_GET, SSL_GET: a server recovers", ("the url that failed must succeed, and one interval "
     "later all urls, one after the other; with `fast_recovery` at once"),
     "the server is up after the first check in which all urls succeed"),
    ("HTTP_GET, SSL_GET: the `User-Agent` of requests", "`KeepAliveClient`", ("`lvskeeper`; set "
     "`user_agent KeepAliveClient` if a web server or a filter expects the old name")),
    ("SMTP_CHECK: a `host` without `connect_timeout`", "does not wait for a reply",
     "uses the `connect_timeout` of the real server or the virtual server, or 5 s"),
    ("DR, TUN: an address with several ports", ("one entry; each check that fails removes it, and "
     "each check that recovers adds it"), "one entry, which needs the success of all checks"),
    ("a reload changes the scheduler", ("the kernel has no scheduler for about 12 ms, and refuses "
     "new connections"), ("no connection is refused: lvskeeper drops the kernel's refusals, and "
     "clients try again a second later (needs nftables and libnftables1)")),
    ("a reload adds a sorry server while the quorum is lost", "runs `quorum_down` again",
     "uses the sorry server, and does not run the script again"),
    ("`ha_suspend` of a virtual_server_group", ("finds no address of the group, and never checks "
     "its servers"), "pauses the checks while this machine has none of the group's addresses"),
    ("`ha_suspend` with `vip_bind_dev`", "(the fork has both) each waits for the other",
     "a warning: `ha_suspend` has no effect"),
    ("`alpha`, and the first check fails", "runs `notify_down`, though the server was never up",
     "runs nothing, because nothing has changed"),
    ("a start with a quorum, or with a sorry server instead",
     "always runs `quorum_up` or `quorum_down`",
     "runs it, unless the kernel's table shows that the state is the same as before"),
    ("a stop with `omega`", "runs `quorum_down` even if the quorum was lost before",
     "runs `quorum_down` only if there was a quorum"),
    ("lines of FIFOs", "end with a newline, in 2.4.3 with a newline and a NUL",
     "end with a newline"),
    ("a FIFO is full", "loses the event",
     "writes the last state of each server as soon as there is room"),
    ("the reader of a FIFO dies", "does not start it again",
     "starts it again, after a growing pause"),
    ("mails about real servers", ("one for each check that changes, unless `no_checker_emails` is "
     "set; without a reason"), "one for each change of the server, with the reason"),
    ("the mail about a lost quorum", "has `1-0=1 <= 0`", "has `1-0=1 > 0`"),
    ("`vip_bind_dev` (the FULLNAT fork)", ("addresses stay after a stop without `omega`; addresses "
     "that another program removes do not return"), ("addresses are removed with their services at "
     "a stop, unless `lvs_keep_on_stop` is set, and return if another program removes them; an "
     "address that was there before stays")),
)  # fmt: skip

_CASES: Final = """\
# The cases of tests/versus_keepalived/checks/test_quorum_cases.py

Each row is a step. It shows which real servers are up, then what each program does; `=` means the
same as keepalived.

| sign | meaning |
| --- | --- |
| `a` | the kernel's table has the server *a* with weight 1 |
| `a:0` | the kernel's table has it with weight 0 |
| `S` | the kernel's table has the sorry server |
| `+a`, `-a` | the program reports *a* as up, or as down |
| `+VS`, `-VS` | the program reports the quorum as reached, or as lost |
"""


def section() -> str:
    """Return the section of docs/reference/keepalived.md."""
    explained = ((one.what, one.keepalived, one.lvskeeper) for one in EXPLAINED)
    rows = "".join(
        f"| {what} | {theirs} | {own} |\n" for what, theirs, own in (*_DIFFERENCES, *explained)
    )
    return _INTRO + rows


def cases() -> str:
    """Return what both programs do in each step of each case."""
    return _CASES + "".join(_section(case) for case in CASES)


def _section(case: Case) -> str:
    why = f"\n{case.why}\n" if case.why else ""
    rows = [
        f"| {_moment(case, index)} | {_code(theirs)} | {_code(own) if own != theirs else '='} |"
        for index, (theirs, own) in enumerate(zip(case.theirs, case.expected, strict=True))
    ]
    table = "\n".join(["| up | keepalived | lvskeeper |", "| --- | --- | --- |", *rows])
    return f"\n### {_headline(case.title)}\n\n{_setting(case, 0)}\n{why}\n{table}\n"


def _headline(title: str) -> str:
    first = title.split(maxsplit=1)[0].rstrip(":,")
    return title if "_" in first else title[0].upper() + title[1:]


def _setting(case: Case, index: int) -> str:
    """Return servers and options of a case at a step, in words."""
    options, servers = configured(case, index)
    said = []
    for one in servers:
        more = [
            "" if one.weight == 1 else f"weight {one.weight}",
            ", ".join(one.options.split("\n")),
            "misc_dynamic" if one.script else "",
            "two checks" if one.twice else "",
        ]
        text = ", ".join(filter(None, more))
        said.append(f"`{one.name}` ({text})" if text else f"`{one.name}`")
    given = [f"`{line.replace('127.0.0.1 {sorry}', 'S')}`" for line in options.split("\n") if line]
    what = "a group" if case.group else "servers"
    return f"{what.capitalize()}: {', '.join(said)}" + (f"; {', '.join(given)}" if given else "")


def _moment(case: Case, index: int) -> str:
    step: Step = case.steps[index]
    words = [step.live or "none"]
    if index and (step.options is not None or step.servers is not None):
        words.append(f"reload: {_setting(case, index)}")
    if step.here is not None:
        words.append("this machine has the address" if step.here else "the peer has the address")
    return "; ".join(words)


def _code(outcome: str) -> str:
    return f"`{outcome.strip()}`" if outcome.strip() else "no server"
