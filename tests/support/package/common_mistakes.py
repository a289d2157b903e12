"""What people get wrong when they set up keepalived and LVS.

Most cases come from public issues of keepalived and of programs that deploy it. Their choice is
model-labelled. Each changes the correct set-up of `installed_pair`.
"""

from dataclasses import dataclass, field

from support.package.installed_pair import CURL, SCRIPT, VIP

JOINED = {"global_defs {": "include /etc/lvskeeper/cluster/cluster.conf\nglobal_defs {"}
PASSWORD = "authentication {\n        auth_type PASS\n        auth_pass secret\n    }"
BREAK, STOP = "touch /run/broken", "systemctl stop nginx"
FIREWALL = (
    "nft 'table inet f { chain i { type filter hook input priority 0; policy drop;"
    " ct state established,related accept; iif lo accept; tcp dport { 22, 80 } accept; }; }'"
)
NO_ADVERTS = (
    "table bridge f { chain f { type filter hook forward priority 0; ip daddr 224.0.0.18 drop; }; }"
)


@dataclass(frozen=True)
class Mistake:
    first: str
    """The earliest command that can know it: check, rehearse, doctor, or status when it runs."""
    cause: str
    """A pattern for what that command says."""
    edits: dict = field(default_factory=dict)
    script: str = CURL
    machine: str = ""
    """A command before the start."""
    switch: str = ""
    """Rules for the switch."""
    on: str = "lb1 lb2"
    """The directors with the mistake."""
    shared: dict = field(default_factory=dict)
    """Correct edits on both."""
    failure: str = ""
    """What must happen on the master before it harms."""
    kind: str = ""
    """Of the problem while it harms; empty if only *first* names it."""
    shown: str = ""
    """A pattern for that problem, if it is not *cause*."""
    seen_on: str = "lb2"
    symptoms: str = ""
    """The other kinds of problems that are true then."""


SPLIT = "two_masters address_claimed"


def of_the_peer(cause, shown, edits):
    return Mistake(
        "rehearse", cause, edits, on="lb2", kind="adverts_rejected", shown=shown, symptoms=SPLIT
    )


def in_the_file(cause, edits=None, **more):
    return Mistake("check", cause, edits or {}, kind="file_mistake", seen_on="lb1", **more)


def suspected(cause, edits=None, **more):
    """Return a mistake that the file does not make certain, so it is only a warning."""
    return Mistake("check", cause, edits or {}, seen_on="lb1", **more)


def in_a_run(cause, script):
    return Mistake("status", cause, script=script, on="lb2", kind="instance_fault")


def too_weak(cause, shown, edits):
    return Mistake(
        "rehearse", cause, edits, failure=BREAK, kind="tracker_fails", shown=shown, seen_on="lb1"
    )


MISTAKES = {
    # The file
    "a typo": Mistake("check", "Did you mean 'interval'", {"interval": "intervall"}),
    "an interface of another machine": Mistake("check", "no interface 'ens3'", {"eth0": "ens3"}),
    "a file that the service may not read": Mistake(
        "check", "who may not read it", machine="chmod 600 /etc/lvskeeper/lvskeeper.conf"
    ),
    "vrrp_strict from the sample file": suspected(
        "vrrp_strict drops all packets", {"web_listen": "vrrp_strict\nweb_listen", PASSWORD: ""},
        kind="vip_not_served", shown="vrrp_strict or no_accept drops the clients of TCP port 80",
    ),
    "a tracked script that is not defined": in_the_file(
        "'alvie' is not defined", {"        alive": "alvie"}, failure=BREAK,
        machine="echo 'LVSKEEPER_OPTIONS=--compat keepalived' >/etc/default/lvskeeper",
    ),
    "persistence from the sample file": Mistake(
        "check", "all connections from one address go to the same real server",
        {"vrrp_script": f"virtual_server {VIP} 80 {{\nprotocol TCP\nlb_algo rr\nlb_kind DR\n"
         "persistence_timeout 50\nreal_server 192.0.2.21 80 {\n}\n}\nvrrp_script"},
    ),
    # The peer
    "another password": of_the_peer("wrong password", "", {"secret": "Secret"}),
    "another advert_int": of_the_peer(
        "interval: 1 s instead of 2 s", "advert_int differs: 1 s", {"int 1": "int 2"}
    ),
    "another version": of_the_peer("version 2 instead of 3", "", {PASSWORD: "version 3"}),
    "another cluster with the same VRID": Mistake(
        "doctor", "master of another cluster with the VRID 51",
        {VIP: "192.0.2.11", "secret": "other"}, on="lb2", kind="feature_fails",
    ),
    "another VRID": of_the_peer("virtual_router_id 51", "", {"id 51": "id 52"}),
    "a VIP on only one director": Mistake(
        "rehearse", "only lb1 has 192.0.2.11", {"/24": "/24\n192.0.2.11"}, on="lb1",
        kind="addresses_differ", shown="lacks 192.0.2.11, which its master has",
    ),
    "the unicast_src_ip of the peer": Mistake(
        "check", "does not have the address 192.0.2.1", on="lb2", kind="instance_fault",
        edits={"advert_int": "unicast_src_ip 192.0.2.1\nadvert_int"},
        shown="is 192.0.2.1, which this machine does not have",
    ),
    "a backup in FAULT": Mistake(
        "status", "FAULT in web; cannot take over: script failed", machine=STOP, on="lb2",
        shared=JOINED, kind="peer_unfit", seen_on="lb1",
    ),
    # Weights
    "a weight below the gap": too_weak(
        "has priority 130 then", "only with a priority above 130", {"weight 0": "weight -20"}
    ),
    "a weight with nopreempt": too_weak(
        "but nopreempt", "no nopreempt, which this director has",
        {"weight 0": "weight -60", "advert_int": "nopreempt\nadvert_int"},
    ),
    "a weight with priority 255": in_the_file(
        "no effect on priority 255", {"weight 0": "weight -200", "150": "255"}, failure=BREAK,
        on="lb1",
    ),
    # Scripts
    "a script without its x bit": Mistake("check", "not executable", machine=f"chmod -x {SCRIPT}"),
    "a script that all can change": Mistake(
        "check", "writable by everybody", machine=f"chmod 777 {SCRIPT}"
    ),
    "a script user that does not exist": Mistake(
        "check", "no user 'monitor'", {"web_listen": "script_user monitor\nweb_listen"}
    ),
    "a pipe without a shell": Mistake("check", "needs a shell", {SCRIPT: "ss -ltn | grep -q :80"}),
    "a script that is slower than its interval": in_a_run("script alive: timed out", "sleep 3"),
    "a script whose command is not installed": in_a_run("exit status 127", "nc -z 127.0.0.1 80"),
    "a script that stops keepalived": suspected(
        "line 2 .* looks for keepalived or stops it",
        script="pidof nginx || systemctl stop keepalived\nexit 0",
    ),
    "curl without -f": suspected("curl without -f", script=CURL.replace("-fs", "-s")),
    "a script that asks the VIP": suspected(
        f"asks the VIP {VIP}", script=f"curl -fsm 0.5 http://{VIP}/"
    ),
    "a grep that finds itself": suspected(
        "finds the script's own processes", script="ps aux | grep nginx"
    ),
    # The machine and the network
    "a firewall without a rule for VRRP": Mistake(
        "doctor", "`policy drop` of chain inet f i .* drops the adverts", machine=FIREWALL,
        on="lb2", kind="peer_firewall", symptoms=SPLIT,
    ),
    "a network without multicast": Mistake(
        "doctor", "if the network passes no multicast", switch=NO_ADVERTS, on="lb2",
        kind="address_claimed", shown="If the network passes no multicast", symptoms=SPLIT,
    ),
    "a VIP of another interface's network": Mistake(
        "check", "in the network of br0, but goes to eth0", {VIP: "198.51.100.10"},
        machine="ip link add br0 up type bridge; ip address add 198.51.100.1/24 dev br0",
    ),
    "the port of a bridge": Mistake(
        "check", "eth0 is a port of the bridge br0", on="lb2", kind="adverts_blocked",
        machine="ip link add br0 up type bridge; ip link set eth0 master br0", symptoms=SPLIT,
    ),
}  # fmt: skip
"""`test_mistakes.py` also has those that lvskeeper makes harmless. NAT without a way back needs
IPVS, so it is in `e2e/ipvs/test_nat_replies.py`."""


def edited(text, edits):
    for old, new in edits.items():
        assert text.count(old) == 1, old
        text = text.replace(old, new)
    return text
