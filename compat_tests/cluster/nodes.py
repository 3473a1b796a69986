"""The cluster of the compatibility tests: a `RealCluster` whose groups are small and start without delay."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tools.harness.cluster import RealCluster

HOST = "127.0.0.1"
SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "8"}


class Cluster(RealCluster):
    def __init__(self, directory: Path, settings: Mapping[str, str] | None = None, **options: Any) -> None:
        super().__init__(directory, {**SETTINGS, **(settings or {})}, **options)
