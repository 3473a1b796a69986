"""Implements `sprawl-admin table run`, which writes a topic of any Kafka cluster to a bucket or a directory."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

from sprawl.admin.session import Session
from sprawl.admin.tier_access import exit_code_of
from sprawl.base.client.topic_client import Leader, error_code
from sprawl.base.config.formats import ValueFormat
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import NotConnectedError
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.iceberg.table_store import TableStore, location, open_table_store
from sprawl.features.tables.iceberg.topic_table import Lake
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.table_writer import LayoutConflict, TableWriter, WriterProgress, WriterSettings
from sprawl.features.tables.writer.topic_reader import LostRecords, TopicReader
from sprawl.operations.configs import visible_topic_config
from sprawl.operations.errors import USAGE, ClusterRefusedError
from sprawl.operations.offsets import leaders_of
from sprawl.operations.records.topic_registry import TopicRegistry
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.registry import SchemaRegistry
from sprawl.records.schemas.settings import RegistrySettings
from sprawl.tiers.objects.deletion import without_history
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.objects.opening import open_store_here
from sprawl.tiers.objects.urls import BadUrl
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import MetadataRequest, MetadataRequestTopic, MetadataResponse


class SessionRequests:
    """Adapts an admin session to the table writer's interface."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int | None = None, *, version: int | None = None
    ) -> R:
        try:
            return await self._session.ask(message, answer, broker, version=version)
        except ClusterRefusedError as problem:  # the broker is gone: look for the present leader
            raise NotConnectedError(str(problem)) from None

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        (found,) = (await self.ask(request, MetadataResponse, version=12)).topics
        if found.error_code:
            raise ApiError(error_code(found.error_code), topic)
        leaders = {
            partition.partition_index: Leader(partition.leader_id, partition.leader_epoch)
            for partition in found.partitions
        }
        return found.topic_id if found.topic_id.int else None, leaders

    async def coordinator(self, group: str) -> int:
        try:
            return await self._session.coordinator(group)
        except ClusterRefusedError as problem:
            raise NotConnectedError(str(problem)) from None


async def write_table(
    session: Session,
    topic: str,
    url: str,
    settings: WriterSettings,
    registry: RegistrySettings | None,
    *,
    once: bool,
) -> WriterProgress:
    """Writes a topic's table from outside the cluster. Raises `ClusterRefusedError`, `ClientError`."""
    runtime = RealRuntime()
    reader = TopicReader(SessionRequests(session), topic)
    store: TableStore | None = None
    try:
        await reader.open()
        store = await open_table_store(url, runtime, open_store_here)
        lake = Lake(store, location(url), runtime, confirm=without_history)
        await lake.open(topic, reader.id)  # so that a wrong address ends the command
        converter = ConverterProcess(runtime)
        try:
            place_of_schemas = registry or await _own_registry(session)
            schemas = (
                None
                if place_of_schemas is None
                else CompiledSchemas(SchemaRegistry(place_of_schemas, runtime), runtime)
            )
            if schemas is None and settings.mode is TableMode.VALUE_SCHEMA_LATEST:
                raise ClusterRefusedError(
                    f"--mode {settings.mode} needs a schema registry: specify it with --schema-registry", USAGE
                )
            writer = TableWriter(
                reader, lake, converter, runtime, await _with_formats(session, topic, settings), schemas
            )
            await writer.run(once=once)
            return writer.progress
        finally:
            await converter.stop()
    except ApiError as problem:
        raise ClusterRefusedError.of(topic, problem.code, problem.message) from None
    except (BadUrl, LayoutConflict) as problem:
        raise ClusterRefusedError(str(problem), USAGE) from None
    except StoreError as problem:
        raise ClusterRefusedError(str(problem), exit_code_of(problem)) from None
    except LostRecords as problem:
        raise ClusterRefusedError(
            f"{problem}. The table contains rows for the lost records: use --drop-lost to delete the rows and continue"
        ) from None
    except OSError as problem:
        raise ClusterRefusedError(str(problem)) from None
    finally:
        if store is not None:
            await store.close()


async def _with_formats(session: Session, topic: str, settings: WriterSettings) -> WriterSettings:
    """Adds the topic's format settings, so that all tables of a topic have the same rows."""
    config = await visible_topic_config(session, topic)
    return replace(settings, keys=config.key_settings, value_format=ValueFormat(config.sprawl_value_format))


async def _own_registry(session: Session) -> TopicRegistry | None:
    """Returns the cluster's built-in registry, or None if it has none."""
    return TopicRegistry(session) if await leaders_of(session, [SCHEMAS_TOPIC], all_there=False) else None
