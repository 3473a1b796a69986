"""Describes how an object store behaves. Erasure, audits, restores and the doctor all use this one description."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated


@dataclass(frozen=True, slots=True)
class StoreDescription:
    """The observed properties of a bucket. A null property is unknown."""

    versioning: Annotated[
        bool | None, "True if versioning is enabled or suspended, so that deleted objects can remain as old versions."
    ] = None
    soft_delete: Annotated[bool | None, "The store retains deleted objects for a fixed period."] = None
    object_lock: Annotated[bool | None, "A retention policy or a legal hold can prevent deletions."] = None
    unknown_reason: Annotated[
        str, "Reason why the bucket's versioning, soft delete or object lock setting could not be read."
    ] = ""
    bare_etags: Annotated[bool | None, "Conditional writes need the ETag without quotes, as in Ceph."] = None
    conditional_writes: Annotated[bool | None, "Exactly one of several concurrent conditional writes succeeds."] = None
    listing_order: Annotated[str | None, "`bytes` as in S3, `directories` as in SeaweedFS, or `none`."] = None
    versions_outlast_settings: Annotated[
        bool, "Old versions can remain although versioning and soft delete are off, as at Google and Azure."
    ] = False

    @property
    def retains_deleted(self) -> bool | None:
        """True if a deleted object can remain in the bucket, and None if that is unknown."""
        settings = (self.versioning, self.soft_delete)
        if any(settings):
            return True
        return None if None in settings or self.versions_outlast_settings else False

    @property
    def may_omit_objects(self) -> bool:
        """True for unordered listings, and for SeaweedFS with versioning, which stops after a run of delete markers."""
        return self.listing_order == "none" or (self.listing_order == "directories" and bool(self.versioning))

    @property
    def summary(self) -> str:
        """Lists the bucket's settings, as in "versioning on, soft delete off, object lock unknown"."""
        settings = {"versioning": self.versioning, "soft delete": self.soft_delete, "object lock": self.object_lock}
        states = {True: "on", False: "off", None: "unknown"}
        return ", ".join(f"{name} {states[value]}" for name, value in settings.items())
