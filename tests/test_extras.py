"""A feature whose extra is still being installed says so, and works afterwards without a restart."""

from __future__ import annotations

import fcntl
import json
import sys

import pytest

from sprawl.base.config import tables
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.runtime import installation as locks
from sprawl.cluster.metadata import kept_settings
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.registry import SchemaRegistry
from sprawl.records.schemas.settings import registry_settings
from tests.records.schemas.simulated_registry import ADDRESS, SimulatedRegistry, play
from tests.server.api.asked import asked


@pytest.fixture
def installation(tmp_path, monkeypatch):
    """The lock of a running installation. Closing it ends the installation."""
    monkeypatch.setattr(locks, "installation_lock", lambda extra: tmp_path / f"{extra}.lock")
    with locks.installation_lock("sql").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield lock


async def test_a_query_is_told_to_retry(installation, tmp_path):
    async with asked(tmp_path / "broker") as api:
        status, problem = await api.ask("POST", "/v1/sql", {"query": "SELECT 1"})
    assert (status, "still being installed" in problem["detail"]) == (503, True)


def test_a_protobuf_schema_becomes_usable(installation):
    schema = {"schema": 'syntax = "proto3"; message A { string b = 1; }', "schemaType": "PROTOBUF"}

    async def story(runtime):
        schemas = CompiledSchemas(SchemaRegistry(registry_settings({"schema.registry.url": ADDRESS}), runtime), runtime)
        with pytest.MonkeyPatch.context() as patch, pytest.raises(SchemaError, match="still being installed"):
            patch.setitem(sys.modules, "sprawl.records.schemas.protobuf", None)
            await schemas.codec(1, "orders-value")
        installation.close()
        assert type(await schemas.codec(1, "orders-value")).__name__ == "ProtobufCodec"

    play(SimulatedRegistry({"/schemas/ids/1": schema}), story)


def test_a_broker_that_registers_during_the_installation_can_get_tables(installation, monkeypatch):
    monkeypatch.setattr(tables, "find_spec", lambda module: None)
    assert json.loads(kept_settings.kept_label(BrokerConfig.of({}))).get("writes_tables", True)
    installation.close()
    assert json.loads(kept_settings.kept_label(BrokerConfig.of({})))["writes_tables"] is False
