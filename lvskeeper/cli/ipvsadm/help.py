"""The commands of ipvsadm, described for the help, the manual and completion.

:mod:`lvskeeper.cli.ipvsadm.tool` reads and runs the command line itself, with the rules of ipvsadm.
"""

import argparse
from typing import Final

_COMMANDS: Final = {
    ("-A", "--add-service"): "add a virtual service",
    ("-E", "--edit-service"): "change a virtual service",
    ("-D", "--delete-service"): "delete a virtual service",
    ("-C", "--clear"): "delete all virtual services",
    ("-a", "--add-server"): "add a real server",
    ("-e", "--edit-server"): "change a real server",
    ("-d", "--delete-server"): "delete a real server",
    ("-L", "-l", "--list"): "list services and servers; -c, --timeout and --daemon list others",
    ("-Z", "--zero"): "set counters to zero",
    ("-S", "--save"): "print the commands that restore the table",
    ("-R", "--restore"): "run the commands on standard input",
    ("-P", "--add-laddr"): "add a local address to a FULLNAT service",
    ("-Q", "--del-laddr"): "delete a local address of a FULLNAT service",
    ("-G", "--get-laddr"): "list the local addresses of services",
    ("--set",): "set the timeouts of TCP, of TCP after a FIN, and of UDP, in seconds",
}
_SERVICES: Final = {
    ("-t", "--tcp-service"): ("HOST[:PORT]", "TCP service"),
    ("-u", "--udp-service"): ("HOST[:PORT]", "UDP service"),
    ("--sctp-service",): ("HOST[:PORT]", "SCTP service"),
    ("-f", "--fwmark-service"): ("MARK", "service of a firewall mark"),
    ("-6", "--ipv6"): ("", "the service of a firewall mark uses IPv6"),
}
_SETTINGS: Final = {
    ("-s", "--scheduler"): ("SCHEDULER", "scheduler (default: wlc)"),
    ("-p", "--persistent"): ("[SECONDS]", "persistence with its timeout (default: 360)"),
    ("-M", "--netmask"): ("MASK", "granularity of persistence; a prefix length for IPv6"),
    ("--pe",): ("ENGINE", "persistence engine"),
    ("-o", "--ops"): ("", "schedule each UDP packet alone"),
    ("-b", "--sched-flags"): (
        "FLAGS", "flags of the scheduler, separated by commas; with -a and -e: --fullnat"
    ),
    ("-r", "--real-server"): ("HOST[:PORT]", "real server"),
    ("-g", "--gatewaying"): ("", "direct routing (default)"),
    ("-i", "--ipip"): ("", "tunnel"),
    ("-m", "--masquerading"): ("", "NAT"),
    ("--fullnat",): ("", "FULLNAT"),
    ("-z", "--laddr"): ("ADDRESS", "local address"),
    ("-j", "--synproxy"): ("STATE", "SYN cookies of a TCP service: enable or disable"),
    ("-V", "--vsestablish-timeout"): (
        "SECONDS", "FULLNAT kernels: timeout of established connections"
    ),
    ("-w", "--weight"): ("WEIGHT", "weight (default: 1)"),
    ("-x", "--u-threshold"): ("NUMBER", "upper threshold of connections"),
    ("-y", "--l-threshold"): ("NUMBER", "lower threshold of connections"),
    ("--tun-type",): ("TYPE", "ipip, gue or gre (default: ipip)"),
    ("--tun-port",): ("PORT", "port of the gue tunnel"),
    ("--tun-nocsum",): ("", "tunnel without checksums"),
    ("--tun-csum",): ("", "tunnel with checksums"),
    ("--tun-remcsum",): ("", "tunnel with remote checksum offload"),
}  # fmt: skip
_OUTPUT: Final = {
    ("-n", "--numeric"): ("", "print numbers, not names"),
    ("-c", "--connection"): ("", "list connections"),
    ("--timeout",): ("", "list timeouts"),
    ("--daemon",): ("", "list sync daemons"),
    ("--stats",): ("", "show counters"),
    ("--rate",): ("", "show rates per second"),
    ("-X", "--exact"): ("", "do not shorten large numbers"),
    ("--thresholds",): ("", "show thresholds"),
    ("--persistent-conn",): ("", "show persistent connections; with -c, data of the engine"),
    ("--tun-info",): ("", "show tunnels"),
    ("--json",): ("", "list services or connections as JSON, with all values"),
    ("--nosort",): ("", "keep the kernel's order"),
    ("--sort",): ("", "sort services and servers (default)"),
}
_DAEMONS: Final = {
    ("--start-daemon",): ("STATE", "start a sync daemon: master or backup"),
    ("--stop-daemon",): ("STATE", "stop a sync daemon"),
    ("--syncid",): ("ID", "its ID, 0 to 255"),
    ("--sync-maxlen",): ("BYTES", "longest sync message"),
    ("--mcast-interface",): ("INTERFACE", "its interface (default: eth0)"),
    ("--mcast-group",): ("ADDRESS", "its multicast group"),
    ("--mcast-port",): ("PORT", "its UDP port"),
    ("--mcast-ttl",): ("TTL", "TTL of its messages"),
}

_USAGE: Final = """\
%(prog)s -A|-E SERVICE [settings]
       %(prog)s -D SERVICE
       %(prog)s -a|-e SERVICE -r SERVER [settings]
       %(prog)s -d SERVICE -r SERVER
       %(prog)s -L [SERVICE | -c | --timeout | --daemon] [output]
       %(prog)s -C | -R | -S [-n] | -Z [SERVICE]
       %(prog)s --set TCP FIN UDP
       %(prog)s --start-daemon|--stop-daemon master|backup [settings]"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ipvsadm."""
    parser.usage = _USAGE
    commands = parser.add_argument_group("commands")
    for flags, text in _COMMANDS.items():
        commands.add_argument(*flags, action="store_true", help=text)
    groups = (
        ("services", _SERVICES), ("settings", _SETTINGS), ("output", _OUTPUT),
        ("sync daemons", _DAEMONS),
    )  # fmt: skip
    for title, options in groups:
        group = parser.add_argument_group(title)
        for flags, (metavar, text) in options.items():
            if metavar:
                group.add_argument(*flags, metavar=metavar, help=text)
            else:
                group.add_argument(*flags, action="store_true", help=text)
    parser.epilog = "Exit status: 0 done; 1, 2 or 255 refused, as with ipvsadm."


def help_text(program: str) -> str:
    """Return the help of the tool under the name *program*."""
    parser = argparse.ArgumentParser(prog=program, description="Manage the kernel's IPVS table.")
    add_arguments(parser)
    return parser.format_help()
