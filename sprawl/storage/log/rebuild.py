"""Replaces the segments of a closed, damaged log with those that `storage/salvage.py` has prepared.

After a crash at any point, the log is either the old one, or the next start completes the new one:

1. Store the `RebuildPlan`, and record the new bounds with `is_rebuilding`. This is the commit point. A plan alone has
   no effect, because it may be left over from an earlier copy of the data directory.
2. Drop the log's index, and set aside or remove the segments that the new log does not use.
3. Move the new segments into place.
4. Remove the damage markers and all other copies, and record that the rebuild is complete.

The functions raise `OSError`.
"""

from __future__ import annotations

import posixpath
from typing import Final

import msgspec
from msgspec.structs import replace

from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.checksums import checksummed, read_if_readable, verified
from sprawl.storage.files.damage_markers import forget_damage
from sprawl.storage.files.directories import DAMAGED_COPY
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.log_bounds import BoundsFile, LogBounds
from sprawl.storage.files.log_start_file import rewrite_start
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.files.stray_copies import StrayCopies

REBUILT: Final = f"{DAMAGED_COPY}/rebuilt"
"""Directory of the plan, and of the segments that were written for it."""
_PLAN: Final = f"{REBUILT}/plan.json"


class RebuildPlan(msgspec.Struct, frozen=True):
    """Paths are relative to the log's directory."""

    segments: dict[int, str]
    """The file that becomes each segment, by base offset."""
    set_aside: list[str]
    """Files with records that the new log lacks, in the order of their offsets within each copy."""
    is_cleared: bool = False
    """True once the directory has no segment that the new log does not use."""


async def commit_rebuild(
    files: FileSystem, disk: DiskWork, bounds_file: BoundsFile, directory: str, plan: RebuildPlan, bounds: LogBounds
) -> LogBounds:
    await disk.run(_store_plan, files, directory, plan)
    bounds = replace(bounds, is_rebuilding=True)
    bounds_file.put(bounds)
    await bounds_file.store()
    return bounds


async def finish_rebuild(
    files: FileSystem, disk: DiskWork, bounds_file: BoundsFile, directory: str, bounds: LogBounds, strays: StrayCopies
) -> LogBounds:
    """Takes steps 2 to 4, and returns the recorded bounds. The caller has durably dropped the log's index."""
    if body := verified(await disk.run(read_if_readable, files, f"{directory}/{_PLAN}")):
        plan = msgspec.json.decode(body, type=RebuildPlan)
        if not plan.is_cleared:
            for name in plan.set_aside:
                if files.exists(f"{directory}/{name}"):
                    await strays.move(f"{directory}/{name}")
            await disk.run(_remove_unused, files, directory, plan)
        await disk.run(_install, files, directory, plan, bounds)

    bounds = replace(bounds, is_rebuilding=False)
    bounds_file.put(bounds)
    await bounds_file.store()
    return bounds


def _store_plan(files: FileSystem, directory: str, plan: RebuildPlan) -> None:
    files.write_atomic(f"{directory}/{_PLAN}", checksummed(msgspec.json.encode(plan)))


def _remove_unused(files: FileSystem, directory: str, plan: RebuildPlan) -> None:
    for base in base_offsets_in(files, directory):
        if plan.segments.get(base) != file_name(base):
            files.remove(f"{directory}/{file_name(base)}")
    files.sync_dir(directory)
    _store_plan(files, directory, replace(plan, is_cleared=True))


def _install(files: FileSystem, directory: str, plan: RebuildPlan, bounds: LogBounds) -> None:
    sources = set()
    for base, name in plan.segments.items():
        if name != file_name(base) and files.exists(f"{directory}/{name}"):
            files.rename(f"{directory}/{name}", f"{directory}/{file_name(base)}")
            sources.add(posixpath.dirname(f"{directory}/{name}"))
    for changed in (directory, *sorted(sources)):
        files.sync_dir(changed)

    rewrite_start(files, directory, bounds.start, bounds.first_segment)
    forget_damage(files, directory)
    files.sync_dir(directory)
    files.remove_tree(f"{directory}/{DAMAGED_COPY}")
    files.sync_dir(directory)
