"""Numbers keep their digits from JSON to JSON."""

from __future__ import annotations

import json

import pytest

from sprawl.records.schemas.decimal_bytes import read_decimal, show_decimal
from sprawl.records.schemas.exact_json import COMPACT, exact_number, write_json


def test_numbers_are_written_as_they_were_read() -> None:
    text = '{"a":[12345678901234567.891,0.1,1.10,1e400,18446744073709551616],"ö":{"b":null,"c":true}}'
    assert write_json(json.loads(text, parse_float=exact_number), COMPACT) == text


def test_numbers_that_json_lacks_are_refused_beside_long_ones() -> None:
    for text in ("[NaN]", "[1.10, -Infinity]"):
        with pytest.raises(ValueError, match="not JSON compliant"):
            write_json(json.loads(text, parse_float=exact_number), allow_nan=False)


def test_a_decimal_of_a_schema_has_all_digits_of_its_number() -> None:
    assert (
        show_decimal(3, read_decimal(3, None, None, exact_number("12345678901234567.891"))) == "12345678901234567.891"
    )
