"""Decides whether a store is the cluster's bucket, from its marker and the cluster's metadata. No I/O.

    the store has                                        outcome
    this cluster's marker with the bound ID              accepted
    the marker of a cluster that this one succeeds       taken over, if the ID fits
    no marker or no ID, but a backup from after binding  accepted, and the marker is written again
    nothing, and the cluster never had a bucket          claimed
    anything else                                        rejected

A lifecycle rule may delete the marker, and version 0.6.0 writes it without the ID. The backup proves the identity then,
because brokers create it only in a store that they have just verified. A cluster from before 0.7.0 is unbound until its
first start with this version, and accepts any store with its own marker or backup.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from sprawl.base.contract.buckets import Region
from sprawl.cluster.metadata.buckets import BucketBinding
from sprawl.tiers.objects.errors import BucketTaken, ForeignBucket
from sprawl.tiers.objects.marker import MARKER, Marker, owned_by_other_cluster


@dataclass(frozen=True, slots=True)
class BackupEvidence:
    """What the backups in a store reveal about its owner."""

    owner: str = ""
    """The cluster with the newest backup; empty if there is none."""
    metadata_offset: int = -1
    """The metadata offset of this cluster's backup, or -1 if there is none."""


@dataclass(frozen=True, slots=True)
class ExpectedBucket:
    """The bucket that the cluster's metadata describes."""

    region: Region
    own: Marker
    """This cluster's marker, without a bucket ID."""
    binding: BucketBinding | None
    was_used: bool
    """True if the cluster has written to a bucket of this region, even if it is not bound yet."""

    def needs_evidence(self, marker: Marker | None) -> bool:
        return marker is None or (self.binding is not None and not marker.bucket_id)

    def accept(self, url: str, marker: Marker | None, evidence: BackupEvidence) -> Marker:
        """Returns the marker that the store should have. Raises `ForeignBucket` if it is not the cluster's bucket."""
        wanted = self._without_marker(url, evidence) if marker is None else self._with_marker(url, marker)
        if self.binding is None:
            return wanted
        if wanted.bucket_id and wanted.bucket_id != self.binding.id:
            raise self._wrong_bucket_error(
                f"{url} is bucket {wanted.bucket_id}, but the cluster's bucket is {self.binding.id}"
            )
        if not wanted.bucket_id and evidence.metadata_offset < self.binding.offset:
            defect = f"has no {MARKER}" if marker is None else "has no bucket ID"
            raise self._wrong_bucket_error(f"{url} {defect}, so it is not the cluster's bucket {self.binding.id}")
        return replace(wanted, bucket_id=self.binding.id)

    def _without_marker(self, url: str, evidence: BackupEvidence) -> Marker:
        if evidence.owner not in ("", self.own.cluster_id, *self.own.former):
            raise ForeignBucket(
                f"{url} has no {MARKER}, but contains the backup of cluster {evidence.owner}",
                f"Choose another bucket or prefix ({self.region.setting}), or use `sprawl-admin cluster restore`",
            )
        if self.binding is None and self.was_used and not evidence.owner:
            raise self._wrong_bucket_error(f"{url} has no {MARKER}, although the cluster already has a bucket")
        return self.own

    def _with_marker(self, url: str, marker: Marker) -> Marker:
        own = self.own
        if own.follows(marker):
            inherited = marker.former if marker.cluster_id == own.cluster_id else ()
            return replace(own, former=tuple(dict.fromkeys((*own.former, *inherited))), bucket_id=marker.bucket_id)
        if own.cluster_id in marker.former:
            raise BucketTaken(
                f"{url} belongs to the cluster {marker.cluster_id} now, because that cluster was restored from this "
                "bucket",
                f"If the restored cluster was never started, run "
                f"`{self._for_region('sprawl-admin tier reclaim')}` against this running "
                "cluster. Otherwise stop this cluster, and continue with the restored one",
            )
        if marker.cluster_id != own.cluster_id:
            raise owned_by_other_cluster(url, marker.cluster_id, own.cluster_id)
        if marker.recovery != own.recovery:
            raise ForeignBucket(
                f"{url} belongs to the brokers of a different quorum recovery (ID: {marker.recovery or 'none'})",
                "`sprawl recover-quorum` was also run on another host. Keep the data directories of both, because each "
                "may have the only copy of records, and continue with one of the two clusters",
            )
        return replace(marker, is_pending=False, journal_starts=())

    def _wrong_bucket_error(self, cause: str) -> ForeignBucket:
        return ForeignBucket(
            cause,
            f"Correct {self.region.setting} or the mount, so that all brokers share the same bucket. If the bucket is "
            f"lost, start over with `{self._for_region('sprawl-admin tier reset')}`",
        )

    def _for_region(self, command: str) -> str:
        return command + " --second-region" * (self.region is Region.SECOND)
