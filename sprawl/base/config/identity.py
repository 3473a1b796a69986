"""A broker's identity (node ID, cluster ID and directory ID), and the files that store it.

The first start or `sprawl format` creates the identity in the data directory, and it never changes. A new disk has a
new directory ID, and therefore counts as a new voter.
"""

from __future__ import annotations

import base64
import json
import logging
import re
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any, Final

from crc32c import crc32c

from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.text_files import decode_text
from sprawl.base.runtime import SmallState
from sprawl.base.runtime.interface import is_damage
from sprawl_protocol.identifiers import new_uuid, text_of

if TYPE_CHECKING:
    from sprawl.base.runtime import Runtime

log = logging.getLogger(__name__)

STATE_FILE: Final = "node.sqlite"
"""File in the data directory, readable with any SQLite tool."""
LOCK_FILE: Final = ".lock"
"""File that a running node locks. The name is Kafka's."""
SECRET_FILE: Final = "cluster.secret"  # noqa: S105 - a file name
CACHE_FILE: Final = "cache-of-object-store"
"""Marks a data directory that may be replaced at startup, because all its data is in the object store."""
_SECRET_BYTES: Final = 32
_MIN_SECRET_BYTES: Final = 16
_NEXT: Final = "next:"
_KEY: Final = "identity"
_ID: Final = re.compile(r"[A-Za-z0-9_-]{22}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Identity:
    cluster_id: str
    node_id: int
    directory_id: str
    """A UUID as Kafka writes them: 22 characters of URL-safe base64."""


def new_secret(runtime: Runtime) -> bytes:
    """A secret for a new cluster, as its file holds it: one line of base64."""
    return base64.b64encode(runtime.token_bytes(_SECRET_BYTES)) + b"\n"


def secrets_in(text: bytes, path: str) -> tuple[bytes, ...]:
    """Returns the secrets of a file, the newest last. Raises `ConfigError`, which does not show them.

    `next:` begins a further secret. A line break does not, because tools wrap long base64."""
    try:
        parts = "".join(decode_text(text).split()).removeprefix(_NEXT).split(_NEXT)
        secrets = [base64.b64decode(part, validate=True) for part in parts]
    except ValueError:  # invalid encoding, non-ASCII text, or invalid base64
        secrets = [b""]
    if min(map(len, secrets)) < _MIN_SECRET_BYTES:
        raise ConfigError(
            "cluster secret",
            path,
            f"must be at least {_MIN_SECRET_BYTES} bytes in base64, such as the {SECRET_FILE} of another broker. A "
            f"second secret may follow after `{_NEXT}`.",
        )
    return tuple(dict.fromkeys(secrets))


def check_cluster_id(text: str) -> str:
    """Returns the text if it is a valid cluster ID. Raises `ConfigError`."""
    if not _ID.fullmatch(text):
        raise ConfigError("cluster id", text, "must be 22 characters of A-Z, a-z, 0-9, _ and -.")
    return text


def identity_in(state: SmallState) -> Identity | None:
    stored = state.get(_KEY)
    return None if stored is None else Identity(**stored)


def establish(state: SmallState, runtime: Runtime, *, node_id: int | None = None, cluster_id: str = "") -> Identity:
    """Returns the identity in `state`, and creates it if necessary.

    `node_id` and `cluster_id` must match it if they are given.

    Raises `ConfigError`.
    """
    identity = identity_in(state)
    if identity is None:
        identity = Identity(
            cluster_id=check_cluster_id(cluster_id) if cluster_id else text_of(new_uuid(runtime.token_bytes)),
            node_id=1 if node_id is None else node_id,
            directory_id=text_of(new_uuid(runtime.token_bytes)),
        )
        state[_KEY] = asdict(identity)
    if node_id is not None and node_id != identity.node_id:
        raise ConfigError(
            "node.id",
            str(node_id),
            f"the data directory belongs to broker {identity.node_id}: use this ID, or another directory.",
        )
    if cluster_id and cluster_id != identity.cluster_id:
        raise ConfigError(
            "cluster id",
            cluster_id,
            f"the data directory belongs to cluster {identity.cluster_id}; use another directory.",
        )
    return identity


COPY_FILE: Final = STATE_FILE + ".copy"
_UNPUBLISHED: Final = "unpublished_repairs"
"""Passes repairs to the next process, because commands that prepare a start cannot publish events."""
_DAMAGED: Final = ".damaged"
_JOURNAL: Final = "-journal"
"""Suffix of SQLite's journal, which must not be applied to a new database with the same name."""
_ROW: Final = frozenset({"value", "generation", "crc32c"})


def has_state(runtime: Runtime, directory: str) -> bool:
    return any(runtime.files.exists(f"{directory}/{name}") for name in (STATE_FILE, COPY_FILE))


def open_kept_twice(runtime: Runtime, directory: str) -> KeptTwice:
    """Opens the state file and its copy, and replaces a damaged one. Raises `OSError` if neither file can be read."""
    files = runtime.files
    names = (STATE_FILE, COPY_FILE)
    opened: dict[str, SmallState] = {}
    damaged: dict[str, OSError] = {}
    for name in [name for name in names if files.exists(f"{directory}/{name}")] or names:
        try:
            opened[name] = runtime.open_state(f"{directory}/{name}")
        except OSError as problem:
            damaged[name] = problem

    def recreate(name: str) -> SmallState:
        path = f"{directory}/{name}"
        for ending in (_JOURNAL, ""):
            if files.exists(path + ending):
                files.rename(path + ending, path + _DAMAGED + ending)
        opened[name] = runtime.open_state(path)
        return opened[name]

    try:
        if damaged and not any(opened.values()):
            raise OSError(f"{next(iter(damaged.values()))}. {_WITHOUT}")
        for damage in damaged.values():
            log.error("%s; the damaged file was renamed, and replaced with its intact copy", damage)
        first, second = (opened[name] if name in opened else recreate(name) for name in names)
        return KeptTwice(first, second, recreate)
    except OSError:
        for state in opened.values():
            state.close()
        raise


_WITHOUT: Final = (
    f"Its copy ({COPY_FILE}) is also missing or damaged, so the broker has lost its identity and its quorum vote. "
    "Remove both files, and run `sprawl format` with the node ID, the cluster ID and the secret. The broker then "
    "rejoins as if it had a new disk"
)


class KeptTwice(SmallState):
    """Stores the small state of a node (`node.sqlite`) in two files, because one may be damaged, lost or outdated.

    Values are JSON, by name. A value is durable in both files once it is set. Each has a generation number and a
    checksum:

        {"value": {"epoch": 7, ...}, "generation": 41, "crc32c": 1234567890}

    For each name, the newest intact value wins. Code uses a value only after both files have it, so either file is
    enough. The next start or failed write repairs the other file. If both are unreadable, the node does not start,
    because a voter that has forgotten its vote must not vote again.
    """

    __slots__ = ("_copies", "_record_repair", "_recreate", "_rows", "_unpublished")

    def __init__(
        self, first: SmallState, second: SmallState, recreate: Callable[[str], SmallState] | None = None
    ) -> None:
        """Reconciles both copies, using the newest intact value of each entry. Raises `OSError`.

        `recreate` replaces the file of a given name with an empty one.
        """
        self._copies = {COPY_FILE: second, STATE_FILE: first}
        """The two copies in the order of writing."""
        self._recreate = recreate
        self._rows: dict[str, dict[str, Any]] = {}
        self._unpublished: dict[str, str] = {}
        self._record_repair: Callable[[str, str], None] = self._unpublished.__setitem__
        self._choose_rows(first, second)

        for file, copy in self._copies.items():
            if self._rows and (not copy or any(_read(name, copy) is None for name in self._rows if name in copy)):
                self._record_repair(file, "damaged or missing; restored from the other copy")
        for name, row in self._rows.items():
            self._put(name, row)
        self._unpublished.update(self.pop(_UNPUBLISHED, {}))

    def report_repairs_to(self, record: Callable[[str, str], None]) -> None:
        """Passes the file name and reason of each earlier and later repair to `record`, in the writer's thread."""
        self._record_repair = record
        while self._unpublished:
            record(*self._unpublished.popitem())

    def _choose_rows(self, first: SmallState, second: SmallState) -> None:
        used = [copy for copy in (first, second) if len(copy)]
        for name in sorted({*first, *second}):
            values = [_read(name, copy) for copy in used if name in copy]
            rows = [row for row in values if row is not None]
            if not rows and len(values) < len(used):
                log.error("%s or its copy has an unexpected entry %r", STATE_FILE, name)
                continue
            if not rows:
                raise OSError(f"the entry {name!r} in {STATE_FILE} is damaged. {_WITHOUT}")
            newest = max(rows, key=lambda row: int(row["generation"]))
            behind = max(int(newest["generation"]) - int(row["generation"]) for row in rows)
            if len(rows) < len(values):
                log.error(
                    "%s or its copy has a damaged entry %r: using the intact file. Check the disk", STATE_FILE, name
                )
            elif behind > 1:
                log.warning(
                    "%s or its copy is %d changes behind for the entry %r, as if restored from an old backup: using "
                    "the newest "
                    "value",
                    STATE_FILE,
                    behind,
                    name,
                )
            elif behind:
                log.info("the broker was killed while it stored %r: using the new value", name)
            self._rows[name] = newest

    def __getitem__(self, name: str) -> Any:
        return json.loads(json.dumps(self._rows[name]["value"]))

    def __setitem__(self, name: str, value: Any) -> None:
        before = self._rows.get(name)
        generation = 1 if before is None else int(before["generation"]) + 1
        self._put(name, _row(name, value, generation))

    def __delitem__(self, name: str) -> None:
        """Deletes a value. A crash in between leaves it in place."""
        del self._rows[name]
        for copy in self._copies.values():
            copy.pop(name, None)

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._rows))

    def __len__(self) -> int:
        return len(self._rows)

    def close(self) -> None:
        try:
            if self._unpublished:
                self[_UNPUBLISHED] = dict(self._unpublished)
                self._unpublished.clear()
        except OSError as error:
            log.warning("%s: a repair will be missing from the event log: %s", STATE_FILE, error)
        for copy in self._copies.values():
            copy.close()

    def _put(self, name: str, row: dict[str, Any]) -> None:
        for file, copy in self._copies.items():
            try:
                if _read(name, copy) != row or copy[name] != row:
                    copy[name] = row
            except OSError as error:
                if self._recreate is None or not is_damage(error):
                    raise
                log.error("%s; writing a new file. Check the disk", error)
                copy.close()
                self._copies[file] = self._recreate(file)
                self._copies[file].update({**self._rows, name: row})
                self._record_repair(file, f"rewritten from memory: {error}")
        self._rows[name] = row


def _row(name: str, value: Any, generation: int) -> dict[str, Any]:
    return {"value": value, "generation": generation, "crc32c": _checksum(name, value, generation)}


def _checksum(name: str, value: Any, generation: int) -> int:
    return crc32c(json.dumps([name, value, generation], sort_keys=True, separators=(",", ":")).encode())


def _read(name: str, copy: SmallState) -> dict[str, Any] | None:
    """Returns a row, or None if it is missing or damaged. Rows of old versions have no checksum, and rank lowest."""
    try:
        value = copy[name]
    except KeyError, ValueError:
        return None
    if not isinstance(value, dict) or value.keys() != _ROW:
        return _row(name, value, 0)
    return value if value == _row(name, value["value"], value["generation"]) else None
