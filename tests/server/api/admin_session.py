"""A `sprawl-admin` session that reaches the HTTP API without a socket."""

from __future__ import annotations

from msgspec import convert

from sprawl.admin.session import Session, Target
from sprawl.operations.groups.groups import committed
from tests.server.api.asked import Asked


class SessionWithApi(Session):
    def __init__(self, api: Asked) -> None:
        super().__init__(api.world.client, Target((), 60.0), api.world.runtime)
        self.api = api

    async def http(self, method, path, *, answer=object):
        status, content = await self.api.ask(method, path)
        assert status < 300, content
        return convert(content, answer)

    async def offsets(self, group):
        commits = await committed(self, await self.coordinator(group), [group])
        return {part: commit.committed_offset for part, commit in commits.get(group, {}).items()}
