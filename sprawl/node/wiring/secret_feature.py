"""Reloads the cluster secret file while the broker runs (`base/security/cluster_secrets.py` has the rules).

A broker with a single secret only reads its file, and sends nothing.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import secrets_in
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.secret_rotation import NODE_SECRETS, SESSION_VOUCHERS, NodeSecrets, SecretRotation
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.base.security.cluster_secrets import fingerprint
from sprawl.base.security.peers import PeerSession
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.feature_hooks import FeatureHooks
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 10.0
_STEP_SECONDS: Final = 2.0
_ROTATION: Final = MetadataMap("cluster secret", key_type=str, value_type=int)
_SEEN: Final = "rotating"
"""Key for the latest time at which the controller had several secrets, to the hour."""
_HOUR_MS: Final = 3_600_000


class SecretFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, hooks: FeatureHooks) -> None:
        self._sealed = hooks.sealed_metadata
        self._node = node
        self._metadata = metadata
        self._secrets = node.secrets
        self._file_changed = asyncio.Event()
        self._reading = asyncio.Lock()
        self._has_joined = False
        self.problem = ""
        """Reason why the file cannot be used; empty if it can."""
        metadata.calls.serve(NODE_SECRETS, self._describe)
        metadata.calls.serve(SESSION_VOUCHERS, self._vouch)

    async def start(self) -> None:
        self._has_joined = True

    @property
    def is_rotating(self) -> bool:
        return len(self._secrets.accepted) > 1

    async def follow_file(self) -> None:
        """Watches the secret file. It begins before `start`, which a broker with an outdated file never reaches."""
        while True:
            self._file_changed.clear()
            if self.is_rotating:
                await self._step()
            await wait_for_event(self._file_changed, _STEP_SECONDS if self.is_rotating else _POLL_SECONDS)
            await self._read_file()

    async def rotation(self, user: Requester | None) -> SecretRotation:
        """Collects the rotation status from all brokers. Raises `ApiError`."""
        answers = await self._metadata.calls.ask(NODE_SECRETS, NoQuery(), user)
        image = self._node.image()
        return SecretRotation(
            nodes=list(answers.by_node.values()),
            silent=sorted(image.brokers.keys() - answers.by_node.keys()),
            is_recent=self._ms_since_rotation(image) < 24 * _HOUR_MS,
        )

    async def _read_file(self) -> None:
        runtime, path = self._node.runtime, self._node.config.secret_file
        try:
            async with self._reading:
                in_file = secrets_in(await runtime.in_thread(lambda: runtime.files.read_bytes(path)), path)
        except (OSError, ConfigError) as problem:
            if self.problem != str(problem):
                log.warning("the cluster secret file is unusable; correct it before the next restart: %s", problem)
            self.problem = str(problem)
            return
        self.problem = ""
        if in_file != self._secrets.in_file:
            log.info("cluster secret: %s now has %s", path, " and ".join(map(fingerprint, in_file)))
            self._secrets.take_file(in_file)
            self._file_changed.set()

    async def _step(self) -> None:
        node, secrets = self._node, self._secrets
        if node.quorum.is_active_controller:
            try:
                await self._metadata.controller.commit(lambda context: self._records(context.image))
            except ApiError as problem:
                log.info("cluster secret: the metadata is not updated yet, retrying: %s", problem)
        nodes = sorted(node.image().brokers.keys() - {node.identity.node_id})
        answers = await self._metadata.calls.ask(NODE_SECRETS, NoQuery(), nodes=nodes or node.quorum.other_nodes())
        others = list(answers.by_node.values())
        silent = [broker for broker in node.image().brokers.values() if broker.id in answers.silent]
        active_answered = self._has_joined and all(broker.fenced for broker in silent)
        signing, accepted = secrets.signing, secrets.accepted
        if not self._has_joined:
            secrets.begin_anew()
        elif active_answered and secrets.accepted != secrets.in_file and await self._renew_sessions(others):
            secrets.forget_unused({*self._sealing_links(), *(other.signing for other in others)})
        secrets.choose_signing(others, all_answered=active_answered and not silent, active_answered=active_answered)
        if secrets.signing != signing:
            log.info("cluster secret: the broker now signs with %s", fingerprint(secrets.signing))
        if forgotten := [fingerprint(secret) for secret in accepted if secret not in secrets.accepted]:
            log.info("cluster secret: the broker no longer accepts %s", " and ".join(forgotten))
            node.peers.end_revoked()
            await node.listeners.end_revoked_sessions()

    async def _renew_sessions(self, others: list[NodeSecrets]) -> bool:
        """Returns True if all these nodes have vouched for their connections."""
        answers = await self._metadata.calls.ask(SESSION_VOUCHERS, NoQuery(), nodes=[other.node for other in others])
        vouchers = set(answers.rows())
        async for session in cooperatively(self._sessions()):
            session.renew(self._secrets.signing, vouchers)
        return not answers.silent

    async def _vouch(self, asker: Requester, _: NoQuery) -> list[str]:
        check_access(self._metadata.authorizer, asker, Operation.CLUSTER_ACTION, CLUSTER)
        shared = [session for session in self._sessions() if str(session.peer.node_id) == asker.principal.name]
        return [session.voucher(self._secrets.signing) async for session in cooperatively(shared)]

    def _sessions(self) -> list[PeerSession]:
        return [*self._node.peers.sessions(), *self._node.listeners.peer_sessions()]

    def _records(self, image: MetadataImage) -> list[MetadataRecord]:
        """Encrypts sealed metadata with the signing secret, and records the time of the rotation."""
        records = [record for sealed in self._sealed for record in sealed.resealing_records(image)]
        if self._ms_since_rotation(image) > _HOUR_MS:
            records.append(_ROTATION.put(_SEEN, self._node.runtime.clock.agreed_ms()))
        return records

    def _ms_since_rotation(self, image: MetadataImage) -> int:
        return self._node.runtime.clock.agreed_ms() - (_ROTATION.get(image, _SEEN) or 0)

    def _sealing_links(self) -> list[str]:
        image = self._node.image()
        return sorted({fingerprint(secret) for sealed in self._sealed for secret in sealed.secrets_in_use(image)})

    async def _describe(self, user: Requester, _: NoQuery) -> NodeSecrets:
        check_access(self._metadata.authorizer, user, Operation.DESCRIBE, CLUSTER)
        await self._read_file()
        return NodeSecrets(
            node=self._node.identity.node_id,
            file=self._node.config.secret_file,
            in_file=list(map(fingerprint, self._secrets.in_file)),
            accepted=list(map(fingerprint, self._secrets.accepted)),
            signing=fingerprint(self._secrets.signing),
            sealing_links=self._sealing_links(),
            problem=self.problem,
        )
