"""Connects schema validation to the produce path. The validator is imported when the first record needs it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec import structs

from sprawl.base.config.topics import TopicConfig
from sprawl.base.config.validation import SchemaRule
from sprawl.base.contract.topic_activity import SCHEMA_REFUSALS, NodeSchemaRefusal
from sprawl.base.contract.topics import OneTopic
from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.security.access import Operation, Requester, check_access, topic
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.features.validation.produced_batch import ProducedBatch
from sprawl.features.validation.refusals import SchemaRefusals
from sprawl.node.services import OptionalFeature, Services
from sprawl_protocol.records import BatchHeader

if TYPE_CHECKING:
    from sprawl.features.validation.validator import SchemaValidator


class ValidationFeature(OptionalFeature):
    def __init__(self, node: Services) -> None:
        super().__init__(node)
        metadata = node.metadata
        self._registry = node.registry
        self._authorizer = metadata.authorizer
        self._validator: SchemaValidator | None = None
        self._in_use = asyncio.Event()
        self.refusals = SchemaRefusals()
        metadata.calls.serve(SCHEMA_REFUSALS, self._latest_refusals)
        node.quorum.subscribe(self._forget_deleted_topics)
        node.hooks.check_schemas = self.check

    def register_metrics(self, registry: Registry) -> None:
        registry.table(
            "sprawl_schema_refused_records_total",
            "Produced records that a topic rejected because they violate its schema rules.",
            ("topic", "client_id"),
            lambda: list(self.refusals.counts.items()),
            kind="counter",
        )

    def check(
        self, client: RequestContext, partition: Partition, data: memoryview, header: BatchHeader
    ) -> Callable[[], Awaitable[None]] | None:
        """Returns None if the batch may be appended, or else the rest of the check, which raises `ApiError`."""
        config = partition.config
        rules = self._rules(partition.topic, config)
        if not rules or _has_dead_letters(client, config, header):
            return None
        batch = ProducedBatch(partition.topic, data, header, rules)
        if self._validator is not None and self._validator.passes_fast_path(batch):
            return None
        return partial(self._check, batch, client)

    def rules_of(self, name: str) -> list[tuple[str, SchemaRule]]:
        """Returns the rules for the records of a topic, each with the name of the topic that has it."""
        config = self._config_of(name)
        return self._rules(name, config) if config.may_validate_schemas else []

    def _rules(self, name: str, config: TopicConfig) -> list[tuple[str, SchemaRule]]:
        rules = [(name, rule) for rule in config.schema_rules]
        if target := config.sprawl_deliver_to:
            rules += [(target, rule) for rule in self._config_of(target).schema_rules]
        return rules

    def _config_of(self, name: str) -> TopicConfig:
        return self.services.settings.topic(self.services.image(), name)

    async def _check(self, batch: ProducedBatch, client: RequestContext) -> None:
        await (self._validator or await self._new_validator()).check(batch, client)

    async def _new_validator(self) -> SchemaValidator:
        await import_in_thread(self.services.runtime.in_thread, "sprawl.features.validation.validator")
        from sprawl.features.validation.subjects import SubjectLookup
        from sprawl.features.validation.validator import SchemaValidator  # compiles large patterns

        if self._validator is None:  # another producer may have been quicker
            lookup = SubjectLookup(self._registry.addresses(), self._registry.record_schemas())
            self._validator = SchemaValidator(lookup, self.refusals, self.services.runtime)
            self._in_use.set()
        return self._validator

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"schema validation": self._run()}

    async def _run(self) -> None:
        await self._in_use.wait()
        assert self._validator is not None, "it is in use"
        await self._validator.run()

    async def _latest_refusals(self, requester: Requester, query: OneTopic) -> list[NodeSchemaRefusal]:
        check_access(self._authorizer, requester, Operation.DESCRIBE, topic(query.topic))
        node_id = self.services.identity.node_id
        return [NodeSchemaRefusal(**structs.asdict(refusal), node=node_id) for refusal in self.refusals.of(query.topic)]

    def _forget_deleted_topics(self, before: MetadataImage, after: MetadataImage) -> None:
        for name in self.refusals.topics:
            if name not in after.topics:
                self.refusals.forget(name)


def _has_dead_letters(client: RequestContext, config: TopicConfig, header: BatchHeader) -> bool:
    """Returns True for a node's batch of dead letters. These have the schemas of other topics, or broken content.

    Nodes also write the copies of delay topics, but in transactions.
    """
    return config.errors_deadletterqueue_group_enable and client.peer is not None and not header.is_transactional
