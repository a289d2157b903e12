"""Which instances follow the primary of a database, and which checks plainly test for it."""

import re
from collections.abc import Iterator
from typing import Final

from lvskeeper.config.model.checks import AnyCheck, Http, TcpCheck, Url
from lvskeeper.config.model.vrrp import SyncGroup, VrrpCheck, VrrpInstance, VrrpScript
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import weight_of

_PATRONI: Final = r"/(?:primary|master|leader|read-write)/?(?![\w./-])"
_VAULT: Final = r"/v1/sys/health(?!.*\b(?:standbyok|standbycode|429)\b)"
_PATH: Final = f"(?:{_PATRONI}|{_VAULT})"
_ADDRESS: Final = rf"(?://[^/\s]+|:\d+){_PATH}"
_QUESTION: Final = r"role:master|pg_is_in_recovery|(?:@@|mysql|mariadb).*(?:\b|_)read_only\b"
_STANDBY_STATUSES: Final = (429, 503)
"""What Vault and Patroni answer on the other machines."""


def primary_only_instances(vrrp: VrrpConfig) -> set[str]:
    """Return the instances with ``primary_only``; in a sync group, it holds for all members."""
    checks = {check.name for check in vrrp.checks if check.primary_only}
    scripts = {script.name for script in vrrp.scripts if script.primary_only}

    def has_keyword(tracker: VrrpInstance | SyncGroup) -> bool:
        return any(entry.name in checks for entry in tracker.track_check) or any(
            entry.name in scripts for entry in tracker.track_script
        )

    names = {instance.name for instance in vrrp.instances if has_keyword(instance)}
    for group in vrrp.groups:
        if has_keyword(group) or not names.isdisjoint(group.group):
            names.update(group.group)
    return names


def unmarked_role_tests(vrrp: VrrpConfig, kind: str) -> dict[str, bool]:
    """Return the tracked scripts or checks, by *kind*, that test a role without ``primary_only``.

    Each name comes with whether it has a weight anywhere. With ``reverse``, the addresses are meant
    for a replica, so that does not count.
    """
    blocks = {
        block.name: block
        for block in getattr(vrrp, f"{kind}s")
        if not block.primary_only and _tests_role(block)
    }
    found: dict[str, bool] = {}
    for tracker in (*vrrp.instances, *vrrp.groups):
        for entry in getattr(tracker, f"track_{kind}"):
            if entry.name in blocks:
                weight = weight_of(entry, blocks[entry.name].weight)
                if not weight.reverse:
                    has_weight = bool(weight.weight) or weight.impairs
                    found[entry.name] = has_weight or found.get(entry.name, False)
    return found


def _tests_role(block: VrrpCheck | VrrpScript) -> bool:
    if isinstance(block, VrrpScript):
        line = " ".join(block.script.argv)
        return bool(re.search(f"{_ADDRESS}|{_QUESTION}", line, re.IGNORECASE))
    urls = (url for probe in block.checks if isinstance(probe, Http) for url in probe.urls)
    texts = (text for probe in block.checks for text in _texts(probe))
    return any(map(_is_of_primary, urls)) or any(
        re.search(_QUESTION, text, re.IGNORECASE) for text in texts
    )


def _is_of_primary(url: Url) -> bool:
    return bool(re.match(_PATH, url.path)) and not any(
        low <= status <= high for low, high in url.status_code for status in _STANDBY_STATUSES
    )


def _texts(probe: AnyCheck) -> Iterator[str]:
    """Yield what a ``TCP_CHECK`` sends, and what the answer must contain."""
    if isinstance(probe, TcpCheck) and not probe.regex_no_match:
        yield from (bytes.fromhex(text).decode("latin-1") for text in (probe.send, probe.expect))
        yield probe.regex or ""
