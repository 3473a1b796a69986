"""Objects that Google has soft-deleted count as retained for their period, even when it no longer lists them."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp import test_utils, web

from sprawl.tiers.objects.errors import Corrupt, Unsupported
from sprawl.tiers.objects.opening import new_client, open_store_here
from sprawl.tiers.objects.soft_delete import HISTORY_KEY, SoftDeleteHistory, record_retention, require_expired
from sprawl.tiers.objects.urls import BucketAt
from tests.tiers.objects.conftest import cloud_environment


def test_the_longest_period_counts_from_the_first_rejected_listing():
    never_enabled = SoftDeleteHistory(0, 0)
    assert never_enabled.disabled(100) == never_enabled

    disabled = never_enabled.enabled(30).enabled(7).disabled(100)
    assert disabled.disabled(120).retained_until_ms == 130
    assert disabled.enabled(7).disabled(110).retained_until_ms == 130
    assert disabled.enabled(7).disabled(200).retained_until_ms == 207


def test_brokers_share_the_history_and_report_a_damaged_one(real, tmp_path):
    async def scenario(runtime):
        first, second = [await open_store_here(tmp_path.as_uri(), runtime) for _ in range(2)]
        await asyncio.gather(record_retention(first, 30), record_retention(second, 7))
        for now_ms in (100, 129):
            second.clock = SimpleNamespace(wall_ms=lambda now_ms=now_ms: now_ms, monotonic=runtime.clock.monotonic)
            with pytest.raises(Unsupported):
                await require_expired(second)
        await require_expired(first)

        await first.put(HISTORY_KEY, b"{}")
        with pytest.raises(Corrupt):
            await require_expired(first)

    real.run(scenario)


def test_googles_listing_reports_the_period_and_then_its_rejection(real, monkeypatch, tmp_path):
    times = {"softDeleteTime": "2026-01-01T00:00:00.000Z", "hardDeleteTime": "2026-01-08T00:00:00.000Z"}
    rejection = {"code": 400, "message": "Soft delete policy is required to list soft-deleted versions"}
    responses = [(200, {}), (200, {"items": [{"name": "a", "generation": "1", **times}]}), (400, {"error": rejection})]

    async def respond(request):
        status, body = responses.pop(0)
        return web.json_response(body, status=status)

    async def scenario(runtime):
        async with test_utils.RawTestServer(respond, host="127.0.0.1") as server:
            cloud_environment(monkeypatch, f"http://127.0.0.1:{server.port}", tmp_path)
            backend = new_client(BucketAt("bucket", "", scheme="gs"), runtime)
            try:
                after = (await backend.old_versions("", None)).after
                assert (await backend.old_versions("", after)).soft_delete_ms == 7 * 86_400_000
                assert (await backend.old_versions("", after)).omits_soft_deleted
            finally:
                await backend.close()

    real.run(scenario, seconds=60)
