"""Advice on the rate of SYNs above which a service should get cookies."""

from lvskeeper.config.model.config import Config, SynRate
from lvskeeper.core.fullnat.syn_rates import entries_for


def syn_rate_advice(config: Config, table_size: int) -> str:
    """Return a note on ``syn_proxy`` for a table of *table_size* connections; empty for none."""
    given = (server.syn_proxy for server in config.served)
    needed = entries_for(sum(rate.above for rate in given if isinstance(rate, SynRate)))
    if needed <= table_size:
        return ""
    return (
        f"forged SYNs below the rates of syn_proxy may fill conntrack's table ({table_size:,} "
        f"entries): set net.netfilter.nf_conntrack_max to {needed}, or write `syn_proxy` without "
        "a rate"
    )
