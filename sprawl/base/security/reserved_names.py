"""Denies clients access to the groups and transactional IDs in which brokers store their own progress.

The rules apply without an authorizer and to super users, because one wrong request could lose or duplicate records.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl.base.security.access import NODE, Authorizer, Operation, Requester, check_access, transaction
from sprawl_protocol.errors import ApiError, ErrorCode

REDRIVE_GROUP: Final = "sprawl-redrive-"
"""Prefix of the groups that store which dead letters were redriven. Clients commit their offsets."""
TABLE_GROUP: Final = "sprawl-table-"
"""Prefix of the groups whose offsets track the progress of tables. Retention waits for these offsets."""


def check_transactional_id(authorizer: Authorizer, requester: Requester, transactional_id: str) -> None:
    """Checks that the requester may write with this transactional ID. Raises `ApiError`."""
    check_access(authorizer, requester, Operation.WRITE, transaction(transactional_id))
    if transactional_id.startswith(PROGRESS_GROUP) and requester.principal.kind != NODE:
        raise ApiError(
            ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            f"transactional IDs that begin with {PROGRESS_GROUP} are reserved for delay topics: choose another ID",
        )


def check_offsets_may_change(group_id: str) -> None:
    """Rejects a delay topic's progress group with `ApiError`, because only brokers' transactions may change it.

    The offsets of tables may change, because `sprawl-admin table run` commits them as a client.
    """
    if group_id.startswith(PROGRESS_GROUP):
        raise ApiError(
            ErrorCode.INVALID_GROUP_ID,
            f"the offsets of {group_id} track the delivery of delayed records, so only brokers may change them",
        )


def check_group_for_applications(group_id: str) -> None:
    """Rejects a reserved group with `ApiError`, because clients may neither join it nor use it in transactions.

    Members would prevent brokers from committing their progress.
    """
    check_offsets_may_change(group_id)
    if group_id.startswith(TABLE_GROUP):
        raise ApiError(
            ErrorCode.INVALID_GROUP_ID,
            f"groups that begin with {TABLE_GROUP} are reserved for tables: choose another group ID",
        )
