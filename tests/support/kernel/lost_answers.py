"""Loses answers of the kernel after it has done what was asked."""

from typing import Any

import pytest

from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkLostError
from lvskeeper.kernel.nft.generation import Generation


class LostAnswers:
    """Counts the answers to this process, and loses the answers that the test chooses."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.seen = 0
        self._lost = range(0)
        receive, ask = NetlinkChannel._recv, Generation._query_once

        def receive_or_lose(channel: NetlinkChannel) -> bytes:
            data = receive(channel)
            if self._is_lost():
                channel.close()
                raise NetlinkLostError("lost by the test")
            return data

        def ask_or_lose(generation: Generation, *given: Any) -> dict[int, bytes]:
            answer = ask(generation, *given)
            if self._is_lost():
                raise TimeoutError("lost by the test")
            return answer

        monkeypatch.setattr(NetlinkChannel, "_recv", receive_or_lose)
        monkeypatch.setattr(Generation, "_query_once", ask_or_lose)

    def lose(self, first: int, number: int = 1) -> None:
        """Lose *number* answers from now on, after the next *first* ones."""
        self.seen = 0
        self._lost = range(first, first + number)

    def _is_lost(self) -> bool:
        self.seen += 1
        return self.seen - 1 in self._lost
