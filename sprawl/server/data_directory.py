"""Prepares a data directory before startup: the broker's identity and the cluster secret.

It raises `ConfigError` if anything is missing or inconsistent. Only `accept_losses` modifies files. A broker with seeds
joins an existing cluster, so nothing is created for it (`joining.py`). A broker that may have lost its disk creates no
cluster either (`check_may_create_cluster`).
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import (
    COPY_FILE,
    LOCK_FILE,
    SECRET_FILE,
    STATE_FILE,
    Identity,
    establish,
    has_state,
    identity_in,
    new_secret,
    open_kept_twice,
    secrets_in,
)
from sprawl.base.config.listeners import is_loopback
from sprawl.base.config.members import directory_of, with_first_id
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real import RealRuntime, run
from sprawl.cluster.controller.node_ids import first_of_block
from sprawl.cluster.metadata.features import INITIAL_KEY

if TYPE_CHECKING:
    from sprawl.storage.salvage import LogLoss

_NODE_DIRECTORY: Final = r"node-([0-9]+)"
MOVING: Final = ".moving"
"""Suffix of a broker's directory while `first_member.py` fills it."""


def prepare(
    config: BrokerConfig,
    cluster_id: str = "",
    secret: bytes | None = None,
    levels: Mapping[str, int] | None = None,
) -> Identity:
    """Writes the identity and the cluster's secret to the data directory. `secret` is the text of a secret file. If the
    node founds a cluster, its features begin with `levels`.

    Raises `ConfigError`, `OSError`.
    """
    runtime = RealRuntime()
    check_single(config)
    with locked(config, runtime):
        missing = _missing_secret(config, runtime, secret)
        with closing(open_kept_twice(runtime, config.data_dir)) as state:
            if levels and identity_in(state) is None:
                state[INITIAL_KEY] = levels
            if levels not in (None, state.get(INITIAL_KEY)):
                raise ConfigError(
                    "data directory",
                    config.data_dir,
                    "is already formatted with different feature levels; use another directory.",
                )
            found = establish(state, runtime, node_id=config.id if config.id_given else None, cluster_id=cluster_id)
        if missing:
            runtime.files.write_atomic(config.secret_file, missing)
        return found


def prepare_all(
    base: BrokerConfig,
    members: Sequence[BrokerConfig],
    cluster_id: str = "",
    secret: bytes | None = None,
    levels: Mapping[str, int] | None = None,
) -> list[Identity]:
    """Prepares the directories of all nodes on this machine, as members of one cluster.

    `base` holds the settings from which `members` were derived. Raises `ConfigError`, `OSError`.
    """
    runtime = RealRuntime()
    if must_move(base):
        raise ConfigError(
            "log.dirs",
            base.data_dir,
            "holds the data of a single broker, but multiple brokers use subdirectories such as "
            f"{directory_of(base.data_dir, members[0].id)}. Use another directory, or run `sprawl start --nodes N` "
            "to move the data there.",
        )
    known = [found for found in (_identity_at(one, runtime) for one in members) if found is not None]
    if not known and not cluster_id and base.seeds:
        raise _not_in_cluster(base)
    if secret is None:
        present = [one.secret_file for one in members if runtime.files.exists(one.secret_file)]
        if present:
            secret = _read(runtime, present[0])
        elif base.seeds:
            raise _not_in_cluster(base)
        elif base.sprawl_cluster_secret_file:
            raise _no_secret(base)
        else:
            secret = new_secret(runtime)
    identities: list[Identity] = []
    for one in members:
        cluster_id = cluster_id or next((each.cluster_id for each in (*known, *identities)), "")
        identities.append(prepare(one, cluster_id, secret, levels))
    return identities


def has_single_node(config: BrokerConfig) -> bool:
    """Returns True if the data directory is that of one node, and not the parent of the directories of several."""
    runtime = RealRuntime()
    return has_state(runtime, config.data_dir) and moving_node(config.data_dir, runtime) is None


def must_move(config: BrokerConfig) -> bool:
    """Returns True if a single broker's files must be moved to make room for several brokers."""
    runtime = RealRuntime()
    return has_state(runtime, config.data_dir) or moving_node(config.data_dir, runtime) is not None


def moving_node(parent: str, runtime: Runtime) -> int | None:
    """Returns the id of the node whose move into a directory of its own was interrupted."""
    return min(_ids_below(parent, runtime, MOVING), default=None)


def check_single(config: BrokerConfig) -> None:
    """Prevents a single broker from starting in a multi-broker directory. Raises `ConfigError`, `OSError`."""
    runtime, top = RealRuntime(), config.data_dir
    _check_not_moving(top, runtime)
    if not has_state(runtime, top) and (below := directories_below(top, runtime)):
        raise ConfigError("log.dirs", top, f"holds the data of several brokers. Add --nodes {len(below)}.")


def _check_not_moving(top: str, runtime: Runtime) -> None:
    if (node_id := moving_node(top, runtime)) is not None:
        reason = (
            f"moving the broker's data to {directory_of(top, node_id)} was interrupted. `sprawl start --nodes N` "
            "completes it."
        )
        raise ConfigError("log.dirs", top, reason)


def with_ids_of_directories(config: BrokerConfig) -> BrokerConfig:
    """Gives several nodes the block of ids that their directories have, unless `node.id` is set. Raises `OSError`."""
    ids = _ids_below(config.data_dir, RealRuntime())
    return with_first_id(config, first_of_block(min(ids))) if ids else config


def must_join(config: BrokerConfig) -> bool:
    """Returns True if there are seeds and a secret, but no node's directory yet. Raises `OSError`."""
    runtime = RealRuntime()
    if not config.seeds or not runtime.files.exists(config.secret_file):
        return False
    return not has_state(runtime, config.data_dir) and not directories_below(config.data_dir, runtime)


def check_may_create_cluster(config: BrokerConfig, nodes: int | str | None = None) -> None:
    """Keeps a broker that is set up for several hosts from creating a second cluster on an empty disk.

    Only `sprawl format` distinguishes its first start from a lost disk. `nodes` is the value of `--nodes`. Raises
    `ConfigError`, `OSError`.
    """
    runtime, top = RealRuntime(), config.data_dir
    accepts_other_hosts = not is_loopback(config.endpoints[0].host) and not config.sprawl_insecure
    if config.seeds or config.sprawl_diskless_node or not (config.sprawl_cluster_secret_file or accepts_other_hosts):
        return
    if has_state(runtime, top) or directories_below(top, runtime):
        return
    if config.sprawl_cluster_secret_file:
        read_secret(config.secret_file)  # report a wrong path first, because each of the fixes needs the file

    options = {
        "--data-dir": top,
        "--nodes": nodes,
        "--node-id": config.id if config.id_given else None,
        "--set": f"sprawl.node.id.step={config.sprawl_node_id_step}" if config.sprawl_node_id_step > 1 else None,
        "--secret-file": config.sprawl_cluster_secret_file or None,
    }
    words = (word for option, value in options.items() if value is not None for word in (option, str(value)))
    raise ConfigError(
        "log.dirs",
        top,
        "contains no broker data, so starting could create a second cluster. If a volume is missing, mount it. If the "
        "disk was replaced, rejoin with the cluster's --secret-file and --seeds OTHER_HOST:PORT --node-id FORMER_ID. "
        f"To create a new cluster, first run: sprawl format {shlex.join(words)}",
    )


def _ids_below(parent: str, runtime: Runtime, suffix: str = "") -> list[int]:
    names = runtime.files.list(parent) if runtime.files.exists(parent) else []
    return [int(match[1]) for name in names if (match := re.fullmatch(_NODE_DIRECTORY + re.escape(suffix), name))]


def check_startable(config: BrokerConfig) -> None:
    """Checks that a node can start from its directory. Creates the secret of a new cluster.

    Raises `ConfigError`, `OSError`.
    """
    runtime = RealRuntime()
    check_may_create_cluster(config)
    if config.seeds and _identity_at(config, runtime) is None:
        raise _not_in_cluster(config)
    if runtime.files.exists(config.secret_file):
        _check_secret(config)
        return
    with locked(config, runtime):
        if missing := _missing_secret(config, runtime, None):
            runtime.files.write_atomic(config.secret_file, missing)


def _check_secret(config: BrokerConfig) -> None:
    try:
        read_secret(config.secret_file)
    except ConfigError as error:
        advice = "If it is damaged, replace it with a copy from another broker."
        if not config.seeds and not config.sprawl_cluster_secret_file:
            advice += " If this is the only broker, delete it, and set the passwords of any links again."
        raise ConfigError(error.key, error.value, f"{error.problem} {advice}") from None


def accept_losses(config: BrokerConfig, *, dry_run: bool) -> list[LogLoss]:
    """Repairs the damaged logs of a stopped node that have no complete replica. Raises `ConfigError`, `OSError`."""
    from sprawl.storage.salvage import salvage_logs

    runtime = RealRuntime()
    _check_not_moving(config.data_dir, runtime)
    if not has_state(runtime, config.data_dir):
        raise ConfigError(
            "log.dirs",
            config.data_dir,
            "contains no broker data. If you use --nodes, specify the subdirectory of one broker.",
        )
    _check_owner(config.data_dir)
    with locked(config, runtime), closing(runtime):
        return run(salvage_logs(runtime, config.data_dir, dry_run=dry_run))


def directories_of_machine(config: BrokerConfig) -> list[str]:
    """Returns the directories of all nodes of this machine. Raises `ConfigError`, `OSError`."""
    runtime, top = RealRuntime(), config.data_dir
    _check_not_moving(top, runtime)
    if has_state(runtime, top):
        directories, path = [top], Path(top).resolve()
        if re.fullmatch(_NODE_DIRECTORY, path.name) and len(directories_below(str(path.parent), runtime)) > 1:
            reason = (
                f"belongs to one of several brokers. Specify {path.parent} instead, and move the subdirectories of "
                "lost brokers out of that directory."
            )
            raise ConfigError("log.dirs", top, reason)
    elif not (directories := directories_below(top, runtime)):
        raise ConfigError("log.dirs", top, "contains no broker data. Specify the --data-dir of `sprawl start`.")
    for directory in directories:
        _check_owner(directory)
    return directories


def node_directories(top: str) -> list[str]:
    """Returns the directories with a node's data, whoever owns them. Raises `ConfigError`, `OSError`."""
    runtime = RealRuntime()
    directories = [top] * has_state(runtime, top) + directories_below(top, runtime)
    if not directories:
        raise ConfigError("log.dirs", top, "contains no broker data. Specify the --data-dir of `sprawl start`.")
    return directories


def directories_below(parent: str, runtime: Runtime) -> list[str]:
    directories = (directory_of(parent, node_id) for node_id in sorted(_ids_below(parent, runtime)))
    return [directory for directory in directories if has_state(runtime, directory)]


def _check_owner(directory: str) -> None:
    """Checks the owner of the broker's own files, not of the directory, because a Kubernetes volume belongs to root."""
    state = next(file for name in (STATE_FILE, COPY_FILE) if (file := Path(directory, name)).exists())
    if (owner := state.stat().st_uid) != os.geteuid():
        reason = f"belongs to user {owner}. Run the command as this user, so that the broker can open the new files."
        raise ConfigError("log.dirs", directory, reason)


def read_secret(path: str) -> bytes:
    """Returns the text of a secret file. Raises `ConfigError`."""
    text = _read(RealRuntime(), path)
    secrets_in(text, path)
    return text


@contextmanager
def private_files() -> Iterator[None]:
    """Makes new files accessible to their owner only."""
    before = os.umask(0o077)
    try:
        yield
    finally:
        os.umask(before)


@contextmanager
def locked(config: BrokerConfig, runtime: Runtime) -> Iterator[None]:
    """Creates and locks the directory. Files made in it are accessible to their owner only."""
    with private_files():
        runtime.files.make_dirs(config.data_dir)
        try:
            release = runtime.files.lock(f"{config.data_dir}/{LOCK_FILE}")
        except BlockingIOError:
            raise ConfigError("log.dirs", config.data_dir, "a running broker is using this directory.") from None
        try:
            yield
        finally:
            release()


def _missing_secret(config: BrokerConfig, runtime: Runtime, secret: bytes | None) -> bytes | None:
    """Returns the secret to write; None if the file exists and matches. Raises `ConfigError`."""
    path = config.secret_file
    if runtime.files.exists(path):
        present = secrets_in(_read(runtime, path), path)
        given = present if secret is None else secrets_in(secret, path)
        if given == present:
            return None
        if config.sprawl_cluster_secret_file or not set(given) & set(present):
            raise ConfigError(
                "cluster secret",
                path,
                "differs from the given secret, and was not changed. To rotate the secret, first specify both as "
                "`OLD next: NEW`. If the other brokers already use the given secret, delete this file.",
            )
        return secret  # a step of a rotation, in a container that is formatted at each start
    if config.sprawl_cluster_secret_file:
        raise _no_secret(config)
    if secret is None and config.seeds:
        raise _not_in_cluster(config)
    return secret or new_secret(runtime)


def _identity_at(config: BrokerConfig, runtime: Runtime) -> Identity | None:
    if not has_state(runtime, config.data_dir):
        return None
    with locked(config, runtime), closing(open_kept_twice(runtime, config.data_dir)) as state:
        return identity_in(state)


def _read(runtime: Runtime, path: str) -> bytes:
    try:
        return runtime.files.read_bytes(path)
    except OSError as problem:
        raise ConfigError("cluster secret", path, f"cannot be read: {problem.strerror}.") from None


def _no_secret(config: BrokerConfig) -> ConfigError:
    source = config.sources.get("sprawl.cluster.secret.file", "")
    return ConfigError("sprawl.cluster.secret.file", config.secret_file, "there is no such file.", source)


def _not_in_cluster(config: BrokerConfig) -> ConfigError:
    return ConfigError(
        "sprawl.seeds",
        ",".join(config.sprawl_seeds),
        f"this directory lacks the ID and secret of the cluster that the broker should join. Copy {SECRET_FILE} from "
        f"the data directory of a broker in that cluster, and add --secret-file {SECRET_FILE}. To prepare a broker "
        f"while that cluster is down, run: sprawl format --data-dir {config.data_dir} --node-id N --cluster-id ID "
        f"--secret-file {SECRET_FILE}",
        config.sources.get("sprawl.seeds", ""),
    )
