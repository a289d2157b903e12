"""Seeded files with a command for each keyword, and for each way to name its program and user."""

from random import Random
from typing import Final

from versus_keepalived.script_commands.commands import command, quoted

FOLDER: Final = "/run/case"
PROGRAMS: Final = (
    *[f"{FOLDER}/bin/probe"] * 4, "probe", "bin/probe", f"{FOLDER}/linked/probe",
    f"{FOLDER}/other/link", f"{FOLDER}/bin/alias", f"{FOLDER}//bin/../bin/probe",
)  # fmt: skip
_USERS: Final = ((), (), (), ("root",), ("checker",), ("checker", "keepalived_script"))
_UMASKS: Final = ("", "", "umask 022", "umask 0x17", "umask IWGRP|IWOTH | IROTH")
_SCRIPT_USERS: Final = ("", "", "script_user root", "script_user checker")
_TRANSITIONS: Final = ("notify_backup", "notify_master", "notify_stop", "notify")
LOWER_VRID: Final = 1
"""The instance that gets an advert with a lower priority."""


class File:
    """A file for *seed*; with *lvs* it has virtual servers instead of VRRP instances."""

    def __init__(self, seed: int, size: int, *, lvs: bool) -> None:
        self._random = random = Random(seed)
        self.lines: dict[str, str] = {}
        """The line of each command, by its first argument."""
        self.options = random.choice(([], [], ["-u", "027"]))
        self.has_default_user = seed % 3 != 2
        settings = [random.choice(_UMASKS), random.choice(_SCRIPT_USERS)]
        kind = "lvs" if lvs else "vrrp"
        fifos = [f"notify_fifo {FOLDER}/fifo", f"{kind}_notify_fifo {FOLDER}/own-fifo"]
        once = "startup_script", "shutdown_script", "notify_fifo_script"
        self.text = self._block(
            "global_defs",
            *settings,
            *fifos,
            *map(self._line, (*once, f"{kind}_notify_fifo_script")),
        )
        self.removed = ""
        """The part of the file that a reload removes."""
        if lvs:
            self._add_servers(size)
        else:
            self._add_instances(size)

    def names(self, *keywords: str) -> set[str]:
        """Return the first arguments of the commands of *keywords*."""
        return {name for name, line in self.lines.items() if line.split()[0] in keywords}

    def _user(self) -> str:
        names = self._random.choice(_USERS if self.has_default_user else _USERS[:-1])
        return " ".join(names)

    def _line(self, keyword: str) -> str:
        random, name = self._random, f"n{len(self.lines)}"
        program = random.choice(PROGRAMS)
        # For another user, keepalived 2.2.7 cannot search PATH, and these keywords end it.
        only_root = "/" not in program or keyword in {"startup_script", "shutdown_script"}
        user = "root" if only_root else self._user()
        line = f"{keyword} {command(random, program, name)}"
        if keyword in {"script", "misc_path"}:
            self.lines[name] = line
            return f"{line}\nuser {user}" if user else line
        users = (quoted(random, word, in_file=True) for word in user.split())
        self.lines[name] = " ".join([line, *users]) + random.choice(("", "", " # it's a note"))
        return self.lines[name]

    @staticmethod
    def _block(head: str, *lines: str) -> str:
        return "\n".join([f"{head} {{", *filter(None, lines), "}\n"])

    def _instance(self, vrid: int, *lines: str, interface: str = "eth0") -> str:
        return self._block(
            f"vrrp_instance VI_{vrid}", f"interface {interface}", f"virtual_router_id {vrid}",
            "version 3", "advert_int 0.1", *lines,
            self._block("virtual_ipaddress", f"192.0.2.{100 + vrid}"),
        )  # fmt: skip

    def _add_instances(self, size: int) -> None:
        self.text += self._instance(LOWER_VRID, self._line("notify_master_rx_lower_pri"))
        self.text += self._instance(2, self._line("notify_fault"), interface="down0")
        self.removed = self._instance(3, self._line("notify_deleted"))
        members = self._block("group", "VI_4", "VI_5")
        self.text += self._block("vrrp_sync_group G", members, *map(self._line, _TRANSITIONS))
        vrid = 4
        while vrid < 6 or len(self.lines) < size:
            lines = self._line("script"), "interval 1000"
            self.text += self._block(f"vrrp_script check{vrid}", *lines)
            tracked = self._block("track_script", f"check{vrid}")
            self.text += self._instance(vrid, tracked, *map(self._line, _TRANSITIONS))
            vrid += 1

    def _add_servers(self, size: int) -> None:
        self.text += self._block("track_file down", f"file {FOLDER}/down", "init_file 0")
        switch = self._block("FILE_CHECK", "track_file down", "weight 0")
        port = 80
        while port == 80 or len(self.lines) < size:
            check = self._block(
                "MISC_CHECK", self._line("misc_path"), "misc_timeout 1000", "warmup 0"
            )
            notifies = map(self._line, ("notify_up", "notify_down"))
            server = self._block("real_server 192.0.2.9 80", check, switch, *notifies)
            self.text += self._block(
                f"virtual_server 192.0.2.100 {port}", "protocol TCP", "lb_algo rr", "lb_kind NAT",
                "delay_loop 1000", "alpha", *map(self._line, ("quorum_up", "quorum_down")),
                server,
            )  # fmt: skip
            port += 1
