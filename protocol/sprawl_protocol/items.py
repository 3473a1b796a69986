"""Pairs the items of a request with their results in the response.

Many requests cover several partitions, groups or resources, and their responses have an error code for each. `Items`
declares which list of the response corresponds to which list of the request. It is used to build an error response for
a whole request, and to split a request by the brokers that must handle its parts.

    class DeleteRecordsRequest(Request, ..., items=[Items("topics", "topics", Items("partitions", "partitions"))]):

The fields that identify an item, such as a topic name or a partition index, are copied to its result.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from sprawl_protocol.message import Field, Request, Response, Struct

_CODES: Final = ("error_code", "partition_error_code")
_IDENTITY: Final = frozenset(
    {
        *("name", "topic", "topic_name", "topic_id", "index", "partition", "partition_index"),
        *("group_id", "producer_id", "resource_type", "resource_name"),
    }
)
"""Fields that identify an item."""


@dataclass(frozen=True)
class Items:
    asked: str
    """Name of the request's list. Dots select nested lists, as in "dirs.topics"."""
    answered: str
    """The response's list."""
    within: Items | None = None
    """The items nested in each item."""
    renamed: Mapping[str, str] = field(default_factory=dict)
    """Identifying fields that have a different name in the response."""
    refused: Mapping[str, Any] = field(default_factory=dict)
    """Field values for an item's error result, where the defaults would be misleading."""
    until: int = 32767
    """The last version that reports errors per item even though the response has a top-level error code."""

    def of(self, request: Any) -> Iterator[Any]:
        """Yields the items of a request. An item is a name if the request lists only names."""
        first, *deeper = self.asked.split(".")
        items = iter(getattr(request, first) or ())
        for name in deeper:
            items = (item for parent in list(items) for item in getattr(parent, name) or ())
        return items

    def element(self, response: type[Struct]) -> type[Struct]:
        """Returns the element type of the response's list."""
        answer_field = _field(response, self.answered)
        assert (
            answer_field is not None
            and answer_field.type.element is not None
            and answer_field.type.element.struct is not None
        )
        return answer_field.type.element.struct

    def answer(self, response: type[Struct], item: Any) -> Any:
        """Returns an empty result for `item`, as an element of `response`'s list."""
        struct = self.element(response)
        made = struct()
        names = [each.name for each in struct.FIELDS]
        if isinstance(item, str | int):
            setattr(made, next(name for name in names if name not in ("error_code", "error_message")), item)
            return made
        for declared in item.FIELDS:
            name = self.renamed.get(declared.name, declared.name)
            if name in names and (declared.name in _IDENTITY or declared.name in self.renamed):
                setattr(made, name, getattr(item, declared.name))
        return made

    def refusal(self, response: type[Struct], item: Any, version: int, code: int, message: str | None) -> Any:
        """Returns the error result for `item` and all its nested items."""
        made = self.answer(response, item)
        has_code = next((name for name in _CODES if _is_in(type(made), name, version)), None)
        if has_code is None:
            assert self.within is not None, f"no error code in {type(made).__name__}"
            refused = [
                self.within.refusal(type(made), item_within, version, code, message)
                for item_within in self.within.of(item)
            ]
            setattr(made, self.within.answered, refused)
            return made
        for name, value in {has_code: code, **self.refused}.items():
            setattr(made, name, value)
        if message is not None and _is_in(type(made), "error_message", version):
            made.error_message = message
        return made


def error_response(request: Any, version: int, code: int, message: str | None = None) -> Response | None:
    """Returns an error response for the whole request, or None if this version has no error code field."""
    kind: type[Response] = type(request).RESPONSE
    lists = _refused_one_by_one(type(request), version)
    if lists:
        return refused_items(request, lists, version, code, message)
    if not _is_in(kind, "error_code", version):
        return None
    response: Any = kind()
    response.error_code = code
    if message is not None and _is_in(kind, "error_message", version):
        response.error_message = message
    return response  # type: ignore[no-any-return]


def refused_items(
    request: Any, lists: Iterable[Items], version: int, code: int, message: str | None = None
) -> Response:
    """Returns a response with an error for each item, even if it has a top-level error code."""
    response: Any = type(request).RESPONSE()
    for items in lists:
        refused = [items.refusal(type(response), item, version, code, message) for item in items.of(request)]
        getattr(response, items.answered).extend(refused)
    return response  # type: ignore[no-any-return]


def can_refuse(kind: type[Request]) -> bool:
    """Returns True if the responses of all versions have a field for errors."""
    versions = range(kind.MIN_VERSION, kind.MAX_VERSION + 1)
    return all(
        _refused_one_by_one(kind, version) or _is_in(kind.RESPONSE, "error_code", version) for version in versions
    )


def _refused_one_by_one(kind: type[Request], version: int) -> list[Items]:
    lists = [item for item in kind.ITEMS if version <= item.until]
    return [items for items in lists if _is_in(kind, items.asked.partition(".")[0], version)]


@lru_cache(maxsize=1024)
def _field(struct: type[Struct], name: str) -> Field | None:
    return next((field for field in struct.FIELDS if field.name == name), None)


def _is_in(struct: type[Struct], name: str, version: int) -> bool:
    declared = _field(struct, name)
    return declared is not None and version in declared.versions
