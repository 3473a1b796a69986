"""A registry without a cluster: applies the records of its own answers at once."""

from __future__ import annotations

import json
from typing import Any

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS, AllowAll, Authorizer, Principal
from sprawl.registry.rest import RegistryApi
from sprawl.registry.state import RegistryState
from sprawl.registry.subject_access import RegistryCaller, SubjectAccess


class AskedRegistry:
    def __init__(self, authorizer: Authorizer | None = None, user: Principal = ANONYMOUS) -> None:
        self.state = RegistryState()
        self.topic: list[tuple[bytes, bytes | None]] = []
        self.caller = RegistryCaller(user, "127.0.0.1")
        self.access = SubjectAccess(authorizer or AllowAll(), self.caller)

    def ask(self, method: str, target: str, body: Any = None) -> tuple[int, Any]:
        """Returns status and answer."""
        path, _, query = target.partition("?")
        request = RestRequest(method, path, query, "" if body is None else json.dumps(body))
        answer = RegistryApi(self.state, "the-cluster", "1").answer(request, self.access)
        for record in answer.records:
            for key, value in self.state.to_store(record):
                self.append(key, value)
        return answer.status, json.loads(answer.body) if answer.body else None

    def append(self, key: bytes, value: bytes | None) -> None:
        self.topic.append((key, value))
        self.state.apply(key, None if value is None else json.loads(value))

    def get(self, target: str) -> Any:
        status, answer = self.ask("GET", target)
        assert status == 200, str(answer)  # pytest would shorten any other type
        return answer

    def register(self, subject: str, schema: Any, kind: str = "AVRO", **further: Any) -> int:
        """Returns the id."""
        text = schema if isinstance(schema, str) else json.dumps(schema)
        body = {"schema": text, "schemaType": kind, **further}
        status, answer = self.ask("POST", f"/subjects/{subject}/versions", body)
        assert status == 200, str(answer)  # pytest would shorten any other type
        return int(answer["id"])

    def is_compatible(self, subject: str, schema: Any, kind: str = "AVRO", version: int | str = "latest") -> bool:
        text = schema if isinstance(schema, str) else json.dumps(schema)
        body = {"schema": text, "schemaType": kind}
        status, answer = self.ask("POST", f"/compatibility/subjects/{subject}/versions/{version}", body)
        assert status == 200, str(answer)  # pytest would shorten any other type
        return bool(answer["is_compatible"])
