"""An OpenTelemetry endpoint that stores what it receives."""

from __future__ import annotations

from sprawl.base.reporting.http import HttpPage, HttpRequest


class Receiver:
    def __init__(self) -> None:
        self.got: list[HttpRequest] = []
        self.status = 200

    def serves(self, path: str) -> bool:
        return True

    async def answer(self, request: HttpRequest) -> HttpPage:
        self.got.append(request)
        return HttpPage(self.status, "application/x-protobuf", b"")
