"""Restricts the permissions of the HTTP API's caller."""

from __future__ import annotations


async def restrict(api, rights) -> None:
    rule = {"resource_type": "cluster", "resource": "kafka-cluster", "pattern": "literal", "host": "*"}
    rule |= {"permission": "allow", "principal": "User:ANONYMOUS", "operation": "alter"}
    assert (await api.ask("POST", "/v1/acls", rule))[0] == 201
    for name, operations in rights.items():
        await api.allow("User:ANONYMOUS", name, *operations)
