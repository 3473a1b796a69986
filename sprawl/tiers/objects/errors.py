"""Object store errors, with one class per cause. Each message has the object or store, the problem, and the next step.

`StoreUnavailable` and `Corrupt` may be transient, so the store retries before it raises them. It raises all others
immediately.
"""

from __future__ import annotations

from typing import Final

OTHER_STORE: Final = (
    "Use a store with conditional writes, such as AWS S3, Cloudflare R2, MinIO, gs://, az://, a directory, or Ceph "
    "or SeaweedFS 4.18 without versioning. Backblaze B2 and Google Cloud Storage's S3 interface do not support "
    "conditional writes"
)
"""Next step for a store that the tier cannot use."""
UNRELIABLE_LISTINGS: Final = (
    "Use a bucket with ordered, complete listings. On SeaweedFS, that is a bucket that has never had versioning"
)
UNARCHIVE: Final = (
    "Move the objects back to a readable storage class, and exclude this prefix from the bucket's lifecycle rule or "
    "archive configuration"
)
"""Next step for objects in an archive storage class."""
MEND: Final = "Repair it from a replica or the second region; `sprawl-admin tier verify` lists other damaged objects"
"""Next step for an object whose bytes have changed."""


class StoreError(Exception):
    """Base class. `what` names the problem, `do` the next step."""

    def __init__(self, what: str, do: str = "") -> None:
        self.what = what
        self.do = do
        super().__init__(f"{what}. {do}" if do else what)


class NotFound(StoreError):
    """There is no such object."""

    def __init__(self, where: str) -> None:
        super().__init__(
            f"object {where} does not exist",
            "The object was deleted, its upload did not finish, or the bucket is unmounted or has moved. Check with "
            "`sprawl-admin tier status` and `tier verify`",
        )


class PreconditionFailed(StoreError):
    """A put's precondition failed: the object already exists, or has an unexpected ETag."""


class AccessDenied(StoreError):
    """The credentials are valid, but not authorized for this request."""


class WrongCredentials(StoreError):
    """The credentials are missing, or the store rejects them."""


class NoSuchBucket(StoreError):
    """The bucket, or the directory in its place, does not exist."""


class ForeignBucket(StoreError):
    """The location belongs to another cluster."""


class BucketTaken(ForeignBucket):
    """A restore has assigned the cluster's bucket to a new cluster."""


class ClockSkew(StoreError):
    """The store rejects requests, because this host's clock differs too much from its own."""


class Unsupported(StoreError):
    """The store lacks a feature that the tier needs."""


class Archived(Unsupported):
    """The object is in an archive storage class, and cannot be read until it is restored."""


class InvalidKey(StoreError):
    """No object can have this name."""


class Corrupt(StoreError):
    """The bytes differ from those that were put."""


def wrong_checksum(key: str, url: str, actual: int, wanted: int) -> Corrupt:
    sums = f"CRC-32C {actual:08x}, {wanted:08x} expected"
    return Corrupt(f"the bytes of {key} in {url} differ from those that were uploaded ({sums})", MEND)


class StoreUnavailable(StoreError):
    """The store did not respond, or throttled the request.

    If `outcome_unknown` is set, the store may have executed the request. Otherwise it has not.
    """

    def __init__(self, what: str, do: str = "", *, outcome_unknown: bool = True) -> None:
        super().__init__(what, do)
        self.outcome_unknown = outcome_unknown


MALFORMED_JSON: Final = (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError)
"""`int` raises `OverflowError` for the number 1e999. Thousands of nested brackets raise `RecursionError`."""
