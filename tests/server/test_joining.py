"""A machine joins a cluster with a seed and the secret alone."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import SECRET_FILE, secrets_in
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.server import joining
from sprawl.server.data_directory import must_join, with_ids_of_directories
from tests.scenarios.cluster_state import controller
from tests.simulated_cluster import run_cluster
from tools.simulate.cluster import CLUSTER_ID, DIRECTORY, SimulatedCluster


def test_machines_that_join_together_get_different_ids_through_any_node() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        def ask(seed: str, nodes: int, key: bytes = b"", **settings: str):
            config = BrokerConfig.of({"sprawl.seeds": f"{seed}:9092", **settings})
            return joining.ask_seeds(config, cluster.world.driver.runtime, ClusterSecrets(key or secret), nodes)

        (secret,) = secrets_in(cluster.members[1].machine.runtime.files.read_bytes(f"{DIRECTORY}/{SECRET_FILE}"), "")
        early = asyncio.gather(ask("n1", 3), ask("n2", 3), ask("n3", 3))
        await asyncio.sleep(3)
        cluster.start()
        assert sorted(await early) == [(CLUSTER_ID, 101), (CLUSTER_ID, 201), (CLUSTER_ID, 301)]
        await asyncio.sleep(5)
        (await controller(cluster)).crash()
        seed = cluster.up[0].name
        assert [(await ask(seed, nodes))[1] for nodes in (128, 1)] == [401, 601]
        assert await ask(seed, 3, **{"node.id": "7"}) == (CLUSTER_ID, 7)
        with pytest.raises(ConfigError, match="and this machine have different cluster secrets"):
            await ask(seed, 3, b"x" * 32)

    run_cluster(story, 3, limit=120, start=False)


def test_later_starts_use_the_ids_of_the_first_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask_seeds(*_: object) -> tuple[str, int]:
        return CLUSTER_ID, 201

    monkeypatch.setattr(joining, "ask_seeds", ask_seeds)
    secret, data = tmp_path / "secret", tmp_path / "data"
    config = BrokerConfig.of(
        {"log.dirs": str(data), "sprawl.seeds": "127.0.0.1:1", "sprawl.cluster.secret.file": str(secret)}
    )
    assert not must_join(config), "there is no secret"
    secret.write_text("x" * 44)
    assert must_join(config)
    joining.join(config, 2)
    assert sorted(path.name for path in data.iterdir()) == ["node-201", "node-202"]
    (data / "node-201").rename(tmp_path / "lost")
    assert (must_join(config), with_ids_of_directories(config).id) == (False, 201)
