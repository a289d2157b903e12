"""The codes of all diagnostics. docs/reference/diagnostics.md is generated from this table."""

from enum import Enum
from typing import final
lazy from difflib import get_close_matches


@final
class Code(Enum):
    """A kind of diagnostic. Codes are stable: scripts may rely on them."""

    UNREADABLE = (
        "LK0101",
        "A file cannot be read.",
        "Correct the path, or let the daemon's user read the file.",
    )
    INCLUDE_LOOP = (
        "LK0102",
        "A file includes itself, directly or through others.",
        "Remove one of the includes in the chain.",
    )
    INCLUDE_MISSING = (
        "LK0103",
        "No file matches the pattern of an include.",
        "Correct the pattern, or copy the files there.",
    )
    INCLUDE_DEPTH = (
        "LK0104",
        "Includes are nested too deeply, or there are too many.",
        "Include the nested files directly, and look for links that form a loop.",
    )
    QUOTE = (
        "LK0105",
        "A quoted word does not end on its line.",
        'Add the closing " on the same line. Only commands can contain a double quote.',
    )
    BRACE_MISSING = "LK0106", "A block is opened but not closed."
    BRACE_EXTRA = (
        "LK0107",
        "A closing brace closes no block, or closes it too early.",
        "Remove it, or add the '{' that it should close.",
    )
    BRACE_STRAY = (
        "LK0108",
        "An opening brace has no block keyword before it.",
        "Write the block's keyword before the '{', or remove the '{' and its '}'.",
    )
    NOT_UTF8 = (
        "LK0109",
        "A file is not UTF-8; invalid bytes are replaced.",
        "Save the file as UTF-8.",
    )
    NUL = (
        "LK0110",
        "A file contains a NUL character.",
        "Remove the NUL. Check whether the file was damaged in a crash or saved as UTF-16.",
    )
    YAML_SYNTAX = (
        "LK0111",
        "The YAML parser cannot read the file.",
        "Correct what the parser reports, and put values with special characters in quotes.",
    )
    YAML_DUPLICATE = (
        "LK0112",
        "A YAML mapping has the same key twice.",
        "Keep one of them, or write a list if the keyword accepts several.",
    )
    YAML_SHAPE = (
        "LK0113",
        "A YAML value has the wrong type, for example a list instead of a mapping.",
        "Write it as the manual page lvskeeper.conf(5) shows for this keyword.",
    )
    LANGUAGE = (
        "LK0114",
        "A definition, condition or sequence is invalid.",
        "Correct the line as the message says.",
    )
    LIMIT = (
        "LK0115",
        "The configuration exceeds a limit: it is too long or nested too deeply.",
        "Look for a loop or a faulty template: normal files are far below the limits.",
    )
    NOT_REPLACED = (
        "LK0116",
        "A reference to a definition ($NAME) is in a place where it is not replaced by its value.",
        "Write ${NAME}. If the value has several lines, put ${NAME} on a line of its own.",
    )

    UNKNOWN = (
        "LK0201",
        "A keyword does not exist.",
        "Correct or remove it. The manual page lvskeeper.conf(5) lists all keywords.",
    )
    MISPLACED = "LK0202", "A keyword is in a block that does not support it."
    NOTED = (
        "LK0203",
        "A keyword of keepalived has no effect in lvskeeper, and is ignored.",
        "Remove the line.",
    )
    REFUSED = "LK0204", "A keyword is rejected on purpose."
    NO_VALUE = (
        "LK0205",
        "A keyword has no value.",
        "Write the value after the keyword.",
    )
    EXTRA = (
        "LK0206",
        "A line has additional words, which are ignored.",
        "Remove the additional words.",
    )
    BAD_VALUE = (
        "LK0207",
        "A value is invalid for its keyword.",
        "Correct the value. The manual page lvskeeper.conf(5) shows what the keyword accepts.",
    )
    TWICE = (
        "LK0208",
        "A block has the same keyword twice; the last one applies.",
        "Remove one of the lines.",
    )
    NO_BLOCK = "LK0209", "A keyword needs a block."
    BLOCK = (
        "LK0210",
        "A keyword does not accept a block.",
        "Remove the braces, or move their content to the right block.",
    )
    PLACEHOLDER = "LK0211", "A placeholder of a template was not replaced."
    REQUIRED = "LK0212", "A block lacks a required keyword."
    SAME_NAME = "LK0213", "Two groups have the same name."
    IGNORED_WORD = (
        "LK0215",
        "A flag has a value after it. keepalived ignores the value, and the flag is on.",
    )
    PLACEHOLDER_PART = (
        "LK0216",
        "A part of a value looks like a placeholder of a template.",
        "Replace the placeholder. Ignore this if the text is intended.",
    )
    EMPTY = (
        "LK0217",
        "The configuration has nothing to serve, or a reload would remove all virtual servers.",
    )
    SEMICOLON = (
        "LK0218",
        "A ';' at the end of a line became part of the value.",
        "Remove the ';'. A comment begins with # or !.",
    )
    OLD_NAME = "LK0219", "A keyword has a new name."
    TWO_READINGS = (
        "LK0220",
        "keepalived and `lvskeeper run` read the quotes or backslashes of a command differently.",
        "Put the command into single quotes, where both read four backslashes as one.",
    )

    FNAT_NO_POOL = "LK0301", "FNAT needs a local-address group."
    POOL_UNKNOWN = "LK0302", "A local-address group is not defined."
    POOL_FAMILY = (
        "LK0303",
        "A local-address group has no address of the same family as the real servers.",
        "Add a local address of that family to the group.",
    )
    LIP_IS_VIP = "LK0304", "A local address is also a virtual address."
    FAMILY = "LK0305", "A real server and its virtual server have different address families."
    FNAT_OPS = "LK0306", "FNAT does not work with one-packet scheduling."
    FNAT_FWMARK = "LK0307", "FNAT with a fwmark does not work on kernels with native FULLNAT."
    FNAT_UDP = "LK0308", "FNAT with UDP does not work on kernels with native FULLNAT."
    SYN_PROXY = (
        "LK0309",
        "syn_proxy needs TCP, NAT or FNAT, and an address.",
        "Remove syn_proxy, or use it with TCP, with NAT or FNAT, and with an address.",
    )
    QUORUM = "LK0311", "The quorum is higher than the sum of all weights, or cannot be reached."
    HYSTERESIS = "LK0312", "The hysteresis is not lower than the quorum."
    SAME_REAL = "LK0313", "A virtual server lists a real server twice."
    SAME_VIRTUAL = "LK0314", "Two virtual servers have the same service."
    SORRY = "LK0315", "A sorry server is never used, or is also a real server."
    GRANULARITY = (
        "LK0316",
        "The persistence granularity is invalid for the address family.",
        "Set a prefix length up to 32 for IPv4, or up to 128 for IPv6.",
    )
    THRESHOLDS = (
        "LK0317",
        "The lower threshold is higher than the upper one.",
        "Set lthreshold lower than uthreshold.",
    )
    PORT_ZERO = "LK0318", "A service for all ports has no persistence."
    CHECK_PORT = "LK0319", "A check has no port to connect to."
    SLOW_CHECK = "LK0320", "A probe may take longer than the check interval."
    DEFAULTED = "LK0321", "A keyword that keepalived requires is missing, so its default is used."
    SCHED_FLAG = "LK0322", "A flag belongs to another scheduler."
    EMPTY_GROUP = (
        "LK0323",
        "A group has no members.",
        "Add a member, or remove the group.",
    )
    UNUSED_GROUP = (
        "LK0324",
        "A group is defined but not used.",
        "Use it in a virtual server, or remove it.",
    )
    GROUP_UNKNOWN = "LK0325", "A virtual-server group is not defined."
    OPS_PROTOCOL = (
        "LK0326",
        "One-packet scheduling works only with UDP.",
        "Remove `ops`, or set `protocol UDP`.",
    )
    PORT_KEPT = "LK0327", "DR and TUN do not translate ports."
    NO_CHECK = (
        "LK0328",
        "A real server has no check, unlike other real servers of the same virtual server.",
        "Add a check.",
    )
    NO_SERVERS = (
        "LK0329",
        "A virtual server has no real servers.",
        "Add a real_server block, or remove the virtual server.",
    )
    POOL_UNUSED = (
        "LK0330",
        "A local-address group is set, but no real server uses FNAT.",
        "Set `lb_kind FNAT`, or remove the line.",
    )
    MIXED_GROUP = "LK0331", "A virtual-server group mixes IPv4 and IPv6."

    NO_PROTOCOL = "LK0332", "A virtual server has no protocol."
    SAME_LABEL = "LK0333", "Two virtual servers would get the same name."
    SYN_PROXY_OFF = (
        "LK0334",
        "An option of syn_proxy is set, but syn_proxy is not.",
        "Add `syn_proxy`, or remove the line.",
    )
    SYN_PROXY_PROMISE = (
        "LK0335",
        "A TCP option of syn_proxy has no effect, or slows connections down.",
    )
    PORTS_UNUSED = (
        "LK0336",
        "laddr_ports is set, but no real server uses FNAT.",
        "Set `lb_kind FNAT`, or remove the line.",
    )
    FEW_PORTS = "LK0337", "The source ports allow fewer connections than the real server accepts."
    DEFENCE = "LK0338", "A defence has no effect, or would drop valid packets."
    SYSCTL = "LK0339", "An IPVS setting conflicts with another one, or with a virtual server."
    LIP_TAKEN = "LK0340", "A local address is also a real server, or is configured on two devices."
    STATE_SYNC = "LK0341", "The link to the peer in state_sync is incomplete or contradictory."
    STATE_SYNC_LOSES = "LK0342", "state_sync cannot keep some of the connections."
    CHECK_FAMILY = (
        "LK0343",
        "A check binds to an address of another family than the address that it connects to.",
        "Bind to an address of the same family.",
    )
    SCRIPT = "LK0344", "A script cannot start, or other users can change it or a FIFO."
    SCRIPT_SECURITY = "LK0345", "Scripts run as root without a check of who can write to them."
    STICKS = "LK0346", "Persistent clients stay with a server that they should leave."
    NO_DEVICE = "LK0347", "An interface does not exist on this machine."
    NO_SOURCE = "LK0348", "Checks bind to an address that this machine does not have."
    LOOPBACK = (
        "LK0349",
        "NAT forwards to a loopback address, which clients cannot reach.",
        "Use another address of this machine for the real server.",
    )
    UDP_STICKS = "LK0350", "UDP clients stay with a failed server."
    SCRIPT_USER = "LK0351", "A script does not run as the user that the file or keepalived has."
    FTP_DATA = "LK0352", "FTP with FULLNAT cannot transfer files."
    WEAK_FILE = (
        "LK0353",
        "Other users than root can change the configuration, which decides what runs as root.",
        "Move it to a folder of root, and let only root write to it.",
    )
    NO_GROUP = "LK0354", "The group of the control socket does not exist."
    NAMESPACE = "LK0355", "The network namespace cannot be entered, or a reload would change it."

    CLUSTER = "LK0356", "The nodes of a cluster are contradictory, or this machine is none of them."
    LIP_SHARED = "LK0357", "Two nodes of a cluster have the same local address."
    NODES_DIFFER = "LK0358", "Nodes of a cluster choose different servers for the same client."
    OPS_NAT = (
        "LK0360",
        "With one-packet scheduling, NAT does not translate replies, so clients ignore them.",
        "Remove `ops`, or use DR or TUN. One-way traffic such as syslog works.",
    )

    PROXY_PROTOCOL = "LK0364", "A real server would not get the PROXY headers that it expects."
    VIP_ABSENT = "LK0365", "Neither the machine nor the file has the address of a virtual server."
    ADDRESS_LIST = (
        "LK0367",
        "A list of clients is undefined or unreadable, has an invalid entry, or allows no client.",
        "Write one address, network or range per line.",
    )
    ACCESS = "LK0368", "`allow` lacks an address family, or very many services have access rules."
    FAST_PATH = "LK0369", "No connection of the virtual server can use `fast_path`."
    NO_PROGRAMS = (
        "LK0370",
        "A keyword needs eBPF programs or libbpf, and this installation lacks them.",
    )
    CERTIFICATE = "LK0371", "The daemon cannot read a certificate or key of `SSL_GET`."
    BLOCKS_DIRECTOR = "LK0372", "A check makes MySQL or MariaDB block the director."
    SHARES = "LK0373", "The shares that an agent reports have no effect."
    OWN_NETWORK = "LK0374", "A `deny` list covers a network of the director."
    LIST_ENTRY = "LK0375", "An entry of a list may be read in another way than its author means."
    PORT_IGNORED = "LK0376", "The kernel ignores the port of a real server."

    WEB = "LK0377", "The status page is open to all machines, or its keywords are incomplete."
    EXPOSED_KEY = "LK0401", "Other users can read or write the file of a key."
    HMAC = "LK0402", "The keys of an auth_hmac block are invalid."
    SAME_VRID = "LK0403", "Two instances have the same interface, address family and VRID."
    TWO_GROUPS = "LK0404", "An instance is in two sync groups, or a resource is named twice."
    MEMBER_UNKNOWN = "LK0405", "An instance is used but not defined."
    NO_VRID = "LK0406", "An instance has no virtual_router_id."
    NO_INTERFACE = "LK0407", "An instance has neither an interface nor a unicast source address."
    NO_VIP = "LK0408", "An instance has no VIP."
    PREEMPT = "LK0409", "A keyword about pre-emption has no effect."
    SAME_VIP = "LK0410", "Two entries have the same VIP."
    OWNER = "LK0411", "Priority 255 conflicts with another keyword."
    INTERVAL = "LK0412", "The VRRP version does not support this advert_int."
    AUTHENTICATION = "LK0413", "The authentication is invalid, shortened or ignored."
    STRICT = "LK0414", "vrrp_strict conflicts with another keyword."
    EMPTY_PEERS = "LK0415", "A unicast_peer block is empty."
    TRACK_UNKNOWN = "LK0416", "A tracked item or a resource is not defined."
    GROUP_SIZE = (
        "LK0417",
        "A sync group has fewer than two instances.",
        "Add instances to the group, or remove it.",
    )
    UNUSED_TRACK = (
        "LK0418",
        "An item for tracking or a resource is defined, but not used.",
        "Use it in a track block, or remove it.",
    )
    VIP_FAMILY = "LK0419", "A VIP has another address family than its instance."
    TOO_MANY_VIPS = "LK0420", "An instance has more VIPs than fit into an advert."
    VERSION = "LK0421", "VRRP version 2 does not support IPv6."
    PEER = "LK0422", "A source address, peer or multicast group is invalid."
    WEIGHT = "LK0423", "A weight has no effect."
    VMAC = (
        "LK0424",
        "A virtual device is invalid, or a keyword needs one.",
        "Add the missing keyword, or remove the line.",
    )
    NO_EFFECT = (
        "LK0425",
        "A keyword has no effect without another one.",
        "Remove the line, or add what it needs.",
    )
    LINK_DELAY = "LK0426", "A delay for links that go down is not supported."
    SYNC_DAEMON = "LK0427", "lvs_sync_daemon is configured twice."
    DIRECTOR_TIMEOUT = "LK0428", "vrrp_director_timeout is too short, or has no effect."
    GARP_GROUP = "LK0429", "A garp_group has no interface, or shares one with another group."
    CLEAR_PASSWORD = "LK0431", "A password is in a file that other users can read."
    GROUP_DIFFERS = "LK0432", "The instances of a sync group differ in state or pre-emption."
    MANY_ADVERTS = "LK0433", "A router or a link has to carry too many adverts."
    PING_PONG = "LK0434", "A single result of a script may move the addresses."
    SLOW_ANNOUNCE = "LK0435", "Announcing the addresses after a takeover takes too long."
    BFD = "LK0436", "A BFD session is defined twice, or fast_failover has no effect."
    BFD_LOAD = "LK0437", "BFD packets may be late, so that sessions go down without a failure."
    KERNEL_REFUSES = (
        "LK0438",
        "The kernel of this machine refuses an address, a route or a rule of an instance.",
        "Correct or remove the line: directors without it serve only while no other one does.",
    )
    NO_AGREEMENT = (
        "LK0440",
        "rehearse: the nodes do not agree on one master, although nothing fails.",
    )
    NO_FAILOVER = "LK0441", "rehearse: a failure does not move the addresses to a healthy node."
    NO_SERVICE = "LK0442", "rehearse: after a fail-over, clients get no answer."
    WRONG_TEST = "LK0443", "A script or a check does not notice that the service fails here."
    NAMES_KEEPALIVED = (
        "LK0444",
        "A script looks for keepalived or stops it, and the daemon has another name.",
        "Remove that command. Let a check exit with 1 on failure, and give it `weight impaired`.",
    )
    BLOCKED_VIP = (
        "LK0445",
        "vrrp_strict drops the packets for a VIP that no virtual server has.",
        "Remove vrrp_strict. If the address is only a gateway, add no_accept to its instance.",
    )
    INTERFACE_KIND = "LK0446", "VRRP does not work on this kind of interface."
    USE_CHECK = (
        "LK0447",
        "A vrrp_check could replace this script.",
        "docs/guides/vip-checks.md has the block; keepalived does not know it.",
    )
    ROLE_WEIGHT = (
        "LK0448",
        "A check or a script has both primary_only and a weight.",
        "Remove it: with a weight or `reverse`, a replica could get the VIP.",
    )
    ROLE_TEST = (
        "LK0449",
        "A check or a script seems to test the role of a database, and lacks primary_only.",
        "docs/guides/database.md explains the keyword; keepalived does not know it.",
    )
    VIP_NETWORK = (
        "LK0430",
        "A VIP is no address of a host, or has a wrong prefix length or interface.",
    )

    def __init__(self, number: str, meaning: str, hint: str = "") -> None:
        self.number = number
        self.meaning = meaning
        self.hint = hint
        """Hint for diagnostics that have no hint of their own."""


def find_code(text: str) -> Code | None:
    """Return the code with the number or name *text*; upper and lower case are equal."""
    wanted = text.upper().replace("-", "_")
    return next((code for code in Code if wanted in {code.number, code.name}), None)


def suggest_codes(text: str) -> str:
    """Return ``Did you mean ...?`` with codes similar to *text*, or an empty text."""
    close = get_close_matches(text.upper(), [code.number for code in Code], n=3, cutoff=0.5)
    return f"Did you mean {' or '.join(close)}?" if close else ""
