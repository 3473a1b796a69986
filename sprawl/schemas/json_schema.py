"""Codec of a JSON Schema. The data are JSON text. Only what is written is checked, by the library `jsonschema`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cached_property
from typing import Any, NoReturn
from urllib.parse import urljoin

from sprawl.schemas.errors import SchemaError, needs_extra
from sprawl.schemas.exact_json import COMPACT, exact_number, write_json
from sprawl.schemas.framing import Framed


class JsonSchemaCodec:
    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        """`references` are schemas by the name that `$ref` has for them."""
        self._text = text
        self._references = references

    def decode(self, framed: Framed) -> tuple[Any, str]:
        """Raises `SchemaError`."""
        try:
            return json.loads(framed.data, parse_float=exact_number), ""
        except (ValueError, RecursionError) as problem:
            raise SchemaError(f"it is no JSON: {problem}") from None

    def encode(self, value: Any, message: str) -> tuple[bytes, bytes]:
        """Raises `SchemaError` for a value that the schema does not allow."""
        if message:
            raise SchemaError(f"a JSON schema has no message {message}: only Protobuf's have several")
        data = write_json(value, COMPACT).encode()
        if (problem := self._first_problem(value)) is not None:
            raise SchemaError(_at(problem, problem.message))
        return b"", data

    def check(self, framed: Framed) -> str:
        try:
            value = json.loads(framed.data.decode(), parse_constant=_refuse_constant)
        except UnicodeDecodeError:
            raise SchemaError("it is no JSON: it is not UTF-8") from None
        except (ValueError, RecursionError) as invalid:
            raise SchemaError(f"it is no JSON: {invalid}") from None
        if (problem := self._first_problem(value)) is None:
            return ""
        if problem.validator in ("required", "additionalProperties"):  # their messages have only names
            raise SchemaError(_at(problem, problem.message))
        raise SchemaError(
            _at(problem, f"it breaks {json.dumps({problem.validator or 'schema': problem.validator_value})}")
        )

    def record_names(self) -> list[str]:
        schema = json.loads(self._text)
        return [str(schema["title"])] if isinstance(schema, dict) and schema.get("title") else []

    def _first_problem(self, value: Any) -> Any:
        """Returns the library's `ValidationError`, or None. Raises `SchemaError`."""
        validator = self._validator
        from referencing.exceptions import Unresolvable

        try:
            return next(validator.iter_errors(value), None)
        except RecursionError:
            raise SchemaError("the JSON schema cannot be used: it or the value is nested too deeply") from None
        except UnicodeEncodeError:
            raise SchemaError("it contains half a surrogate pair, which is invalid text") from None
        except Unresolvable as invalid:
            raise SchemaError(f"the JSON schema cannot be used: {invalid}") from None

    @cached_property
    def _validator(self) -> Any:
        """Raises `SchemaError`."""
        with needs_extra("JSON Schema"):
            from jsonschema import exceptions, validators
            from referencing import Registry
            from referencing.jsonschema import DRAFT7, specification_with

            from sprawl.schemas.json_schema_patterns import with_re2, without_dialects

        def resource(text: str) -> Any:
            found = json.loads(text)
            dialect = found.get("$schema", "") if isinstance(found, dict) else ""
            return specification_with(dialect, default=DRAFT7).create_resource(without_dialects(text))

        schema = json.loads(self._text)
        main = resource(self._text)
        base = main.id() or ""
        resources = (
            (place, resource(each))
            for name, each in self._references.items()
            for place in (name, urljoin(base, name))  # `$ref` is relative to the `$id` of the schema
        )
        known: Registry[Any] = Registry().with_resources(resources)  # it fetches nothing from other addresses
        kind = validators.validator_for(schema, default=validators.Draft7Validator)
        try:
            kind.check_schema(schema)
        except (exceptions.SchemaError, RecursionError) as invalid:
            raise SchemaError(f"the JSON schema cannot be used: {invalid}") from None
        return with_re2(kind)(main.contents, registry=known)


def _at(problem: Any, words: str) -> str:
    place = ".".join(map(str, problem.absolute_path))
    return f"{place}: {words}" if place else words


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")
