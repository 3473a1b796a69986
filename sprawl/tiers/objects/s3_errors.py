"""Translates the exceptions of botocore and aiohttp to `StoreError`s, each with the next step.

It covers the error codes of AWS, MinIO and Ceph. A known code takes precedence over the HTTP status, because S3 may
start a response with 200 and end it with an error, which botocore reports as 500.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from typing import Any, Final, Self

import aiohttp
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    CredentialRetrievalError,
    FlexibleChecksumError,
    HTTPClientError,
    IncompleteReadError,
    NoAuthTokenError,
    NoCredentialsError,
    PartialCredentialsError,
    ProfileNotFound,
    SSLError,
    SSOError,
    UnauthorizedSSOTokenError,
)
from botocore.exceptions import (
    ConnectionError as ServerConnectionError,
)
from botocore.parsers import ResponseParserError

from sprawl.base.runtime.durations import duration_text
from sprawl.tiers.objects.errors import (
    MEND,
    OTHER_STORE,
    AccessDenied,
    Archived,
    ClockSkew,
    Corrupt,
    NoSuchBucket,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
    WrongCredentials,
)

CREDENTIALS: Final = (
    "Set the credentials as for any AWS tool: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (plus AWS_SESSION_TOKEN "
    "for temporary credentials), or AWS_PROFILE"
)
PUT: Final = "s3:PutObject"
_UNKNOWN_CREDENTIALS: Final = frozenset(
    {"InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "ExpiredToken", "TokenRefreshRequired"}
    | {"InvalidClientTokenId", "UnrecognizedClientException", "InvalidSecurity"}
    | {"ExpiredTokenException", "InvalidIdentityToken"}  # of the service that gives out temporary credentials
)
_WITHOUT_REASON: Final = "400"
"""A HEAD response has no body with an error code. S3 returns this status for expired credentials."""
_SKEWED: Final = frozenset({"RequestTimeTooSkewed", "RequestExpired", "RequestInTheFuture"})
_NOT_FOUND: Final = frozenset({"NoSuchKey", "NoSuchUpload", "NoSuchVersion", "InvalidPart", "NotFound", "404"})
_ELSEWHERE: Final = frozenset(
    {"PermanentRedirect", "TemporaryRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException"}
    | {"301", "307"}
)
_LATER: Final = frozenset(
    {"SlowDown", "SlowDownRead", "SlowDownWrite", "InternalError", "ServiceUnavailable", "RequestTimeout"}
    | {"Throttling", "ThrottlingException", "ThrottledException", "RequestThrottled", "TooManyRequests"}
    | {"RequestLimitExceeded", "ConditionalRequestConflict", "OperationAborted", "BadDigest", "IncompleteBody"}
    | {"XAmzContentChecksumMismatch", "XAmzContentSHA256Mismatch", "InvalidDigest", "XMinioServerNotInitialized"}
)
_LATER_STATUSES: Final = (429, 500, 502, 503, 504)
_DONE_ANYWAY: Final = frozenset({"InternalError", "RequestTimeout"})
_NOT_DONE: Final = frozenset({"SlowDown", "SlowDownRead", "SlowDownWrite", "ServiceUnavailable"})
_CANNOT: Final = frozenset({"NotImplemented", "MethodNotAllowed", "XNotImplemented"})
_WRONG: Final = frozenset(
    {"InvalidRequest", "InvalidArgument", "InvalidPartOrder", "EntityTooSmall", "EntityTooLarge", "MalformedXML"}
    | {"KeyTooLongError", "InvalidObjectState", "InvalidStorageClass", "QuotaExceeded"}
)
"""Non-retriable error codes."""


_DENIED: Final = "AccessDenied"
_FAILED_CONDITION: Final = "PreconditionFailed"
_ARCHIVED: Final = "InvalidObjectState"
_ENDPOINT: Final = "Check AWS_ENDPOINT_URL: the web console of a store uses a different port than its S3 API"


@dataclass(frozen=True, slots=True)
class Asked:
    """A request to a store, for the text of an error."""

    where: Callable[[], str]
    """Returns the URL, with the endpoint after the first request."""
    bucket: str
    key: str
    action: str
    """The permission that S3 asks for."""

    @property
    def url(self) -> str:
        return self.where()


@contextlib.contextmanager
def translated(asked: Asked, now_ms: int) -> Iterator[None]:
    try:
        yield
    except ClientError as error:
        answer = _S3Refusal.of(asked, error, now_ms)
        raise next(meaning for applies, meaning in _ANSWERS if applies(answer))(answer) from error
    except _FAILED as error:
        raise next(meaning for types, meaning in _FAILURES if isinstance(error, types))(asked, error) from error


_FAILURES: Final[tuple[tuple[tuple[type[Exception], ...], Callable[[Asked, Exception], StoreError]], ...]] = (
    (
        (NoCredentialsError, PartialCredentialsError, NoAuthTokenError),
        lambda asked, error: WrongCredentials(f"there are no credentials for {asked.url} ({error})", CREDENTIALS),
    ),
    (
        (ProfileNotFound, CredentialRetrievalError, SSOError, UnauthorizedSSOTokenError),
        lambda asked, error: WrongCredentials(f"the credentials for {asked.url} cannot be read ({error})", CREDENTIALS),
    ),
    (
        (SSLError,),
        lambda asked, error: StoreUnavailable(
            f"the TLS handshake with {asked.url} failed ({error})",
            "Check that the endpoint uses https and that its certificate is trusted here (AWS_CA_BUNDLE)",
        ),
    ),
    (
        (ServerConnectionError, HTTPClientError, IncompleteReadError),
        lambda asked, error: StoreUnavailable(
            f"{asked.url} does not respond ({error})",
            "Check that the store is running and that AWS_ENDPOINT_URL is correct; the broker retries automatically",
        ),
    ),
    (
        (ResponseParserError,),
        lambda asked, error: StoreUnavailable(
            f"the response of {asked.url} is not from an S3 store, or was truncated ({str(error)[:200]})", _ENDPOINT
        ),
    ),
    (
        (aiohttp.ClientError, ConnectionError, ssl.SSLError, EOFError),
        lambda asked, error: StoreUnavailable(
            f"the connection to {asked.url} failed ({error!r})", "The broker retries automatically"
        ),
    ),
    (
        (FlexibleChecksumError,),
        lambda asked, error: Corrupt(
            f"the bytes of {asked.key} in {asked.url} differ from those that were uploaded ({error})", MEND
        ),
    ),
    (
        (BotoCoreError,),
        lambda asked, error: Unsupported(
            f"the request to {asked.url} cannot be made ({error})", "Check the AWS settings"
        ),
    ),
)
"""Client-side errors: no response, or an unparsable one. The first matching row wins."""
_FAILED: Final = tuple(each for types, _ in _FAILURES for each in types)


@dataclass(frozen=True, slots=True)
class _S3Refusal:
    """An error response. The store did not execute the request, or may not have."""

    asked: Asked
    code: str
    status: int
    said: str
    """The store's error code and message."""
    region: str
    """Region of the bucket, if the store reports it."""
    skew: str
    is_page: bool
    """True if the response came from a web server rather than an object store."""

    @classmethod
    def of(cls, asked: Asked, error: ClientError, now_ms: int) -> Self:
        response: dict[str, Any] = dict(error.response)
        told, metadata = response.get("Error", {}), response.get("ResponseMetadata", {})
        code, headers = str(told.get("Code", "")), metadata.get("HTTPHeaders", {})
        return cls(
            asked,
            code,
            int(metadata.get("HTTPStatusCode") or 0),
            f"{code}: {told.get('Message', '')}".strip(": "),
            str(headers.get("x-amz-bucket-region") or told.get("Region") or ""),
            _skew(headers, now_ms),
            "html" in str(headers.get("content-type", "")),
        )

    @property
    def url(self) -> str:
        return self.asked.url

    @property
    def place(self) -> str:
        return self.asked.key or self.asked.bucket

    @property
    def is_retriable(self) -> bool:
        """Returns True if the same request may succeed later."""
        verdict = self.code in _NOT_FOUND | _CANNOT | _WRONG or self.code in (_DENIED, _FAILED_CONDITION)
        return self.code in _LATER or (self.status in _LATER_STATUSES and not verdict)

    @property
    def outcome_unknown(self) -> bool:
        return self.code in _DONE_ANYWAY or (self.status >= 500 and self.code not in _NOT_DONE)


_ANSWERS: Final[tuple[tuple[Callable[[_S3Refusal], bool], Callable[[_S3Refusal], StoreError]], ...]] = (
    (
        lambda it: it.code == "NoSuchBucket",
        lambda it: NoSuchBucket(
            f"there is no bucket {it.asked.bucket} at {it.url}",
            f"Create it (aws s3 mb s3://{it.asked.bucket}), change the bucket's URL in the settings, or correct "
            "AWS_ENDPOINT_URL",
        ),
    ),
    (
        lambda it: it.code in _ELSEWHERE,
        lambda it: NoSuchBucket(
            f"the bucket {it.asked.bucket} at {it.url} is in another region ({it.said})",
            f"Set AWS_REGION={it.region}" if it.region else "Set AWS_REGION to the bucket's region",
        ),
    ),
    (
        lambda it: it.code in _UNKNOWN_CREDENTIALS,
        lambda it: WrongCredentials(f"{it.url} does not recognize these credentials ({it.said})", CREDENTIALS),
    ),
    (
        lambda it: it.code == _WITHOUT_REASON or (it.status == 401 and it.code != _DENIED),
        lambda it: WrongCredentials(
            f"{it.url} rejects these credentials; they may have expired ({it.said})", CREDENTIALS
        ),
    ),
    (
        lambda it: it.code == _ARCHIVED,
        lambda it: Archived(
            f"{it.asked.key} in {it.url} is in an archive such as Glacier, and cannot be read ({it.said})",
            "Restore it (aws s3api restore-object), and exclude this prefix from the bucket's lifecycle rule "
            "or archive configuration",
        ),
    ),
    (
        lambda it: it.code in _SKEWED,
        lambda it: ClockSkew(
            f"this host's clock is {it.skew} that of {it.url} ({it.said})",
            "Synchronize the clock (chrony, systemd-timesyncd), because the store rejects requests with a skewed "
            "timestamp",
        ),
    ),
    (
        lambda it: it.is_retriable,
        lambda it: StoreUnavailable(
            f"{it.url} returned an HTML page" if it.is_page else f"{it.url} is busy ({it.status} {it.said})",
            _ENDPOINT if it.is_page else "",
            outcome_unknown=it.outcome_unknown,
        ),
    ),
    (
        lambda it: it.status == 412 or it.code == _FAILED_CONDITION,
        lambda it: PreconditionFailed(
            f"{it.asked.key} in {it.url} already exists, or has changed",
            "Another writer changed it first: read the object again",
        ),
    ),
    (
        lambda it: it.code == "NoSuchKey" and it.asked.action == PUT,  # a put that should replace what is gone
        lambda it: PreconditionFailed(f"{it.asked.key} in {it.url} was deleted since it was read", "Read it again"),
    ),
    (lambda it: it.code in _NOT_FOUND, lambda it: NotFound(f"{it.asked.key} in {it.url}")),
    (
        lambda it: it.code in _CANNOT or it.status == 501,
        lambda it: Unsupported(
            f"{it.url} does not support {it.asked.action} in the form that the cloud tier requires ({it.said})",
            OTHER_STORE,
        ),
    ),
    (
        lambda it: it.code == _DENIED and "kms:" in it.said,
        lambda it: AccessDenied(
            f"the credentials are not authorized for the KMS key of {it.place} at {it.url} ({it.said})",
            "Grant kms:GenerateDataKey and kms:Decrypt on the bucket's key to the broker's user or role",
        ),
    ),
    (
        lambda it: it.status in (401, 403) or it.code == _DENIED,
        lambda it: AccessDenied(
            f"the credentials are not authorized for {it.asked.action} on {it.place} at {it.url} ({it.said})",
            f"Grant {it.asked.action} on this bucket and prefix to the user or role that the broker runs with",
        ),
    ),
    (
        lambda it: True,
        lambda it: Unsupported(f"{it.url} rejected {it.asked.action} on {it.place} ({it.status} {it.said})"),
    ),
)
"""The first matching row wins."""


def _skew(headers: Mapping[str, str], now_ms: int) -> str:
    """Describes the clock skew relative to the store."""
    try:
        date = parsedate_to_datetime(headers["date"])
    except KeyError, ValueError:
        return "too far from"
    seconds = now_ms / 1000 - date.timestamp()
    return f"{duration_text(abs(seconds))} {'ahead of' if seconds > 0 else 'behind'}"
