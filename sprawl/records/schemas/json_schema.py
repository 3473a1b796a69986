"""The codec for JSON Schema. Values are validated when they are encoded, but not when they are decoded."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cached_property
from typing import Any, NoReturn

from sprawl.records.schemas.decoded_size import check_json_size
from sprawl.records.schemas.errors import SchemaError, needs_extra
from sprawl.records.schemas.exact_json import COMPACT, exact_number, write_json
from sprawl.records.schemas.framing import Framed


class JsonSchemaCodec:
    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        """Stores the schema. `references` maps `$ref` names to schemas."""
        self._text = text
        self._references = references

    def decode(self, framed: Framed) -> tuple[Any, str]:
        """Parses the payload as JSON, without validating it. Raises `SchemaError`."""
        check_json_size(framed.data)
        try:
            return json.loads(framed.data, parse_float=exact_number), ""
        except (ValueError, RecursionError) as problem:
            raise SchemaError(f"it is not valid JSON: {problem}") from None

    def encode(self, value: Any, message: str) -> tuple[bytes, bytes]:
        """Validates and serializes a value. Raises `SchemaError` for a value that the schema does not allow."""
        if message:
            raise SchemaError(f"a JSON schema has no message {message}: only Protobuf schemas contain messages")
        data = write_json(value, COMPACT).encode()
        if (problem := self._first_problem(value)) is not None:
            raise SchemaError(_at(problem, problem.message))
        return b"", data

    def check(self, framed: Framed) -> str:
        check_json_size(framed.data)
        try:
            value = json.loads(framed.data.decode(), parse_constant=_reject_constant)
        except UnicodeDecodeError:
            raise SchemaError("it is not valid JSON: it is not UTF-8") from None
        except (ValueError, RecursionError) as invalid:
            raise SchemaError(f"it is not valid JSON: {invalid}") from None
        if (problem := self._first_problem(value)) is None:
            return ""
        if problem.validator in (
            "required",
            "additionalProperties",
            "unevaluatedProperties",
        ):  # their messages have only names
            raise SchemaError(_at(problem, problem.message))
        raise SchemaError(
            _at(problem, f"it violates {json.dumps({problem.validator or 'schema': problem.validator_value})}")
        )

    def record_names(self) -> list[str]:
        schema = json.loads(self._text)
        return [str(schema["title"])] if isinstance(schema, dict) and schema.get("title") else []

    def _first_problem(self, value: Any) -> Any:
        """Returns the library's `ValidationError`, or None. Raises `SchemaError`."""
        validator = self._validator
        if isinstance(validator, SchemaError):
            raise SchemaError(str(validator))
        from referencing.exceptions import Unresolvable

        try:
            return next(validator.iter_errors(value), None)
        except RecursionError:
            raise SchemaError("the JSON schema cannot be used: the schema or the value is nested too deeply") from None
        except UnicodeEncodeError:
            raise SchemaError("it contains an unpaired surrogate, which is not valid Unicode") from None
        except Unresolvable as invalid:
            raise SchemaError(f"the JSON schema cannot be used: {invalid}") from None

    @cached_property
    def _validator(self) -> Any:
        """Returns the validator, or the reason why the schema is unusable, so that it is parsed only once.

        Raises `SchemaError`.
        """
        with needs_extra("JSON Schema"):
            from sprawl.records.schemas.json_schema_validators import json_validator
        try:
            return json_validator(self._text, self._references)
        except SchemaError as problem:
            return problem


def _at(problem: Any, words: str) -> str:
    place = ".".join(map(str, problem.absolute_path))
    return f"{place}: {words}" if place else words


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")
