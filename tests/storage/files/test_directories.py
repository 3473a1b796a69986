"""Claiming a partition directory is durable, and claiming it again needs no writes."""

from __future__ import annotations

from typing import Any
from uuid import UUID

import pytest

from sprawl.storage.files.directories import claim, read_metadata, set_aside
from sprawl.storage.files.kept_logs import KEPT
from tools.simulated_runtime import Simulation

PATH = "/data/topic-0"
TOPIC, OTHER = UUID(int=7), UUID(int=8)


class Noting:
    """A file system that notes what is asked of it."""

    def __init__(self, files: Any) -> None:
        self.files = files
        self.asked: list[str] = []

    def __getattr__(self, name: str) -> Any:
        self.asked.append(name)
        return getattr(self.files, name)


@pytest.mark.parametrize("seed", range(5))
def test_a_claimed_directory_survives_a_power_failure(seed: int) -> None:
    with Simulation(seed) as world:
        node = world.node("a")
        node.runtime.files.make_dirs("/data")
        node.runtime.files.sync_dir("/")
        claim(node.runtime.files, PATH, TOPIC)
        node.crash()
        node.boot()
        assert read_metadata(node.runtime.files, PATH) == TOPIC


def test_claiming_a_directory_again_performs_no_writes() -> None:
    with Simulation(1) as world:
        files = Noting(world.node("a").runtime.files)
        files.make_dirs("/data")
        claim(files, PATH, TOPIC)
        files.asked.clear()
        claim(files, PATH, TOPIC)
        assert files.asked == ["read_bytes"]


def test_directory_of_deleted_topic_with_same_name_is_moved_away() -> None:
    with Simulation(1) as world:
        files = world.node("a").runtime.files
        files.make_dirs("/data")
        claim(files, PATH, TOPIC)
        claim(files, PATH, OTHER)
        assert read_metadata(files, PATH) == OTHER
        assert len(files.list("/data")) == 2


def test_renamed_directories_stay_unique_for_the_longest_topic_name():
    """Threads rename them at the same time, so neither sees the other's new name."""
    names = set()
    for partition in (0, 99_999):
        with Simulation(1) as world:
            files = world.node("a").runtime.files
            files.make_dirs(path := f"/data/{'x' * 249}-{partition}")
            names.add(set_aside(files, path, TOPIC, KEPT).removeprefix("/data/"))
    assert len(names) == 2
    assert max(map(len, names)) <= 250
