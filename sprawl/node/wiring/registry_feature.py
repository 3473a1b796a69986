"""The schema registry, which responds locally or forwards to the leader of its topic."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sprawl.base.contract.schemas import ASK_REGISTRY
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl.node.wiring.tiers_feature import TiersFeature
from sprawl.records.schemas.settings import RegistrySettings, registry_settings
from sprawl.registry.service import OwnRegistry, RegistryService

if TYPE_CHECKING:
    from sprawl.records.schemas.compiled import CompiledSchemas
    from sprawl.records.schemas.registry import RegistryAddress


class RegistryFeature(NodeFeature):
    def __init__(
        self, node: NodeParts, metadata: MetadataFeature, tiers: TiersFeature, records: RecordsFeature
    ) -> None:
        self._node = node
        self.service = RegistryService(
            metadata.topic_dependencies,
            records.router,
            metadata.authorizer,
            node.runtime.in_thread,
            metadata.calls,
            metadata.audit.done,
            None if tiers.service is None else tiers.service.back_up_schemas,
        )
        metadata.calls.serve(ASK_REGISTRY, self.service.serve)

    def record_schemas(self) -> CompiledSchemas:
        """Returns the schemas of the cluster, or of the registry that `sprawl.schema.registry.url` names."""
        from sprawl.records.schemas.compiled import CompiledSchemas
        from sprawl.records.schemas.registry import SchemaRegistry

        runtime = self._node.runtime
        return CompiledSchemas(SchemaRegistry(self._outside() or self._own(), runtime), runtime)

    def addresses(self) -> list[RegistryAddress]:
        """Returns the ways to ask the same registry."""
        from sprawl.records.schemas.registry import RegistryUrl

        outside = self._outside()
        if outside is None:
            return [self._own()]
        return [RegistryUrl(url, outside, self._node.runtime) for url in outside.urls]

    def _own(self) -> OwnRegistry:
        return OwnRegistry(self.service, self._node.identity.node_id)

    def _outside(self) -> RegistrySettings | None:
        return registry_settings({"schema.registry.url": self._node.present().sprawl_schema_registry_url})
