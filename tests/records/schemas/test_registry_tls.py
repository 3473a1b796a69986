"""A registry whose certificate comes from a private authority."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.records.schemas.errors import RegistryError
from sprawl.records.schemas.registry import SchemaRegistry
from sprawl.records.schemas.settings import registry_settings
from tests.records.schemas.loopback_registry import loopback_registry
from tools.harness.certificates import Authority


@pytest.mark.parametrize("name", ["ssl.truststore.location", "ssl.ca.location"])
async def test_a_private_authority_is_trusted_once_it_is_named(name: str, tmp_path: Path) -> None:
    authority = Authority()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.sign("registry", "127.0.0.1").pem(tmp_path / "registry.pem"))
    with loopback_registry({"/schemas/ids/1": {"schema": '"string"'}}, tls=context) as address:
        named = {"schema.registry.url": address, f"schema.registry.{name}": authority.file(tmp_path / "ca.pem")}
        for given, trusted in ((named, True), ({"schema.registry.url": address}, False)):
            settings = registry_settings(given)
            assert settings is not None
            registry = SchemaRegistry(settings, RealRuntime(), seconds=60)
            if trusted:
                assert (await registry.by_id(1, "orders-value")).text == '"string"'
            else:
                with pytest.raises(
                    RegistryError, match=r"specify its CA with schema\.registry\.ssl\.truststore\.location"
                ):
                    await registry.by_id(1, "orders-value")
