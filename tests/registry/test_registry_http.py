"""The registry's HTTP port takes bodies as common clients send them."""

from __future__ import annotations

import gzip
import json
from collections.abc import Mapping
from typing import Any

import pytest

from sprawl.base.contract.schemas import RestResponse
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.server.api.front import HttpFront
from sprawl.server.registry_http import RegistryHttp


class Echo:
    async def answer(self, caller: Any, asked: Mapping[str, Any]) -> Mapping[str, Any]:
        return RestResponse(200, asked.body)


async def anonymous(_: HttpRequest) -> Principal:
    return ANONYMOUS


@pytest.mark.parametrize(
    ("body", "headers", "status", "answer"),
    [
        (b"\xef\xbb\xbf{}", {"content-type": "application/json; charset=utf-8"}, 200, "{}"),
        (gzip.compress(b"{}", mtime=0), {"content-encoding": "gzip"}, 415, "the body must not be compressed (gzip)"),
        (b"{}", {"content-type": "text/xml"}, 415, "HTTP 415"),
        (b"{}", {"origin": "http://other.example"}, 403, "cross-site request from"),
    ],
)
async def test_a_body_is_read_or_refused_with_the_reason(
    body: bytes, headers: dict[str, str], status: int, answer: str
) -> None:
    service = HttpFront(RegistryHttp(lambda: Echo(), anonymous), local=True)  # type: ignore[arg-type,return-value]
    page = await service.answer(HttpRequest("POST", "/subjects/a/versions", "", headers, body))
    assert page.status == status
    found = page.body.decode() if status == 200 else json.loads(page.body)["message"]
    assert found.startswith(answer)
