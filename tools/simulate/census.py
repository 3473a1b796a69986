"""Detects leaks by counting what a simulated cluster keeps in memory, on its disks and in its buckets.

Numbers and IDs are removed from the name of each count. Counts are summed over all nodes, because leaders change.
"""

from __future__ import annotations

import asyncio
import gc
import re
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from itertools import accumulate
from types import CodeType, CoroutineType, FrameType, FunctionType, ModuleType
from typing import Any, Final

from sprawl.base.runtime.interface import is_directory
from sprawl.cluster.metadata.image import TIER_TOPIC
from tools.simulate.cluster import DIRECTORY, SimulatedMember
from tools.simulate.objects import Bucket
from tools.simulated_runtime.files import SimulatedFile

Census = Counter[str]

_CONTAINERS: Final = (dict, list, set, frozenset, tuple, deque)
_SHARED_TYPES: Final = (type, ModuleType, CodeType, FrameType, asyncio.AbstractEventLoop)
_SIMULATOR_MODULES: Final = ("tools.", "__main__", "logging")
_ID_PATTERN: Final = re.compile(r"[\w-]{22}(?=-delete|-stray)|[0-9a-f]{8}-[0-9a-f-]{27}|[0-9a-f]{8,}|[0-9]+")
_MIN_GROWTH: Final = 5
_MIN_BYTES: Final = 1000
_MIN_NEW_MAXIMUMS: Final = 4
"""A leak needs this many new maximums, because some counts jump once when a node first becomes controller or
coordinator.
"""
_MIN_RELATIVE_GROWTH: Final = 0.2
"""The minimum relative growth. A count that rises steadily from zero grows by 50% from the middle to the
last quarter.
"""


def count_node(member: SimulatedMember) -> Census:
    tasks = asyncio.all_tasks(member.machine.loop)
    census = _count_memory([member.node, *tasks])
    census["tasks"] = len(tasks)
    census["connections"] = len(member.machine.process.endpoints)
    for partition in member.node.services.records.partitions:
        if partition.topic == TIER_TOPIC:  # its segments are large, and so keep trimmed records for long
            census[f"records: {partition.topic}"] += partition.log.log_end_offset - partition.log.log_start_offset
    topics = {topic.id.bytes: topic.name for topic in member.node.services.image().topics.values()}
    for path in _paths(member, DIRECTORY):
        place = _ID_PATTERN.sub("N", path.removeprefix(f"{DIRECTORY}/").partition("/")[0])
        inode = member.machine.disk.names.get(path)
        census[f"disk files: {place}"] += 1
        census[f"disk bytes: {place}"] += len(inode.data)
        census[f"disk keys: {place}"] += len(inode.state or ())
        census.update(
            f"disk keys: {place} of {topics.get(key[:16], 'no topic')}" for key in getattr(inode.store, "keys", ())
        )
    return census


def _paths(member: SimulatedMember, directory: str) -> Iterator[str]:
    files = member.machine.runtime.files
    for name in files.list(directory):
        path = f"{directory}/{name}"
        yield from _paths(member, path) if is_directory(files, path) else [path]


def count_bucket(bucket: Bucket) -> Census:
    census = Census({f"{bucket.name} uploads": len(bucket.uploads)})
    for key, (data, _) in bucket.objects.items():
        folders = key.split("/")
        place = _ID_PATTERN.sub("N", "/".join([folders[0], folders[-1]] if folders[0] == "backup" else folders[:-1]))
        census[f"{bucket.name} objects: {place}"] += 1
        # Replaced pages that await deletion are bounded in number, but their sizes swing by several kilobytes.
        if folders[0] != "pages":
            census[f"{bucket.name} bytes: {place}"] += len(data)
    return census


def _count_memory(roots: Sequence[object]) -> Census:
    """Counts the items of all containers reachable from the roots, grouped by the attribute that holds them."""
    census = Census()
    seen = set(map(id, roots))
    waiting = deque((root, "node") for root in roots)
    while waiting:
        thing, owner = waiting.popleft()
        if isinstance(thing, _CONTAINERS):
            census[f"memory: {owner}"] += len(thing)
        for part, name in _referents(thing, owner):
            if isinstance(part, SimulatedFile):
                census["open files"] += id(part) not in seen and not part._closed
            elif id(part) not in seen and _belongs_to_node(part):
                waiting.append((part, name))
            seen.add(id(part))
    return census


def _referents(thing: Any, owner: str) -> list[tuple[object, str]]:
    kind = type(thing)
    if kind is FunctionType:
        return [(cell, owner) for cell in thing.__closure__ or ()]
    if kind is CoroutineType:
        owner = f"{thing.__qualname__}()"
    if kind.__module__.startswith("sprawl") and not isinstance(thing, _CONTAINERS):
        slots = [name for base in kind.__mro__ for name in getattr(base, "__slots__", ())]
        attributes = {name: getattr(thing, name, None) for name in slots} | getattr(thing, "__dict__", {})
        return [(part, f"{kind.__name__}.{name}") for name, part in attributes.items()]
    return [(part, owner) for part in gc.get_referents(thing)]


def _belongs_to_node(thing: object) -> bool:
    """Returns False for code objects, and for the simulator's objects, from which all other nodes are reachable."""
    return not isinstance(thing, _SHARED_TYPES) and not type(thing).__module__.startswith(_SIMULATOR_MODULES)


def growing(censuses: Sequence[Census]) -> dict[str, list[int]]:
    """Returns the counts that keep rising and stay above their first-half maximum throughout the last quarter."""
    half, last_quarter = len(censuses) // 2, len(censuses) * 3 // 4
    growth = {}
    for name in sorted(censuses[-1]):
        values = [census[name] for census in censuses]
        before, after = max(values[:half]), min(values[last_quarter:])
        minimum = _MIN_BYTES if " bytes: " in name else _MIN_GROWTH
        highs = len(set(accumulate(values[half:], max, initial=before))) - 1
        if after - before >= max(minimum, before * _MIN_RELATIVE_GROWTH) and highs >= _MIN_NEW_MAXIMUMS:
            growth[name] = values
    return growth
