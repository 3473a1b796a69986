"""The marker `cluster.json`, which identifies a bucket and the cluster that owns it.

Brokers check and write it in `tiers/bucket/fence.py`. A restore replaces it to take the bucket over.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Final, Self

from sprawl.tiers.objects.contract import Content
from sprawl.tiers.objects.errors import MALFORMED_JSON, Corrupt, ForeignBucket, NotFound, Unsupported
from sprawl.tiers.objects.store import ObjectStore

MARKER: Final = "cluster.json"
_FORMAT: Final = 1
_MAX_FORMER: Final = 32


@dataclass(frozen=True, slots=True)
class Marker:
    cluster_id: str
    created_ms: int
    former: tuple[str, ...] = ()
    """The clusters that this one was restored from, latest first, and its earlier recoveries."""
    recovery: str = ""
    """ID of the cluster's last recovery or restore. Brokers that a recovery excluded have the same cluster ID."""
    bucket_id: str = ""
    """Random, and also stored in the cluster's metadata. Versions up to 0.6.0 ignore it, and write none."""
    is_pending: bool = False
    """True from a restore until the first broker of the restored cluster opens the bucket."""
    journal_starts: tuple[tuple[str, int], ...] = ()
    """While a restore is pending, the former start of each diskless journal that it has rewound."""

    def follows(self, other: Marker) -> bool:
        """Returns True if this marker's cluster was restored or recovered from that of `other`."""
        if other.cluster_id != self.cluster_id:
            return other.cluster_id in self.former
        return other.recovery != self.recovery and other.recovery in ("", *self.former)

    def pack(self) -> bytes:
        fields = {
            "format": _FORMAT,
            "cluster_id": self.cluster_id,
            "created_ms": self.created_ms,
            "former": self.former[:_MAX_FORMER],
            "recovery": self.recovery,
            "bucket_id": self.bucket_id,
            "pending": self.is_pending,
        }
        if self.journal_starts:
            fields["journal_starts"] = self.journal_starts
        return json.dumps(fields, indent=1).encode() + b"\n"

    @classmethod
    def parse(cls, raw: Content, where: str) -> Self:
        """Parses the marker's JSON. Raises `Corrupt`, `Unsupported`."""
        try:
            fields = json.loads(raw)
            if fields["format"] != _FORMAT:
                raise Unsupported(
                    f"{MARKER} in {where} has format {fields['format']}, but this version supports only {_FORMAT}",
                    "A newer version of Sprawl wrote it: upgrade the broker",
                )
            return cls(
                str(fields["cluster_id"]),
                int(fields["created_ms"]),
                tuple(map(str, fields.get("former", ()))),
                str(fields.get("recovery", "")),
                str(fields.get("bucket_id", "")),
                bool(fields.get("pending", False)),
                tuple((str(journal), int(start)) for journal, start in fields.get("journal_starts", ())),
            )
        except MALFORMED_JSON as error:
            raise Corrupt(
                f"{MARKER} in {where} cannot be read", "Choose another prefix, or repair the file by hand"
            ) from error


def can_change_silently(store: ObjectStore) -> bool:
    """Returns True for a directory, which can be unmounted between two requests without any error."""
    return store.url.startswith("file:")


async def read_marker(store: ObjectStore) -> Marker | None:
    """Returns None if the store has no marker. Raises `StoreError`."""
    try:
        return Marker.parse(await store.get(MARKER), store.url)
    except NotFound:
        return None


async def marker_etag(store: ObjectStore) -> str | None:
    """Returns None if the store has no marker. Call it before `read_marker` to replace the marker conditionally."""
    await store.list(limit=1)  # S3 gives a reason if it rejects a listing, but none if it rejects a lookup
    try:
        return (await store.head(MARKER)).etag
    except NotFound:
        return None


async def write_marker(store: ObjectStore, marker: Marker, etag: str | None) -> None:
    """Writes the marker conditionally.

    Raises `PreconditionFailed` if the marker has changed since `marker_etag` returned `etag`, and `StoreError`.
    """
    await store.put(MARKER, marker.pack(), if_absent=etag is None, if_match=etag)


async def reject_other_cluster(store: ObjectStore, cluster_id: str) -> None:
    """Checks the owner in the store's marker.

    Raises `ForeignBucket` if another cluster owns the store, and `StoreError`.
    """
    marker = await read_marker(store)
    if marker is not None and marker.cluster_id != cluster_id:
        raise owned_by_other_cluster(store.url, marker.cluster_id, cluster_id)


def owned_by_other_cluster(url: str, owner: str, cluster_id: str) -> ForeignBucket:
    return ForeignBucket(
        f"{url} belongs to the cluster {owner}, not to {cluster_id}",
        "Choose another bucket or prefix (sprawl.tier.url). To continue with that cluster's data, stop that cluster "
        "and run `sprawl-admin cluster restore`",
    )
