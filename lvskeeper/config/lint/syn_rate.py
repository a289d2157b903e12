"""Advice on the rate of SYNs above which a service should get cookies."""

from typing import Final

from lvskeeper.config.model.config import Config, SynRate
from lvskeeper.units import format_count

SYN_SENT_TIMEOUT: Final = 120
"""Seconds that conntrack keeps a forged SYN at most (``nf_conntrack_tcp_timeout_syn_sent``)."""


def entries_for(rate: int) -> int:
    """Return the conntrack table size that *rate* forged SYNs per second would fill halfway."""
    return 2 * rate * SYN_SENT_TIMEOUT


def syn_rate_advice(config: Config, table_size: int) -> str:
    """Return a note on ``syn_proxy`` for a table of *table_size* connections; empty for none."""
    given = [server.syn_proxy for server in config.served if server.syn_proxy]
    rates = [rate.above for rate in given if isinstance(rate, SynRate)]
    if not given:
        return ""
    fitting = max(1, table_size // entries_for(len(given)))
    step = 10 ** (len(str(fitting)) - 1)
    line = f"`syn_proxy above {fitting // step * step}/s`"
    if entries_for(sum(rates)) > table_size:
        return (
            f"forged SYNs below the rates of syn_proxy may fill conntrack's table ({table_size:,} "
            f"entries): set net.netfilter.nf_conntrack_max to {entries_for(sum(rates))}, or write "
            f"{line}"
        )
    if always := len(given) - len(rates):
        return (
            f"syn_proxy always sends cookies in {format_count(always, 'virtual server')}, so "
            f"clients may hang when packets get lost; with {line} it does so only during a flood"
        )
    return ""
