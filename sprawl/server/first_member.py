"""Converts a single broker to the first of `--nodes N`, by moving its files into the subdirectory `node-ID`.

Files are moved to `node-ID.moving` one at a time, and a final rename completes the move. No broker starts while that
directory exists, and the next `--nodes` resumes the move, so a broker never sees only some of its files.
"""

from __future__ import annotations

import logging
import posixpath
import re
from collections.abc import Collection
from contextlib import closing
from pathlib import Path
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import LOCK_FILE, SECRET_FILE
from sprawl.base.config.members import directory_of, members_of, with_first_id
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real import RealRuntime, run
from sprawl.cluster.controller.node_ids import first_of_block
from sprawl.server.data_directory import MOVING, directories_below, locked, moving_node
from sprawl.server.recovery.stopped_nodes import RecoveryRefusedError, stopped_nodes
from sprawl.storage.files.directories import METADATA_FILE
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_SHARED: Final = {"tier": "sprawl.tier.url", "tables": "sprawl.table.url"}
"""Directories that a single node uses in place of a bucket, with the settings that let several nodes share them."""


def become_first_member(config: BrokerConfig, nodes: int) -> None:
    """Begins or continues the move. Raises `ConfigError`, `OSError`."""
    top = config.data_dir
    with closing(RealRuntime()) as runtime:
        staying = _foreign_names(config)
        node_id = moving_node(top, runtime)
        if node_id is None:
            node_id = run(_checked_id(config, nodes, runtime))
            _check_movable(top, staying)
        with locked(config, runtime):
            move_below(runtime, top, node_id, staying)
    log.info("broker %d: data moved to %s; use --nodes for all future starts", node_id, directory_of(top, node_id))


def move_below(runtime: Runtime, top: str, node_id: int, staying: Collection[str]) -> None:
    """Moves all but the `staying` names. Copies the secret, because other commands may name it. Raises `OSError`."""
    files, target = runtime.files, directory_of(top, node_id)
    moving = target + MOVING
    files.make_dirs(moving)
    files.sync_dir(top)
    for name in files.list(top):
        if name == SECRET_FILE:
            files.write_atomic(f"{moving}/{name}", files.read_bytes(f"{top}/{name}"))
        elif name not in (LOCK_FILE, Path(moving).name, *staying):
            files.rename(f"{top}/{name}", f"{moving}/{name}")
    files.sync_dir(moving)
    files.sync_dir(top)
    files.rename(moving, target)
    files.sync_dir(top)


async def _checked_id(config: BrokerConfig, nodes: int, runtime: Runtime) -> int:
    """Returns the id of the single node, if the cluster has none of the ids that follow it."""
    top = config.data_dir
    if others := directories_below(top, runtime):
        raise _refusal(top, f"{others[0]} has the data of another broker. Move that directory away")
    try:
        async with stopped_nodes(runtime, [top]) as stopped:
            if not stopped:
                raise _refusal(top, "the broker has no ID yet. Start it once without --nodes")
            node_id, metadata = stopped[0].identity.node_id, stopped[0].metadata
    except (RecoveryRefusedError, ApiError) as problem:
        raise _refusal(top, str(problem)) from problem
    first, *added = members_of(with_first_id(config, first_of_block(node_id)), nodes, "")
    if first.id != node_id:
        raise _refusal(top, f"its ID is {node_id}. Add --node-id {node_id} to this start and all later ones")
    if metadata is None:
        raise _refusal(top, "the broker has not joined a cluster yet. Start it once without --nodes")
    if taken := [member.id for member in added if member.id in metadata.image.brokers]:
        raise _refusal(
            top, f"the cluster already has a broker {taken[0]}. Join with an empty directory, and drain this broker"
        )
    return node_id


def _foreign_names(config: BrokerConfig) -> set[str]:
    """Returns the names that must keep their paths: the file of settings, and files or directories that it names."""
    top = Path(config.data_dir).resolve()
    texts = [*config.given.values(), *config.sources.values()]
    words = {word for text in texts for separators in ("[,:]", r"[,:\s]") for word in re.split(separators, text)}
    paths = {path for word in words for path in (posixpath.abspath(word), posixpath.realpath(word))}
    names = {Path(path).relative_to(top).parts[0] for path in paths if top in Path(path).parents}
    named = (entry for entry in top.iterdir() if entry.name in names)
    return {"lost+found", *(entry.name for entry in named if not (entry / METADATA_FILE).exists())}


def _check_movable(top: str, staying: Collection[str]) -> None:
    for entry in Path(top).iterdir():
        if entry.name in (SECRET_FILE, *staying):
            continue
        if setting := _SHARED.get(entry.name):
            raise _refusal(
                top, f"{entry} cannot move, because all brokers share it. Set {setting}=file://{entry.absolute()}"
            )
        if entry.is_mount() or (entry.is_symlink() and not entry.readlink().is_absolute()):
            raise _refusal(top, f"{entry} is a mount or a relative link. Replace it with an absolute link")


def _refusal(top: str, reason: str) -> ConfigError:
    return ConfigError(
        "log.dirs", top, f"holds the data of a single broker, which cannot be converted for --nodes: {reason}."
    )
