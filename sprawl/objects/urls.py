"""Parses an object store's URL (`sprawl.tier.url`): `file:///directory` or `s3://bucket/prefix?profile=name`.

In: text. Out: a `Location`, or `BadUrl` with the allowed forms. Opens nothing.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import unquote, urlsplit

from sprawl.objects.contract import check_prefix
from sprawl.objects.errors import InvalidKey

_BUCKET: Final = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", re.ASCII)
_PROFILE: Final = re.compile(r"profile=([A-Za-z0-9._@-]{1,100})", re.ASCII)
_DIRECTORY_BUCKET: Final = "--x-s3"
_ALLOWED: Final = "it must be file:///a/directory or s3://bucket/prefix"


class BadUrl(ValueError):
    """The text is no address of an object store."""


@dataclass(frozen=True, slots=True)
class DirectoryAt:
    path: str


@dataclass(frozen=True, slots=True)
class BucketAt:
    bucket: str
    prefix: str
    """Empty, or ending with a slash."""
    profile: str = ""
    """Profile of the AWS configuration with endpoint, region and credentials; empty: the environment has them."""


Location = DirectoryAt | BucketAt


def parse_url(text: str) -> Location:
    parts = urlsplit(text.strip())
    profile = _PROFILE.fullmatch(parts.query) if parts.scheme == "s3" else None
    if (parts.query and profile is None) or parts.fragment or "@" in parts.netloc:
        raise BadUrl(
            f"{parts.scheme}://...: {_ALLOWED}; only ?profile=NAME may follow, a profile of the AWS configuration. Set "
            "endpoint and credentials there, or in AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and so on, as for any AWS tool"
        )
    if parts.scheme == "file":
        path = unquote(parts.path).rstrip("/")
        if parts.netloc not in ("", "localhost") or not path or "\0" in path or ".." in path.split("/"):
            raise BadUrl(f"{text}: {_ALLOWED}; the directory's path is absolute, after three slashes")
        return DirectoryAt(path)
    if parts.scheme == "s3":
        if not _BUCKET.fullmatch(parts.netloc):
            raise BadUrl(f"{text}: {_ALLOWED}; a bucket's name has 3 to 63 of a-z 0-9 . -")
        if parts.netloc.endswith(_DIRECTORY_BUCKET):
            raise BadUrl(
                f"{text}: this is a directory bucket (S3 Express One Zone), which lists its objects in no order. Use a "
                "general purpose bucket"
            )
        prefix = parts.path.strip("/")
        try:
            check_prefix(prefix)
        except InvalidKey as error:
            raise BadUrl(f"{text}: {error.what}; {_ALLOWED}. {error.do}") from error
        return BucketAt(parts.netloc, f"{prefix}/" if prefix else "", profile[1] if profile else "")
    raise BadUrl(f"{text}: {_ALLOWED}")
