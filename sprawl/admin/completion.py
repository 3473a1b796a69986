"""Fetches names for shell completion from the cluster that the command would use.

If the cluster does not respond within a second, there are no candidates and no error. Every command imports
this module, so the less common operations are imported on use.
"""

from __future__ import annotations

import io
from collections.abc import Awaitable, Callable, Sequence
from contextlib import redirect_stderr
from typing import TYPE_CHECKING, Final

import click

from sprawl.admin.errors import CommandExit
from sprawl.admin.options import target
from sprawl.admin.output import all_cells
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.admin.which_cluster import typed_address
from sprawl.operations.listings import list_brokers, list_groups, list_topics

if TYPE_CHECKING:
    from sprawl.admin.session import Session

Rows = Sequence[object]

_REQUEST_TIMEOUT: Final = 1.0


def topics(_context: click.Context, incomplete: str) -> list[str]:
    return _names(lambda session: list_topics(session, internal=True), incomplete)


def groups(_context: click.Context, incomplete: str) -> list[str]:
    return _names(list_groups, incomplete)


def groups_of_kind(context: click.Context, incomplete: str) -> list[str]:
    """Completes names of consumer groups, or of share groups after `share`."""
    if context.parent is None or context.parent.info_name != "share":
        return groups(context, incomplete)

    from sprawl.operations.groups.groups import list_share_groups

    return _names(list_share_groups, incomplete)


def brokers(_context: click.Context, incomplete: str) -> list[str]:
    return _names(lambda session: list_brokers(session, placed=()), incomplete)  # without their partitions


def named(context: click.Context, incomplete: str) -> list[str]:
    """Completes names of the resource type before it: `config describe topic ...`."""
    known = {"topic": topics, "group": groups, "broker": brokers}
    kind = str(context.params.get("kind"))
    return known[kind](context, incomplete) if kind in known else []


def users(_context: click.Context, incomplete: str) -> list[str]:
    from sprawl.operations.access.users import list_users

    return _names(list_users, incomplete)


def client_metrics(_context: click.Context, incomplete: str) -> list[str]:
    from sprawl.operations.configs import list_subscriptions

    return _names(list_subscriptions, incomplete)


def transactions(_context: click.Context, incomplete: str) -> list[str]:
    from sprawl.operations.groups.transactions import list_transactions

    return _names(list_transactions, incomplete)


def _names(work: Callable[[Session], Awaitable[Rows]], incomplete: str) -> list[str]:
    where = _target()
    if where is None:
        return []
    try:
        with redirect_stderr(io.StringIO()):
            return _beginning_with(incomplete, run(where, work))
    except CommandExit, OSError:
        return []


def _target() -> Target | None:
    """Returns the cluster to query, or None if its settings are invalid."""
    try:
        with redirect_stderr(io.StringIO()):
            return target(typed_address(), _REQUEST_TIMEOUT)
    except CommandExit, OSError:
        return None


def _beginning_with(incomplete: str, rows: Rows) -> list[str]:
    """Returns the names of the rows, which are their first values."""
    names = [str(next(iter(all_cells(row).values()))) for row in rows]
    return [name for name in names if name.startswith(incomplete)]
