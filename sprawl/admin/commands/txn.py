"""`sprawl-admin txn`: lists transactions and aborts hanging ones."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import OutputOption, Watch, Yes, described, listed, show_one
from sprawl.admin.output import Cells
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.base.contract.transactions import ListedProducer, TransactionDescription
from sprawl.operations.errors import USAGE
from sprawl.operations.groups.transactions import (
    abort,
    abort_at,
    describe_transaction,
    hanging,
    list_producers,
    list_transactions,
)

if TYPE_CHECKING:
    from sprawl.admin.session import Session

app = CommandSet()

Id = Annotated[str, Argument(help="The transactional ID.", complete=completion.transactions)]


@app.command("list")
def txn_list(
    where: Target,
    states: Annotated[
        list[str] | None, Option("--state", help="Only this state, such as Ongoing; may be repeated.")
    ] = None,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """List transactional IDs and the state of their latest transaction.

    Example: `sprawl-admin txn list --state Ongoing`
    """
    listed(where, lambda session: list_transactions(session, *states or ()), output, watch)


@app.command("describe")
def txn_describe(where: Target, name: Id, output: OutputOption = None, watch: Watch = None) -> None:
    """Show a transaction: start time, producer, and partitions.

    Example: `sprawl-admin txn describe payments-1`
    """
    described(
        where, lambda session: describe_transaction(session, name), output, lambda txn: txn.partitions or (), watch
    )


@app.command("producers")
def txn_producers(
    where: Target,
    topic: Annotated[str, Argument(complete=completion.topics)],
    partition: Annotated[int, Argument(min=0)],
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """List the producers of a partition, and the first offset of their open transactions.

    Example: `sprawl-admin txn producers orders 0`
    """
    listed(where, lambda session: list_producers(session, topic, partition), output, watch, narrow=_producer_columns)


def _producer_columns(producer: ListedProducer) -> Cells:
    return {
        "id": producer.id,
        "epoch": producer.epoch,
        "last_timestamp": producer.last_timestamp,
        "open_since_offset": producer.open_since_offset,
    }


@app.command("hanging")
def txn_hanging(
    where: Target,
    topics: Annotated[
        list[str] | None, Argument(help="Topics to check. Default: all.", complete=completion.topics)
    ] = None,
    idle: Annotated[
        int,
        Option(
            "--idle",
            help="List only transactions that have been idle for this many minutes. Use at least the maximum "
            "transaction timeout.",
            min=0,
        ),
    ] = 15,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """List hanging transactions, which their coordinator does not track. They block read_committed consumers.

    Example: `sprawl-admin txn hanging`
    """
    listed(where, lambda session: hanging(session, topics or (), idle * 60_000), output, watch)


@app.command("abort")
def txn_abort(
    where: Target,
    name: Annotated[str | None, Argument(help="The transactional ID.", complete=completion.transactions)] = None,
    hanging: Annotated[
        str | None,
        Option(
            "--hanging",
            help="Abort this hanging transaction, as listed by `txn hanging`. Use instead of a transactional ID.",
            metavar="TOPIC:PARTITION:OFFSET",
        ),
    ] = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Abort an open transaction. This fences its producer, which must initialize again.

    Example: `sprawl-admin txn abort payments-1 --yes`
    """
    if (name is None) == (hanging is None):
        fail("Specify a transactional ID, or --hanging TOPIC:PARTITION:OFFSET.", USAGE)
    place = (hanging or "").rsplit(":", 2)
    if hanging is not None and not (len(place) == 3 and place[0] and all(each.isdecimal() for each in place[1:])):
        fail(f"--hanging {hanging}: expected TOPIC:PARTITION:OFFSET, such as orders:0:1234.", USAGE)

    async def work(session: Session) -> TransactionDescription | ListedProducer:
        if name is not None:
            return await abort(session, name, execute=yes)
        return await abort_at(session, place[0], int(place[1]), int(place[2]), execute=yes)

    show_one(run(where, work), output)
    preview = "nothing was aborted; --yes aborts the transaction, and discards its records for read_committed consumers"
    click.echo("aborted" if yes else preview, err=True)
