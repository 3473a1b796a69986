"""Implements `sprawl recover-quorum`: finds the host's brokers, prints the plan, and checks that the others are
lost.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, closing, suppress

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import SECRET_FILE, secrets_in
from sprawl.base.contract.units import timestamp_text
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real import RealRuntime, run
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import AUTH_FAILURE_BACKOFF, CONNECT_SECONDS
from sprawl.cluster.controller.survivors import PartitionFate, SurvivingPartition
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.voters import Address, ReplicaKey
from sprawl.server.data_directory import directories_of_machine, private_files
from sprawl.server.joining import newcomer_connections
from sprawl.server.recovery.plan import RecoveryPlan, plan_recovery, recover
from sprawl.server.recovery.stopped_nodes import RecoveryRefusedError, stopped_nodes
from sprawl.tiers.bucket.former_objects import former_backup
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.objects.opening import OpenStore, open_store_here
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.bucket_writers import find_writer
from sprawl_protocol.identifiers import text_of


def recover_quorum(
    config: BrokerConfig,
    kept: Collection[int],
    say: Callable[[str], None],
    *,
    execute: bool,
    accept_loss: bool,
    force: bool,
) -> None:
    """Runs a quorum recovery on this host's data directories.

    Raises `RecoveryRefusedError`, `ConfigError`, `OSError`, `ApiError`.
    """
    directories = directories_of_machine(config)
    with private_files(), closing(RealRuntime()) as runtime:
        run(
            recover_nodes(
                config,
                runtime,
                directories,
                kept,
                say,
                open_store_here,
                execute=execute,
                accept_loss=accept_loss,
                force=force,
            )
        )


async def recover_nodes(
    config: BrokerConfig,
    runtime: Runtime,
    directories: Sequence[str],
    kept: Collection[int],
    say: Callable[[str], None],
    open_store: OpenStore,
    *,
    execute: bool,
    accept_loss: bool,
    force: bool = False,
) -> RecoveryPlan | None:
    """Plans and prints the recovery, and applies it if `execute` is set. Raises the errors of `recover_quorum`."""
    async with stopped_nodes(runtime, directories) as nodes, AsyncExitStack() as opened:
        url = config.sprawl_tier_url or next((node.tier_url for node in nodes if node.tier_url), "")

        async def open_bucket() -> ObjectStore:
            store = await open_store(url, runtime)
            opened.push_async_callback(store.close)
            return store

        plan = await plan_recovery(runtime, nodes, kept, open_bucket if url else None)
        if plan is None:
            say("Nothing to recover: the surviving brokers are a majority of the voters. Start them.")
            return None
        for line in describe(plan):
            say(line)
        await _check_lost(config, runtime, plan, say)
        if plan.obstacles and not accept_loss:
            raise RecoveryRefusedError(
                f"{'; '.join(plan.obstacles)}. Compare this plan with that of `sprawl-admin cluster restore`, which "
                "uses all data in the bucket. To recover anyway, add --accept-loss: objects that the recovery does "
                "not use stay in the bucket"
            )
        if execute:
            await _execute(runtime, plan, say, force=force)
        else:
            say("Nothing has changed yet: add --yes.")
        return plan


async def _execute(runtime: Runtime, plan: RecoveryPlan, say: Callable[[str], None], *, force: bool) -> None:
    try:
        if plan.bucket is not None and not force:
            store = plan.bucket.store
            if broker := await find_writer(store, runtime, plan.image.cluster_id, plan.kept):
                raise RecoveryRefusedError(
                    f"the cluster is still running: broker {broker} has just written to {store.url}. Rejoin this host "
                    "to that cluster, or stop the cluster first. To take over the bucket anyway, add --force"
                )
        recovery_id = await recover(runtime, plan)
    except StoreError as problem:
        raise RecoveryRefusedError(f"the bucket cannot be written, so no broker was changed: {problem}") from problem
    say(f"Recovery {recovery_id} is done. Do not run this command on another host.")
    if plan.bucket is not None:
        say(f"The previous backup remains in the bucket under the cluster ID {former_backup(recovery_id)}.")
    say("The surviving brokers now form the cluster. Start them as before, then add hosts with empty directories.")


def describe(plan: RecoveryPlan) -> Iterator[str]:
    """Yields the lines of the plan, the losses first."""
    for fate, heading in (
        (PartitionFate.MAY_LACK_RECORDS, "Partitions that may lack records, because no surviving replica was in sync"),
        (PartitionFate.NO_REPLICA, "Partitions without a surviving replica"),
    ):
        partitions = plan.with_fate(fate)
        yield f"{heading}: {len(partitions) or 'none'}"
        yield from _losses(partitions)
    if any(part.fate is not PartitionFate.COMPLETE for part in plan.partitions):
        yield (
            "Warning: transactions committed after the last surviving record of an affected partition may be "
            "incomplete."
        )
        yield "  Their records in other partitions remain. Before consumers start, compare the topics and offsets that"
        yield "  your transactions write together, and produce the missing records again."
        yield "Warning: new records reuse the offsets of lost ones. Groups and share groups that are past these offsets"
        yield "  would skip the new records: rewind such groups with `sprawl-admin group seek` before producers start."
    yield f"Partitions with a replica that was in sync: {len(plan.with_fate(PartitionFate.COMPLETE))}"
    heard = timestamp_text(plan.caught_up_ms) if plan.caught_up_ms else "an unknown time"
    yield f"  They have all records that were acknowledged with acks=all before {heard}."
    yield f"This host last had contact with a controller at {heard}. Later changes are unknown."
    yield "  If the other hosts kept running, their later records, offsets, schemas, topics and settings may be lost,"
    yield "  and their atomic commits may be incomplete. Transactional producers must initialize again."
    if plan.bucket is not None:
        taken = sum(part.from_bucket for part in plan.partitions)
        yield f"Bucket: {plan.bucket.store.url} supplies {taken} offsets that this host's logs lack"
        for (group, topic, index), offset in sorted(plan.logs.moved_offsets.items()):
            yield f"  Group {group!r} is rewound to offset {offset} of {topic}-{index}, as in a restore."
    elif plan.obstacles:
        yield (
            "Bucket: not read. Tiered and diskless topics may lack any record that was uploaded after this host's "
            "last contact with a controller."
        )
    yield from plan.defaults.report
    for obstacle in plan.obstacles:
        yield f"Warning: {obstacle}"
    yield (
        f"Metadata: epoch {plan.image.epoch}, offset {plan.image.offset}, from broker {plan.source.key.node_id}; its "
        f"voters are {_listed(plan.voters.ids)}"
    )
    yield f"Brokers that form the new cluster: {_listed([*plan.nodes, *plan.kept])}"
    yield f"Brokers that are removed permanently: {_listed({key.node_id for key in plan.lost}) or 'none'}"


def _losses(partitions: Sequence[SurvivingPartition]) -> Iterator[str]:
    """Yields a line for each partition of users, and one for each internal topic."""
    internal: dict[str, list[int]] = defaultdict(list)
    for part in sorted(partitions, key=lambda part: (part.topic.name, part.index)):
        name = f"{part.topic.name}-{part.index}"
        if part.topic.name in STATE_TOPICS:
            internal[part.topic.name].append(part.index)
        elif part.end_offset is None:
            yield f"  {name}: continues with the records on broker {' or '.join(map(str, part.eligible))}"
        elif part.end_offset:
            yield f"  {name}: has the records before offset {part.end_offset}, and resumes from that offset"
            if part.may_diverge:
                yield "    The newest of these records may differ from those that a later leader acknowledged."
        else:
            yield f"  {name}: begins empty, at offset 0"
    for name, indexes in internal.items():
        yield f"  {name} ({STATE_TOPICS[name].holds}): partitions {_listed(indexes)}"


async def _check_lost(config: BrokerConfig, runtime: Runtime, plan: RecoveryPlan, say: Callable[[str], None]) -> None:
    """Checks that no broker that would be abandoned still responds at its last address.

    Raises `RecoveryRefusedError`.
    """
    paths = (config.secret_file, f"{plan.source.directory}/{SECRET_FILE}")
    path = next((path for path in paths if runtime.files.exists(path)), None)
    if path is None:
        say("  Cannot check whether they are still running without the cluster secret: add --secret-file.")
        return
    peers = newcomer_connections(config, runtime, ClusterSecrets(*secrets_in(runtime.files.read_bytes(path), path)))

    async def runs(key: ReplicaKey) -> bool | None:
        """Returns None if a process listens there, but does not prove its identity."""
        address = plan.address_of(key.node_id)
        if address is None or not await _accepts_connections(runtime, address):
            return False
        for _ in range(2):  # the second attempt begins with TLS if the first did not
            with suppress(ClientError):
                return (await peers.identity_at(*address)).directory_id == text_of(key.directory_id)
            await sleep(AUTH_FAILURE_BACKOFF)
        return None

    try:
        verdicts = dict(zip(plan.lost, await asyncio.gather(*map(runs, plan.lost)), strict=True))
    finally:
        await peers.close()
    if running := [str(key.node_id) for key, verdict in verdicts.items() if verdict]:
        raise RecoveryRefusedError(
            f"these brokers are still running: {', '.join(running)}. Stop them. To keep their records, add --keep "
            f"{','.join(running)}"
        )
    if unknown := [key.node_id for key, verdict in verdicts.items() if verdict is None]:
        say(
            f"  Warning: a process is listening at the last known address of {_listed(unknown)}. Check that it is "
            "not a lost broker."
        )
    else:
        say("  None of them responds at its last known address.")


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
