"""Long stories that run side by side: they mostly wait, and need little of a processor."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

type Story = Callable[[Path], None]
"""It gets an empty folder and raises where something is not as it should be."""


def side_by_side(stories: Sequence[Story]) -> tuple[Any, Callable[..., None]]:
    """Return a fixture that runs *stories* at the same time, and the test that awaits each.

    A module takes both: ``ends, test_story = side_by_side(STORIES)``.
    """

    @pytest.fixture(scope="module", name="ends")
    def ends(
        request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
    ) -> Iterator[dict[str, Future[None]]]:
        selected = "".join(item.name for item in request.session.items)
        chosen = [story for story in stories if f"[{story.__name__}]" in selected]
        with ThreadPoolExecutor(len(chosen)) as pool:
            yield {
                story.__name__: pool.submit(story, tmp_path_factory.mktemp(story.__name__))
                for story in chosen
            }

    @pytest.mark.parametrize("name", [story.__name__ for story in stories])
    def test_story(name: str, ends: dict[str, Future[None]]) -> None:
        ends[name].result()  # raises what the story raised
        assert ends[name].done()

    return ends, test_story
