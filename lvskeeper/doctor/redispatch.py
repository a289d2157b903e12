"""Whether ``redispatch`` can work on this machine."""

from collections.abc import Iterator

from lvskeeper.doctor.findings import Finding, Needs, warning


def redispatch(needs: Needs) -> Iterator[Finding]:
    """Yield a finding if the kernel is patched for FULLNAT; other checks cover stock kernels."""
    virtuals = needs.director.virtual_servers if needs.director else ()
    if needs.native and any(virtual.redispatch for virtual in virtuals):
        text = "it has no effect, because a kernel that is patched for FULLNAT has no nftables"
        yield warning("redispatch", text, "(lower `delay_loop`, or use a stock kernel)")
