"""Access control: ACLs, SCRAM users and delegation tokens.

`BrokerNode` sets up authentication before it has metadata.
"""

from __future__ import annotations

from collections.abc import Coroutine, Iterable, Mapping
from typing import Any

from sprawl.base.security.scram import TokenPasswords
from sprawl.broker.handlers.acls import AclHandlers
from sprawl.broker.handlers.api import ApiHandlers
from sprawl.broker.handlers.credentials import ScramUserHandlers, TokenHandlers
from sprawl.cluster.controller.security_changes import AclChanges, TokenLifetimes
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.initial_users import warn_if_without_effect
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl_protocol.identifiers import new_uuid, text_of


class LoginsFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature) -> None:
        self._node, self._controller, self._access = node, metadata.controller, metadata.authorizer

    def handlers(self) -> Iterable[ApiHandlers]:
        image, access = self._node.image, self._access
        config, runtime = self._node.config, self._node.runtime
        return (
            AclHandlers(AclChanges(self._node.quorum, runtime), image, access),
            ScramUserHandlers(self._controller, image, access),
            TokenHandlers(
                self._controller,
                image,
                TokenPasswords(config.delegation_token_secret_key),
                TokenLifetimes(config.delegation_token_max_lifetime_ms, config.delegation_token_expiry_time_ms),
                access,
                runtime.clock,
                lambda: text_of(new_uuid(runtime.token_bytes)),
            ),
        )

    async def start(self) -> None:
        node = self._node
        if node.config.sprawl_initial_users_file:
            await warn_if_without_effect(node.config.sprawl_initial_users_file, node.image().security, node.runtime)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        config = self._node.config
        tasks = {"revoked sessions": self._end_revoked_sessions()} if config.logins else {}
        if config.delegation_token_secret_key:
            interval = config.delegation_token_expiry_check_interval_ms / 1000
            tasks["delegation tokens"] = self._controller.remove_expired_tokens(interval)
        return tasks

    async def _end_revoked_sessions(self) -> None:
        def has_other_credentials(image: MetadataImage) -> bool:
            return image.security.scram is not checked.scram or image.security.tokens is not checked.tokens

        while True:
            checked = self._node.image().security
            await self._node.listeners.end_revoked_sessions()
            await self._node.quorum.until(has_other_credentials)
