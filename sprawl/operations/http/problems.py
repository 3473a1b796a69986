"""Represents API errors as RFC 9457 problem details: an HTTP status, and Kafka's error name if there is one."""

from __future__ import annotations

import json
import math
from typing import Final

from msgspec import UNSET, to_builtins

from sprawl.base.contract.problems import ProblemDetails, RefusedReceipt
from sprawl.base.reporting.http import HttpPage
from sprawl.operations.errors import (
    CONFLICT,
    DENIED,
    NOT_FOUND,
    UNREACHABLE,
    USAGE,
    ClusterRefusedError,
    NoAnswerError,
)
from sprawl.records.reading.quota import QuotaUsedUp
from sprawl_protocol.errors import ApiError, ErrorCode

CONTENT_TYPE: Final = "application/problem+json"
_REASONS: Final = {
    400: "Bad request",
    401: "Login needed",
    403: "Forbidden",
    404: "Not found",
    405: "Method not allowed",
    409: "Conflict",
    413: "Too large",
    415: "Unsupported media type",
    416: "Offset out of range",
    421: "Misdirected request",
    422: "Policy violation",
    429: "Too many requests",
    500: "Internal error",
    501: "Not supported",
    503: "Service unavailable",
    504: "Request timed out",
}
_ERRORS: Final = {
    400: (
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.INVALID_PARTITIONS,
        ErrorCode.INVALID_REPLICATION_FACTOR,
        ErrorCode.INVALID_REPLICA_ASSIGNMENT,
        ErrorCode.INVALID_CONFIG,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
        ErrorCode.INVALID_GROUP_ID,
        ErrorCode.INVALID_REQUIRED_ACKS,
    ),
    403: (
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ErrorCode.TOPIC_DELETION_DISABLED,
    ),
    404: (
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.RESOURCE_NOT_FOUND,
        ErrorCode.BROKER_ID_NOT_REGISTERED,
    ),
    409: (
        ErrorCode.TOPIC_ALREADY_EXISTS,
        ErrorCode.NON_EMPTY_GROUP,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
        ErrorCode.REASSIGNMENT_IN_PROGRESS,
        ErrorCode.NO_REASSIGNMENT_IN_PROGRESS,
        ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
    ),
    413: (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE),
    416: (ErrorCode.OFFSET_OUT_OF_RANGE,),
    422: (ErrorCode.POLICY_VIOLATION,),
    429: (ErrorCode.THROTTLING_QUOTA_EXCEEDED,),
    501: (ErrorCode.UNSUPPORTED_VERSION, ErrorCode.SECURITY_DISABLED),
    503: (
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.BROKER_NOT_AVAILABLE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.OFFSET_NOT_AVAILABLE,
    ),
    504: (ErrorCode.REQUEST_TIMED_OUT,),
}
_STATUS: Final = {code: status for status, codes in _ERRORS.items() for code in codes}

_STATUS_OF_KIND: Final = {USAGE: 400, NOT_FOUND: 404, DENIED: 403, CONFLICT: 409, UNREACHABLE: 503}


class Problem(Exception):
    """An error that becomes the response. Any part of the API may raise it."""

    def __init__(self, status: int, detail: str, error: str = "", **headers: str) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail
        self.error = error
        self.headers = headers
        self.refused: list[RefusedReceipt] = []
        """The rejected parts of a request whose other parts were applied."""

    def page(self, path: str) -> HttpPage:
        kind = f"urn:kafka:error:{self.error}" if self.error else "about:blank"
        title = _REASONS[self.status]
        body = ProblemDetails(kind, title, self.status, self.detail, path, self.error or UNSET, self.refused or UNSET)
        headers = tuple((name.replace("_", "-"), value) for name, value in self.headers.items())
        return HttpPage(self.status, CONTENT_TYPE, json.dumps(to_builtins(body)).encode() + b"\n", headers)


def problem_of(error: ApiError) -> Problem:
    status = _STATUS.get(error.code, 500)
    message = error.message or error.code.name.replace("_", " ").lower()
    seconds = math.ceil(error.seconds) if isinstance(error, QuotaUsedUp) else 1
    return Problem(status, message, error.code.name, **({"Retry_After": str(seconds)} if status in (429, 503) else {}))


def problem_of_refusal(refusal: ClusterRefusedError) -> Problem:
    """Returns the response for a failed operation. Kafka's error code takes precedence over the kind of failure."""
    if isinstance(refusal, NoAnswerError):
        if refusal.not_done:
            return Problem(503, f"the request needs another broker, which is unreachable: {refusal}", Retry_After="1")
        return Problem(504, f"another broker did not respond, but may have applied the request: {refusal}")
    code = refusal.code or (ErrorCode.LEADER_NOT_AVAILABLE if refusal.retriable else ErrorCode.NONE)
    if code in _STATUS:
        return problem_of(ApiError(code, refusal.reason or str(refusal)))
    return Problem(_STATUS_OF_KIND.get(refusal.exit_code, 500), str(refusal), code.name if code else "")
