"""Runs `sprawl recover-quorum`: finds the nodes of a machine, prints the plan, and checks that the others are lost."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import closing, suppress

from sprawl.config.broker import BrokerConfig
from sprawl.config.identity import SECRET_FILE, secret_in
from sprawl.controller.survivors import PartitionFate, SurvivingPartition
from sprawl.metadata.cluster_state import STATE_TOPICS
from sprawl.metadata.image import TIER_TOPIC
from sprawl.metadata.voters import Address, ReplicaKey
from sprawl.node.quorum_recovery import RecoveryPlan, RecoveryRefusedError, plan_recovery, recover, stopped_nodes
from sprawl.runtime import Runtime
from sprawl.runtime.real import RealRuntime, run
from sprawl.server.data_directory import directories_of_machine, private_files
from sprawl.server.joining import newcomer_connections
from sprawl.wire.client import ClientError
from sprawl.wire.peers import CONNECT_SECONDS, REFUSED_COOL_DOWN
from sprawl_protocol.identifiers import text_of


def recover_quorum(
    config: BrokerConfig, kept: Collection[int], say: Callable[[str], None], *, execute: bool, accept_loss: bool
) -> None:
    """Raises `RecoveryRefusedError`, `ConfigError`, `OSError`, `ApiError`."""
    directories = directories_of_machine(config)
    with private_files(), closing(RealRuntime()) as runtime:
        run(recover_nodes(config, runtime, directories, kept, say, execute=execute, accept_loss=accept_loss))


async def recover_nodes(
    config: BrokerConfig,
    runtime: Runtime,
    directories: Sequence[str],
    kept: Collection[int],
    say: Callable[[str], None],
    *,
    execute: bool,
    accept_loss: bool,
) -> None:
    """Raises as `recover_quorum`."""
    async with stopped_nodes(runtime, directories) as nodes:
        plan = await plan_recovery(runtime, nodes, kept)
        if plan is None:
            say("Nothing to recover: the surviving nodes are a majority of the voters. Start them.")
            return
        for line in describe(plan):
            say(line)
        await _check_lost(config, runtime, plan, say)
        if plan.endangers_tier and not accept_loss:
            raise RecoveryRefusedError(
                f"{TIER_TOPIC} may lack records, so the cluster would delete the segments in the bucket that it "
                "does not know. Restore the cluster from the bucket instead (`sprawl-admin cluster restore`), or "
                "copy the bucket and add --accept-loss"
            )
        if not execute:
            say("Nothing has changed yet: add --yes.")
            return
        await recover(plan)
        say("The survivors are the cluster now. Start them as before, then add machines with empty directories.")


def describe(plan: RecoveryPlan) -> Iterator[str]:
    """Yields the lines of the plan, the losses first."""
    for fate, heading in (
        (PartitionFate.MAY_LACK_RECORDS, "Partitions that may lack records, because no surviving replica was in sync"),
        (PartitionFate.NO_REPLICA, "Partitions without a replica left"),
    ):
        partitions = plan.with_fate(fate)
        yield f"{heading}: {len(partitions) or 'none'}"
        yield from _losses(partitions)
    if any(part.fate is not PartitionFate.COMPLETE for part in plan.partitions):
        yield "Warning: committed transactions may be split, from the time of the last record in such a partition."
        yield "  Other partitions keep their part. Before consumers start, compare the topics and group offsets that"
        yield "  your transactions write together, and produce the missing records again."
    yield f"Partitions with a replica that was in sync: {len(plan.with_fate(PartitionFate.COMPLETE))}"
    yield "  They have all records that were acknowledged with acks=all while this machine was in the cluster."
    yield "  If the other machines went on without it, their later records, topics and settings are lost."
    yield (
        f"Metadata: epoch {plan.image.epoch}, offset {plan.image.offset}, from node {plan.source.key.node_id}; "
        f"its voters are {_listed(plan.voters.ids)}"
    )
    yield f"Nodes that become the cluster: {_listed([*plan.nodes, *plan.kept])}"
    yield f"Nodes that are given up for good: {_listed({key.node_id for key in plan.lost}) or 'none'}"


def _losses(partitions: Sequence[SurvivingPartition]) -> Iterator[str]:
    """Yields a line for each partition of users, and one for each internal topic."""
    internal: dict[str, list[int]] = defaultdict(list)
    for part in sorted(partitions, key=lambda part: (part.topic.name, part.index)):
        name = f"{part.topic.name}-{part.index}"
        if part.topic.name in STATE_TOPICS:
            internal[part.topic.name].append(part.index)
        elif part.end_offset is None:
            yield f"  {name}: continues with the records on node {' or '.join(map(str, part.eligible))}"
        elif part.end_offset:
            yield f"  {name}: has the records before offset {part.end_offset}, and continues there"
        else:
            yield f"  {name}: begins empty, at offset 0"
    for name, indexes in internal.items():
        yield f"  {name} ({STATE_TOPICS[name].holds}): partitions {_listed(indexes)}"


async def _check_lost(config: BrokerConfig, runtime: Runtime, plan: RecoveryPlan, say: Callable[[str], None]) -> None:
    """Raises `RecoveryRefusedError` if a node that would be given up answers from its last address."""
    paths = (config.secret_file, f"{plan.source.directory}/{SECRET_FILE}")
    path = next((path for path in paths if runtime.files.exists(path)), None)
    if path is None:
        say("  Not checked whether they still run, because the cluster's secret is not here: add --secret-file.")
        return
    peers = newcomer_connections(config, runtime, secret_in(runtime.files.read_bytes(path), path))

    async def runs(key: ReplicaKey) -> bool | None:
        """Returns None if a process listens there, but does not prove its identity."""
        address = plan.address_of(key.node_id)
        if address is None or not await _accepts_connections(runtime, address):
            return False
        for _ in range(2):  # the second attempt begins with TLS if the first did not
            with suppress(ClientError):
                return (await peers.identity_at(*address)).directory_id == text_of(key.directory_id)
            await sleep(REFUSED_COOL_DOWN)
        return None

    try:
        verdicts = dict(zip(plan.lost, await asyncio.gather(*map(runs, plan.lost)), strict=True))
    finally:
        await peers.close()
    if running := [str(key.node_id) for key, verdict in verdicts.items() if verdict]:
        raise RecoveryRefusedError(
            f"these nodes still run: {', '.join(running)}. Stop them. To keep their records, add "
            f"--keep {','.join(running)}"
        )
    if unknown := [key.node_id for key, verdict in verdicts.items() if verdict is None]:
        say(f"  Warning: a process listens at the last address of {_listed(unknown)}. Check that it is no lost node.")
    else:
        say("  None of them answers at its last address.")


async def _accepts_connections(runtime: Runtime, address: Address) -> bool:
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            transport, _ = await runtime.network.connect(asyncio.Protocol, address.host, address.port)
    except OSError:  # a timeout, too
        return False
    transport.abort()
    return True


def _listed(numbers: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(numbers)))
