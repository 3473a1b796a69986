"""The body of the HTTP API's errors (RFC 9457)."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import Omittable, Spec


class RefusedReceipt(Struct):
    receipt: str
    error: str
    detail: str


class ProblemDetails(Struct):
    type: Annotated[str, Spec(format="uri")]
    title: str
    status: int
    detail: str
    instance: str
    error: Annotated[Omittable[str], "Kafka's name of the error."] = UNSET
    refused: Annotated[Omittable[list[RefusedReceipt]], "Receipts that were rejected."] = UNSET
