"""The error that all operations raise: a message, Kafka's error code, and the exit code for `sprawl-admin`.

Exit codes: 0 success, 1 rejected, 2 invalid usage, 3 not found, 4 denied, 5 no broker reachable, 6 conflict with the
current state, 7 unhealthy, 8 partly done.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from sprawl_protocol.errors import ErrorCode, UnansweredError

REFUSED: Final = 1
USAGE: Final = 2
NOT_FOUND: Final = 3
DENIED: Final = 4
UNREACHABLE: Final = 5
CONFLICT: Final = 6
UNHEALTHY: Final = 7
PARTIAL: Final = 8

_EXITS: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: NOT_FOUND,
    ErrorCode.UNKNOWN_TOPIC_ID: NOT_FOUND,
    ErrorCode.GROUP_ID_NOT_FOUND: NOT_FOUND,
    ErrorCode.RESOURCE_NOT_FOUND: NOT_FOUND,
    ErrorCode.VOTER_NOT_FOUND: NOT_FOUND,
    ErrorCode.TRANSACTIONAL_ID_NOT_FOUND: NOT_FOUND,
    ErrorCode.NO_REASSIGNMENT_IN_PROGRESS: NOT_FOUND,
    **{code: DENIED for code in ErrorCode if code.name.endswith(("AUTHORIZATION_FAILED", "AUTHENTICATION_FAILED"))},
    ErrorCode.TOPIC_ALREADY_EXISTS: CONFLICT,
    ErrorCode.NON_EMPTY_GROUP: CONFLICT,
    ErrorCode.UNSTABLE_OFFSET_COMMIT: CONFLICT,
    ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC: CONFLICT,
    ErrorCode.UNKNOWN_MEMBER_ID: CONFLICT,
    ErrorCode.REBALANCE_IN_PROGRESS: CONFLICT,
    ErrorCode.REASSIGNMENT_IN_PROGRESS: CONFLICT,
}
FOR_A_MOMENT: Final = frozenset(
    {
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.CONCURRENT_TRANSACTIONS,
    }
)
"""Errors after which Kafka's clients retry, because nothing was done."""


class ClusterRefusedError(Exception):
    """The cluster responded with an error."""

    def __init__(
        self,
        message: str,
        exit_code: int = REFUSED,
        *,
        retriable: bool = False,
        code: ErrorCode = ErrorCode.NONE,
        reason: str = "",
        kinds: Iterable[int] = (),
    ) -> None:
        super().__init__(message)
        self.exit_code = exit_code
        self.retriable = retriable
        """Nothing was done, and the same may succeed in a moment."""
        self.code = code
        """Kafka's error code, if a broker rejected the request."""
        self.reason = reason
        """The broker's message, without the name of the error."""
        self.kinds = frozenset(kinds or (exit_code,))
        """Exit codes of all rejected items."""

    @classmethod
    def of(cls, subject: str, code: int, message: str | None) -> ClusterRefusedError:
        known = ErrorCode(code) if code in ErrorCode._value2member_map_ else ErrorCode.UNKNOWN_SERVER_ERROR
        name = known.name if known == code else f"error {code}"
        message = (message or "").removeprefix(known.standard_phrase).lstrip()
        return cls(
            f"{subject}: {name}" + (f": {message}" if message else ""),
            _EXITS.get(known, REFUSED),
            retriable=known in FOR_A_MOMENT,
            code=known,
            reason=message or f"{subject}: {name.replace('_', ' ').lower()}",
        )

    @classmethod
    def of_several(cls, refused: Sequence[ClusterRefusedError], asked: int) -> ClusterRefusedError:
        """Combines the errors of `asked` items into a partial failure, unless all of them were rejected."""
        if len(refused) == asked == 1:
            return refused[0]
        all_of_them = len(refused) == asked
        is_one_error = all_of_them and len({(refusal.code, refusal.reason) for refusal in refused}) == 1
        return cls(
            "; ".join(map(str, refused)),
            refused[0].exit_code if all_of_them else PARTIAL,
            retriable=all_of_them and all(refusal.retriable for refusal in refused),
            code=refused[0].code if is_one_error else ErrorCode.NONE,
            reason=refused[0].reason if is_one_error else "",
            kinds={refusal.exit_code for refusal in refused},
        )


def must_succeed(subject: str, answer: Any) -> None:
    """Checks the error code of a response, or of a part of one. Raises `ClusterRefusedError`."""
    if answer.error_code:
        raise _refusal(subject, answer)


def must_all_succeed(
    answers: Iterable[tuple[str, Any]], harmless: ErrorCode = ErrorCode.NONE, reasons: Mapping[int, str] | None = None
) -> None:
    """Checks (subject, response part) pairs. Raises a `ClusterRefusedError` that lists all rejected ones.

    `reasons` explains error codes of responses that have no message.
    """
    outcomes = list(answers)
    refused = [
        _refusal(subject, answer, (reasons or {}).get(answer.error_code))
        for subject, answer in outcomes
        if answer.error_code not in (ErrorCode.NONE, harmless)
    ]
    if refused:
        raise ClusterRefusedError.of_several(refused, len(outcomes))


def _refusal(subject: str, answer: Any, reason: str | None = None) -> ClusterRefusedError:
    return ClusterRefusedError.of(subject, answer.error_code, getattr(answer, "error_message", reason))


class NoAnswerError(ClusterRefusedError, UnansweredError):
    """No broker has responded."""

    def __init__(self, message: str, *, not_done: bool = False, lost: bool = False) -> None:
        super().__init__(message, UNREACHABLE)
        self.not_done = not_done
        """True if the broker has certainly not acted, so that the request can be retried."""
        self.lost = lost
        """True if the broker got the request, and the connection ended before the response."""
