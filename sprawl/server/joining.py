"""Prepares the empty data directory of a host that joins a cluster, given only a seed and the cluster secret.

The seed proves that it also has the secret, and returns the cluster ID. Unless `node.id` is set, the controller
reserves IDs for the host's brokers.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import secrets_in
from sprawl.base.config.listeners import Seed
from sprawl.base.config.members import members_of, with_first_id
from sprawl.base.contract.nodes import RESERVE_NODE_IDS, WantedNodeIds
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real import RealRuntime, run
from sprawl.base.security.access import Principal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.peers import STRANGER
from sprawl.base.wire.certificates import Certificates
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.node_encryption import NodeEncryption
from sprawl.base.wire.peers import PeerConnections, PeerRefusedError
from sprawl.cluster.calls.envelopes import call_envelope, opened_answer
from sprawl.server.data_directory import prepare, prepare_all, read_secret
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import EnvelopeResponse

log = logging.getLogger(__name__)

_WAIT_LIMIT_SECONDS: Final = 300.0
"""Seconds for which the seeds may be down, because machines that are set up together start in any order."""
_PAUSE: Final = 1.0
_REQUEST_TIMEOUT: Final = 15.0


def join(config: BrokerConfig, nodes: int | None) -> BrokerConfig:
    """Formats the directories of `nodes` nodes, or of a single one. Returns the settings with the first node's id.

    Raises `ConfigError`, `OSError`.
    """
    secret = read_secret(config.secret_file)
    cluster_id, first_id = run(
        ask_seeds(config, RealRuntime(), ClusterSecrets(*secrets_in(secret, config.secret_file)), nodes or 1)
    )
    config = with_first_id(config, first_id)
    if nodes is None:
        prepare(config, cluster_id, secret)
    else:
        prepare_all(config, members_of(config, nodes, ""), cluster_id, secret)
    log.info("joining cluster %s with node IDs starting at %d", cluster_id, first_id)
    return config


async def ask_seeds(config: BrokerConfig, runtime: Runtime, secrets: ClusterSecrets, nodes: int) -> tuple[str, int]:
    """Returns the cluster's id and the id of the first node. Raises `ConfigError`."""
    peers = newcomer_connections(config, runtime, secrets)
    deadline = runtime.clock.monotonic() + _WAIT_LIMIT_SECONDS
    problems: dict[Seed, str] = {}
    try:
        while runtime.clock.monotonic() < deadline:
            for seed in config.seeds:
                try:
                    return await _ask(config, peers, seed, nodes)
                except (ApiError, ClientError) as problem:
                    if _is_final(problem):
                        raise _not_joined(config, str(problem)) from problem
                    if problems.get(seed) != str(problem):
                        log.warning("seed %s: not joined yet, retrying: %s", seed, problem)
                    problems[seed] = str(problem)
            await sleep(_PAUSE)
    finally:
        await peers.close()
    raise _not_joined(config, f"no response for {_WAIT_LIMIT_SECONDS:g} s: {'; '.join(problems.values())}")


def newcomer_connections(config: BrokerConfig, runtime: Runtime, secrets: ClusterSecrets) -> PeerConnections:
    """Returns connections to brokers for a process that is not a broker itself. Raises `ConfigError`."""
    return PeerConnections(runtime, STRANGER, secrets, lambda _: None, _encryption(config, runtime))


async def _ask(config: BrokerConfig, peers: PeerConnections, seed: Seed, nodes: int) -> tuple[str, int]:
    """Returns a seed's cluster ID and the first node ID, which it reserves unless one is configured.

    Raises `ApiError`, `ClientError`.
    """
    cluster_id = (await peers.identity_at(seed.host, seed.port)).cluster_id
    if config.id_given:
        return cluster_id, config.id
    request = call_envelope(RESERVE_NODE_IDS, WantedNodeIds(nodes), Principal("Node", "joining"))
    answer = await peers.request_at(seed.host, seed.port, request, expect=EnvelopeResponse, timeout=_REQUEST_TIMEOUT)
    return cluster_id, opened_answer(RESERVE_NODE_IDS, answer)


def _encryption(config: BrokerConfig, runtime: Runtime) -> NodeEncryption | None:
    """Sets up TLS with the first listener's certificate, as the brokers will. Raises `ConfigError`."""
    if not runtime.network.encrypts:
        return None
    first = config.endpoints[0]
    if not first.encrypted:
        return NodeEncryption()
    own = Certificates(config, runtime).of_listener(first.name, config.asks_for_certificate(first))
    return NodeEncryption(lambda: own, lambda *_: True)


def _is_final(problem: ApiError | ClientError) -> bool:
    """Returns True for a wrong secret or address, and for a cluster that cannot reserve ids."""
    if isinstance(problem, ApiError):
        return problem.code is ErrorCode.INVALID_REQUEST
    return isinstance(problem, PeerRefusedError)


def _not_joined(config: BrokerConfig, reason: str) -> ConfigError:
    return ConfigError(
        "sprawl.seeds",
        ",".join(config.sprawl_seeds),
        f"cannot join the cluster: {reason.replace(str(STRANGER), 'this machine')}",
        config.sources.get("sprawl.seeds", ""),
    )
