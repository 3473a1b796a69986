"""Records in CSV, as people and spreadsheets save it."""

from __future__ import annotations

import json

import pytest

from sprawl.base.contract.schemas import FieldKind, SchemaField
from sprawl.operations.records.json_records import JsonRecords
from sprawl.operations.records.record_lines import LineError, RecordLine, Warn
from sprawl.operations.records.table_records import TableRecords

EXACT = {
    "partition": 1,
    "offset": 7,
    "timestamp": 5,
    "key": "0017",
    "value": '{"zip": "8004", "n": 1.10}',
    "headers": [],
}
TITLES = "time,partition,offset,key,value.zip,value.n,record"


def records(text: str, warn: Warn = pytest.fail) -> list[RecordLine]:
    source = TableRecords(warn)
    read = [record for line in text.encode().split(b"\n") for record in source.read(line.removesuffix(b"\r"))]
    return [*read, *source.end()]


def downloaded(**cells: str) -> str:
    row = {
        "time": "1970-01-01 00:00:00.005",
        "partition": "1",
        "offset": "7",
        "key": "'0017",
        "zip": "8004",
        "n": "'1.10",
    }
    exact = json.dumps(EXACT).replace('"', '""')
    return f'{TITLES}\r\n{",".join((row | cells).values())},"{exact}"\r\n'


def test_a_download_comes_back_exactly() -> None:
    assert records(downloaded()) == [RecordLine(b"0017", b'{"zip": "8004", "n": 1.10}', (), 1, 5)]


def test_a_changed_cell_counts_and_keeps_its_type() -> None:
    assert records(downloaded(zip="8005", n="2", key="b")) == [RecordLine(b"b", b'{"zip":"8005","n":2}', (), 1, 5)]
    assert records(downloaded(partition="", time="")) == [RecordLine(b"0017", b'{"zip": "8004", "n": 1.10}')]


@pytest.mark.parametrize(
    "text",
    [
        "key,value.id,value.name,headers.h\na,1,Ann,x\n",
        "sep=;\r\nKey;Value.id;value.name;headers.h\r\na;1;Ann;x\r\n",
        "key, value.id, value.name, headers.h\ra, 1, Ann, x\r",
        "Orders of January\n\nkey\tvalue.id\tvalue.name\theaders.h\n\t\t\t\na\t1\tAnn\tx\n",
    ],
)
def test_a_spreadsheet_may_choose_separators_and_headings(text: str) -> None:
    assert records(text, print) == [RecordLine(b"a", b'{"id":1,"name":"Ann"}', (("h", b"x"),))]


def test_a_table_without_a_column_for_values_has_their_fields() -> None:
    text = 'id,zip,"first\nline",paid\n1,0017,"a, ""b""\nc",TRUE\n12345678901234567890,,\'=1+1,1.50\n'
    first, second = records(text)
    assert first.value == b'{"id":1,"zip":"0017","first\\nline":"a, \\"b\\"\\nc","paid":true}'
    assert second.value == b'{"id":12345678901234567890,"zip":null,"first\\nline":"=1+1","paid":1.50}'


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("value,value\n1,2\n", "two columns"),
        ("value,key\n1,2,3\n", "3 cells"),
        ('value,key\n"1,2\n3,4\n', 'the closing " is missing'),
        ("value,time\n1,31/01/2026\n", "YYYY-MM-DD"),
        ('value,record\n1,"{""value"": ""cut"\n', "not a JSON object"),
        ("value,partition\n1,x\n", "must be a 64-bit integer"),
        ("value,value.a\n1,2\n", "both the 'value' column and the 'value.NAME' columns"),
        ("key,,value\n1,2,3\n", "column 2, which has no header"),
        ("value,timestamp\n1,1790000000\n", "would be in 1970"),
        ("value,time\n1,46053\n", "would be in 1970"),
    ],
)
def test_an_unclear_table_is_refused(text: str, words: str) -> None:
    with pytest.raises(LineError, match=words):
        records(text)


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("sensor,value,unit\nboiler,21.5,C\n", [{"sensor": "boiler", "value": 21.5, "unit": "C"}]),
        ("Time;Value;Unit\nnoon;3;C\n", [{"Time": "noon", "Value": 3, "Unit": "C"}]),
        ("record,athlete\n9.58,Bolt\n", [{"record": 9.58, "athlete": "Bolt"}]),
        ("offset,value\n2,3\n", [{"offset": 2, "value": 3}]),
        ("email\nada@example.org\nbo@example.org\n", [{"email": "ada@example.org"}, {"email": "bo@example.org"}]),
        ("id\n" + "7\n" * 100, [{"id": 7}] * 100),
        ("name\nAda\nSmith, John\nBo\n", [{"name": "Ada"}, {"name": "Smith, John"}, {"name": "Bo"}]),
        ('name\n"Smith, John"\n"Doe, Jane"\n', [{"name": "Smith, John"}, {"name": "Doe, Jane"}]),
        ("name\nAda\nSmith, John\n", [{"name": "Ada"}, {"name": "Smith, John"}]),
        ("name,\nAda,\n", [{"name": "Ada"}]),
        ('value\n{"a": 1, "b": 2}\n', [{"a": 1, "b": 2}]),
        ("a,b\n1\n2,3\n", [{"a": 1}, {"a": 2, "b": 3}]),
        ("a,b\n1," + "x" * 200_000, [{"a": 1, "b": "x" * 200_000}]),
    ],
    ids=lambda value: repr(value)[:30],
)
def test_every_cell_is_kept(text: str, values: list[object]) -> None:
    assert [json.loads(record.value) for record in records(text)] == values


@pytest.mark.parametrize(
    ("text", "count", "warning"),
    [
        ("key,value,comment\na,1,x\n", 1, "are ignored: 'comment'"),
        ("key,value,time,timestamp\na,1,5,6\n", 1, "are ignored: 'timestamp'"),
        ("Orders, January\nid;name\n1;Ada\n2;Bo\n", 2, "line 1 was skipped as a title above the table: 'Orders, Jan"),
        ("Orders,,\n,,\nid,name,zip\n1,Ada,3\n", 1, "line 1 was skipped as a title"),
        ("1,Ada\n2,Bo\n", 1, "line 1 is treated as the header"),
        ("ada@example.org\nbo@example.org\n", 1, "line 1 is treated as the header"),
        ("id,name\n1,Ada\nid,name\n2,Bo\n", 2, "line 3 was skipped, because it repeats the header"),
        (",name\n0,Ada\n1,Bo\n", 2, "becomes the field column1"),
        ("Our customers\n\nemail\nada@example.org\n", 2, "line 1 is treated as the header"),
        ("Ada,Bo\n", 0, "no rows after its header"),
    ],
)
def test_what_is_left_out_is_named(text: str, count: int, warning: str) -> None:
    warnings: list[str] = []
    assert len(records(text, warnings.append)) == count
    assert [warning in text for text in warnings] == [True]


def test_an_error_names_its_line_although_later_lines_were_read() -> None:
    with pytest.raises(LineError, match="3 cells") as refusal:
        records("a,b\n1,2,3\n4,5\n6,7\n")
    assert refusal.value.line == 2


def test_fields_of_json_beside_the_value_are_named_once() -> None:
    warnings: list[str] = []
    line = b'{"sensor": "boiler", "value": 21.5, "offset": 3}'
    assert len(list(JsonRecords(warnings.append).read(line + line))) == 2
    assert ["are ignored: 'sensor'." in text for text in warnings] == [True]


@pytest.mark.parametrize(
    ("text", "last"),
    [
        ("Name;Price, EUR\nAda;5,50", {"Name": "Ada", "Price, EUR": "5,50"}),
        ("Name;Price,EUR\n" + "Ada;5,50\n" * 200 + "Bo;7", {"Name": "Bo", "Price,EUR": 7}),
        ("Name;Price,EUR\nAda;5,50\nBo,Jr;7,25", {"Name": "Bo,Jr", "Price,EUR": "7,25"}),
        ("Name;Price, EUR;Note\nAda;5,50\nBo;7,25;new", {"Name": "Bo", "Price, EUR": "7,25", "Note": "new"}),
        ('Name;"Price,EUR"\nAda;"5,50"', {"Name": "Ada", "Price,EUR": "5,50"}),
        ("Name, given;Net, EUR\nAda, L;5,50", {"Name, given": "Ada, L", "Net, EUR": "5,50"}),
        ("Name\tPrice,EUR\nAda\t5,50", {"Name": "Ada", "Price,EUR": "5,50"}),
        ("Name|Price, EUR\nAda|5,50", {"Name": "Ada", "Price, EUR": "5,50"}),
        ("name,size;colour\nAda,S;red\nBo,M", {"name": "Bo", "size;colour": "M"}),
        ("Prices, March\nName;Price\nAda;5,50\nBo;7,25", {"Name": "Bo", "Price": "7,25"}),
        ("Prices, March;\nName;Price, EUR\nAda;5,50", {"Name": "Ada", "Price, EUR": "5,50"}),
    ],
    ids=range(11),
)
def test_all_rows_decide_between_two_separators(text: str, last: dict[str, object]) -> None:
    assert json.loads(records(text, lambda _: None)[-1].value or b"") == last


@pytest.mark.parametrize("rows", [1, 12_000])
def test_a_table_that_fits_two_separators_needs_its_separator_named(rows: int) -> None:
    with pytest.raises(LineError, match="the delimiter is ambiguous, because both ',' and ';' match.*--separator ';'"):
        records("Name;Price,EUR\n" + "Ada;5,50\n" * rows)
    source = TableRecords(lambda _: None, separator=";")
    [record] = [*source.read(b"Name;Price,EUR"), *source.read(b"Ada;5,50")]
    assert record.value == b'{"Name":"Ada","Price,EUR":"5,50"}'


def test_a_decimal_comma_makes_a_number_by_a_schema_and_a_warning_without() -> None:
    cells = [json.loads(record.value or b"") for record in records("a;b\n1,5;2,5\n3,5;4,5\n", lambda _: None)]
    assert cells == [{"a": "1,5", "b": "2,5"}, {"a": "3,5", "b": "4,5"}]
    warnings: list[str] = []
    assert records("Name;Price\nAda;5,50\nBo;7,25", warnings.append)[0].value == b'{"Name":"Ada","Price":"5,50"}'
    assert [warning.partition(":")[0] for warning in warnings] == [
        "cells such as '5,50' in 'Price' are kept as strings"
    ]
    source = TableRecords(pytest.fail, [SchemaField("Price", FieldKind.NUMBER, False)])
    values = [record.value for line in (b"Name;Price", b"Ada;5,50", b"Bo;1,234") for record in source.read(line)]
    assert values == [b'{"Name":"Ada","Price":5.50}', b'{"Name":"Bo","Price":"1,234"}'], "the schema refuses the text"
