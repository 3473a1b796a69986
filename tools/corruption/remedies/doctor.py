"""Runs `sprawl-admin cluster doctor` on the simulated network."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec

from sprawl.admin.session import Session, Target
from sprawl.base.contract.diagnosis import Finding, Level
from sprawl.base.wire.client import KafkaClient
from sprawl.operations.doctor.examination import examine
from sprawl.operations.errors import ClusterRefusedError
from tools.corruption.client import MatrixClient, NotHealedError
from tools.corruption.site import DamageSite

_TIMEOUT_SECONDS: Final = 3.0


class _SimulatedAdminSession(Session):
    """Sends HTTP requests through the site, because `Session` would open real sockets for them."""

    def __init__(self, site: DamageSite, client: KafkaClient, broker: int) -> None:
        host, port = site.kafka_address(broker)
        super().__init__(client, Target((f"{host}:{port}",), _TIMEOUT_SECONDS, http=host), site.runtime)
        self._site = site
        self._broker = broker

    async def http[A](
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        answer: type[A],
        broker: int | None = None,
        timeout: float | None = None,
    ) -> A:
        try:
            async with asyncio.timeout(timeout or _TIMEOUT_SECONDS):
                return msgspec.convert(await self._site.http(broker or self._broker, method, path, body), answer)
        except OSError as error:
            raise ClusterRefusedError(f"{path}: {error!r}") from error


async def doctor_problems(site: DamageSite, client: MatrixClient) -> list[Finding]:
    """Returns the critical findings and warnings, in the doctor's order. Raises `NotHealedError`, `ClientError`."""
    broker = client.witness
    connection = await KafkaClient(site.runtime, timeout=_TIMEOUT_SECONDS).connect(*site.kafka_address(broker))
    session = _SimulatedAdminSession(site, connection, broker)
    try:
        findings = await examine(session, max_lag=None, bad=(), seconds=0)
    except ClusterRefusedError as error:
        raise NotHealedError(f"the doctor fails: {error}") from error
    finally:
        await session.close()
    return [finding for finding in findings if finding.level in (Level.CRITICAL, Level.WARNING)]
