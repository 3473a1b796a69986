"""Parses an object store URL (`sprawl.tier.url`) for a directory, or for a bucket of S3, Google or Azure.

It returns a `Location`, or raises `BadUrl` with the allowed forms. It opens nothing.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from sprawl.extras import install_advice
from sprawl.tiers.objects.contract import check_prefix
from sprawl.tiers.objects.errors import InvalidKey, WrongCredentials

_BUCKETS: Final = {
    "s3": (
        re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", re.ASCII),
        "a bucket name must have 3 to 63 characters from a-z 0-9 . -",
    ),
    "gs": (
        re.compile(r"[a-z0-9][a-z0-9._-]{1,220}[a-z0-9]", re.ASCII),
        "a bucket name must have 3 to 222 characters from a-z 0-9 . _ -",
    ),
    "az": (
        re.compile(r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]", re.ASCII),
        "a container name must have 3 to 63 characters from a-z 0-9 -",
    ),
}
_QUERIES: Final = {
    "s3": re.compile(r"(profile)=([A-Za-z0-9._@-]{1,100})", re.ASCII),
    "az": re.compile(r"(account)=([a-z0-9]{3,24})", re.ASCII),
}
_EXTRAS: Final = {"gs": ("gcs", ["google-cloud-storage"]), "az": ("azure", ["azure-storage-blob", "azure-identity"])}
_AZURE_HOST: Final = re.compile(r"([a-z0-9]+)(?:\.privatelink)?((?:\.z\d+)?)\.(?:blob|dfs)\.(.+)")
"""Account, DNS zone, and the domain of Azure's cloud."""
_PUBLIC_AZURE: Final = "core.windows.net"
_DIRECTORY_BUCKET: Final = "--x-s3"
_ALLOWED: Final = "it must be file:///a/directory or s3://bucket/prefix, gs://bucket/prefix or az://container/prefix"


class BadUrl(ValueError):
    """The text is not a valid object store URL."""


@dataclass(frozen=True, slots=True)
class DirectoryAt:
    path: str


@dataclass(frozen=True, slots=True)
class BucketAt:
    bucket: str
    """Azure calls it a container."""
    prefix: str
    """Empty, or ending with a slash."""
    profile: str = ""
    """Profile of the AWS configuration with endpoint, region and credentials; empty: the environment has them."""
    scheme: str = "s3"
    account: str = ""
    """Azure's storage account; empty: the environment names it."""

    @property
    def url(self) -> str:
        query = f"?profile={self.profile}" if self.profile else f"?account={self.account}" if self.account else ""
        return f"{self.scheme}://{self.bucket}/{self.prefix}".rstrip("/") + query

    @property
    def parts_at_once(self) -> int:
        """See `Backend`. Google takes the parts of an upload in order."""
        return 1 if self.scheme == "gs" else 4


Location = DirectoryAt | BucketAt


def typed_url(place: str) -> str:
    """Returns the URL for an option of a command, which may also name a directory."""
    return place if "://" in place else Path(place).expanduser().resolve().as_uri()


def parse_url(text: str) -> Location:
    """Parses the URL of a store. Raises `BadUrl`, also if the libraries for the store are not installed."""
    parts = urlsplit(text.strip())
    query = _QUERIES[parts.scheme].fullmatch(parts.query) if parts.scheme in _QUERIES else None
    if (parts.query and query is None) or parts.fragment or "@" in parts.netloc:
        raise BadUrl(
            f"{parts.scheme}://...: {_ALLOWED}. The only parameters are ?profile=NAME (an AWS profile) for s3://, and "
            "?account=NAME for az://. Set endpoint and credentials as for the cloud's own tools, such as "
            "AWS_ENDPOINT_URL and AWS_ACCESS_KEY_ID"
        )
    if parts.scheme == "file":
        path = unquote(parts.path).rstrip("/")
        if parts.netloc not in ("", "localhost") or not path or "\0" in path or ".." in path.split("/"):
            raise BadUrl(f"{text}: {_ALLOWED}; a directory needs an absolute path, after three slashes")
        return DirectoryAt(path)
    if parts.scheme not in _BUCKETS:
        raise BadUrl(f"{text}: {_ALLOWED}")
    _check_bucket(text, parts.scheme, parts.netloc)
    prefix = parts.path.strip("/")
    try:
        check_prefix(prefix)
    except InvalidKey as error:
        raise BadUrl(f"{text}: {error.what}; {_ALLOWED}. {error.do}") from error
    options = {query[1]: query[2]} if query else {}
    return BucketAt(parts.netloc, f"{prefix}/" if prefix else "", scheme=parts.scheme, **options)


def _check_bucket(text: str, scheme: str, name: str) -> None:
    pattern, rule = _BUCKETS[scheme]
    if not pattern.fullmatch(name):
        raise BadUrl(f"{text}: {_ALLOWED}; {rule}")
    if scheme == "s3" and name.endswith(_DIRECTORY_BUCKET):
        raise BadUrl(
            f"{text}: this is a directory bucket (S3 Express One Zone), which does not list its objects in order. "
            "Use a general purpose bucket"
        )
    extra, libraries = _EXTRAS.get(scheme, ("", []))
    for library in libraries:
        try:
            metadata.distribution(library)
        except metadata.PackageNotFoundError:
            raise BadUrl(f"{text}: {library} is missing. Install it: {install_advice(extra)}") from None


def azure_account() -> str:
    """Returns the storage account that the environment names, as for Azure's command line; empty if it names none."""
    connection = _azure_connection()
    endpoint = urlsplit(connection.get("blobendpoint", ""))  # with a signature, only the endpoint names the account
    host = _AZURE_HOST.fullmatch(endpoint.hostname or "")
    in_endpoint = host[1] if host else endpoint.path.strip("/").partition("/")[0]
    return connection.get("accountname") or in_endpoint or os.environ.get("AZURE_STORAGE_ACCOUNT", "")


def azure_lake_host(place: BucketAt) -> str:
    """Returns the host by which readers of tables name the storage account. Raises `WrongCredentials`."""
    account = place.account or azure_account()
    if not account:
        raise WrongCredentials(
            f"no storage account is specified for the tables in {place.url}", "Set AZURE_STORAGE_ACCOUNT"
        )
    if account != azure_account():
        return f"{account}.dfs.{_PUBLIC_AZURE}"
    connection = _azure_connection()
    endpoint = (
        connection.get("blobendpoint", "") if connection else os.environ.get("AZURE_STORAGE_SERVICE_ENDPOINT", "")
    )
    if host := _AZURE_HOST.fullmatch(urlsplit(endpoint).hostname or ""):
        return f"{account}{host[2]}.dfs.{host[3]}"
    return f"{account}.dfs.{connection.get('endpointsuffix', _PUBLIC_AZURE)}"


def _azure_connection() -> dict[str, str]:
    """Returns the fields of the connection string, by their names in lower case."""
    fields = (field.partition("=") for field in os.environ.get("AZURE_STORAGE_CONNECTION_STRING", "").split(";"))
    return {name.strip().lower(): value.strip() for name, _, value in fields if value}
