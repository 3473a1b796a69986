"""Code that few nodes need is imported in a thread, because all clients would wait for it on the event loop."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.base.security.access import AllowAll
from sprawl.features.tables.feature import TablesFeature
from sprawl.intelligence.balancer.service import BalancerService
from sprawl.intelligence.load_monitor import LoadMonitor
from sprawl.registry.service import RegistryService


class ImportedError(Exception):
    """Ends the test."""


def thread_for(module: str) -> Any:
    async def in_thread(work: Callable[[], Any]) -> None:
        assert module not in sys.modules, "the event loop has imported it"
        work()
        assert module in sys.modules
        raise ImportedError

    return in_thread


async def test_the_first_request_to_the_registry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "sprawl.registry.leader", raising=False)
    dependencies: Any = SimpleNamespace(quorum=None, clock=None)
    anything: Any = None
    in_thread = thread_for("sprawl.registry.leader")
    registry = RegistryService(dependencies, anything, AllowAll(), in_thread, anything, anything)
    with pytest.raises(ImportedError):
        await registry.serve(anything, {})


async def test_the_first_table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "sprawl.features.tables.node_tables", raising=False)
    runtime = SimpleNamespace(in_thread=thread_for("sprawl.features.tables.node_tables"))
    feature = object.__new__(TablesFeature)
    feature.services = SimpleNamespace(runtime=runtime)  # type: ignore[assignment]
    with pytest.raises(ImportedError):
        await feature._write()


async def test_the_forecasts_of_a_new_controller(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "sprawl.intelligence.forecast_service", raising=False)
    monkeypatch.setattr("sprawl.intelligence.load_monitor._PAUSE", 0)
    monitor = object.__new__(LoadMonitor)
    monitor._quorum = leading_quorum()
    monitor.traffic = SimpleNamespace(is_sustained=True)  # type: ignore[assignment]
    monitor._runtime = SimpleNamespace(in_thread=thread_for("sprawl.intelligence.forecast_service"))  # type: ignore[assignment]
    with pytest.raises(ImportedError):
        await monitor._forecast()


@pytest.mark.parametrize("ask", [BalancerService.plan, BalancerService.history])
async def test_the_first_plan_of_the_balancer(
    monkeypatch: pytest.MonkeyPatch, ask: Callable[[BalancerService], Awaitable[Any]]
) -> None:
    for module in ("balancer", "survey"):
        monkeypatch.delitem(sys.modules, f"sprawl.intelligence.balancer.{module}", raising=False)
    balancer = object.__new__(BalancerService)
    balancer._quorum = leading_quorum()
    balancer._lock, balancer._balancer = asyncio.Lock(), None
    balancer._runtime = SimpleNamespace(in_thread=thread_for("sprawl.intelligence.balancer.survey"))  # type: ignore[assignment]
    with pytest.raises(ImportedError):
        await ask(balancer)


def leading_quorum() -> Any:
    async def until_leading() -> None: ...

    return SimpleNamespace(leading=True, until_leading=until_leading, image=None)
