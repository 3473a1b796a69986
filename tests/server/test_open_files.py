"""Connections never take all files that a node may open, nor do partitions."""

from __future__ import annotations

import os
import resource

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.runtime.real import RealRuntime
from sprawl.server.process import allow_open_files, leave_files_for_segments


def test_connections_take_half_of_the_open_files_at_most() -> None:
    config = leave_files_for_segments(BrokerConfig.of({"node.id": "7"}), 20_000)
    assert (config.id, config.max_connections) == (7, 10_000)
    assert config.with_dynamic({"num.partitions": "3"}).max_connections == 10_000
    few = BrokerConfig.of({"max.connections": "100"})
    assert leave_files_for_segments(few, 20_000) is few


def test_the_limit_is_raised_as_far_as_macos_allows(monkeypatch: pytest.MonkeyPatch) -> None:
    """It names no hard limit, but refuses more than kern.maxfilesperproc."""
    limits = [256]

    def set_limit(_: int, wanted: tuple[int, int]) -> None:
        if wanted[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(wanted[0])

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    assert allow_open_files() == limits[-1] == 8192


def test_partitions_leave_an_eighth_of_the_open_files(monkeypatch: pytest.MonkeyPatch) -> None:
    runtime = RealRuntime()
    lowest = os.open("/", os.O_RDONLY)
    os.close(lowest)
    try:
        for limit, expected in ((lowest + 1, False), (2 * lowest + 2, True)):
            monkeypatch.setattr(resource, "getrlimit", lambda _, limit=limit: (limit, limit))
            assert runtime.files.has_spare_descriptors() is expected, (lowest, limit)
    finally:
        runtime.close()
