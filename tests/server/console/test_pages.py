"""The files of the console are complete, and keep to their own policy."""

from __future__ import annotations

import csv
import json
import re
import subprocess
from importlib.resources import files
from pathlib import Path
from typing import Any
from urllib.parse import urljoin

import pytest

from sprawl.base.reporting.http import HttpPage
from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.records.json_records import JsonRecords
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.table_records import TableRecords
from sprawl.server.console.pages import PATH, console_pages

STATIC = Path(str(files("sprawl.server.console"))) / "static"
OWN = [each for each in STATIC.rglob("*.mjs") if "vendor" not in each.parts]


def page(path: str) -> HttpPage:
    found = console_pages(RealRuntime().files)[path]()
    assert isinstance(found, HttpPage)
    return found


def test_every_file_that_a_page_names_is_served() -> None:
    pages = console_pages(RealRuntime().files)
    for path in ("/", PATH):
        text = page(path).body.decode()
        assert "{base}" not in text
        assert "<script>" not in text
        links = re.findall(r'(?:src|href)="([^"]+)"', text)
        assert not any(link.startswith("/") for link in links), "a proxy may put a path before all"
        own = [target for link in links if (target := urljoin(path, link)).startswith(PATH)]
        assert own
        assert set(own) <= set(pages), path
    assert page("/console").headers == (("Location", "console/"),)


def test_every_import_finds_its_module() -> None:
    for module in [*OWN, STATIC / "vendor" / "hooks.mjs"]:
        for name in re.findall(r'from ?"([^"]+)"', module.read_text()):
            assert (module.parent / name).is_file(), f"{module.name} imports {name}"


def test_nothing_runs_that_did_not_come_as_a_file() -> None:
    policy = dict(page(PATH).headers)["Content-Security-Policy"]
    assert "script-src 'self'" in policy
    assert "unsafe" not in policy
    unwanted = r"innerHTML|outerHTML|insertAdjacent|document\.write|\beval\b|localStorage"
    for module in OWN:
        text = module.read_text()
        if module.name == "table.mjs":
            text = re.sub(r"localStorage\.\w+\(ORDERS", "", text)  # the order of tables is no secret
        if module.name == "sql.mjs":
            text = re.sub(r"localStorage\.\w+\(HISTORY", "", text)  # the browser's own history has the queries, too
        if module.name == "columns.mjs":
            text = re.sub(r"localStorage\.\w+\(COLUMNS", "", text)  # and the names of the chosen fields
        found = re.search(unwanted, text)
        assert found is None, f"{module.name}: {found}"


def printed(script: str) -> str:
    """Runs a script that uses `ask` and `at` of the console."""
    imports = """
        import { readFileSync } from "node:fs";
        const source = readFileSync(process.argv[1]).toString("base64");
        const { ask, at } = await import(`data:text/javascript;base64,${source}`);
    """
    command = ["node", "--input-type=module", "--eval", imports + script, str(STATIC / "api.mjs")]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.mark.needs("node")
def test_browsers_leave_names_of_dots_in_the_path() -> None:
    script = """
        const id = "..";
        console.log(new URL(at`/v1/groups/${id}/lag`, "http://localhost").pathname, at`#/groups/${id}`);
    """
    assert printed(script) == "/v1/groups/%252E%252E/lag #/groups/..\n"


@pytest.mark.needs("node")
def test_a_refusal_in_plain_text_is_shown_with_its_reason() -> None:
    script = """
        const headers = { "Content-Type": "text/plain; charset=utf-8" };
        globalThis.fetch = async () => new Response("request body exceeds 5 bytes\\n", { status: 413, headers });
        await ask("POST", "/v1/topics", {}).catch((error) => console.log(error.status, error.message));
    """
    assert printed(script) == "413 request body exceeds 5 bytes\n"


def test_foreign_libraries_have_their_licences_beside_them() -> None:
    vendored = {each.name.split(".")[0] for each in (STATIC / "vendor").iterdir()}
    assert vendored == {"preact", "hooks", "htm", "uplot"}
    for name in ("preact", "htm", "uplot"):
        assert (STATIC / "vendor" / f"{name}.LICENSE").is_file()


def returned(text: str) -> list[RecordLine]:
    """Returns the records that `sprawl-admin topic produce` finds in a download."""
    source = JsonRecords(pytest.fail) if text.startswith("{") else TableRecords(pytest.fail)
    return [each for line in text.removeprefix("\ufeff").splitlines() for each in source.read(line.encode())]


def downloaded(*records: dict[str, Any]) -> tuple[str, str]:
    """Returns the console's CSV file, and the JSON line of the first record. Each record is a page of the search."""
    script = """
        const { CsvFile, lineOf } = await import(process.argv[1]);
        const [records, file] = [JSON.parse(process.argv[2]), new CsvFile()];
        for (const record of records) file.add([record]);
        console.log(JSON.stringify([await new Blob(await file.parts()).text(), lineOf("orders", records[0])]));
    """
    place = {"partition": 1, "offset": 7, "timestamp": 0, "key": "k", "headers": []}
    given = json.dumps([place | record for record in records])
    command = ["node", "--input-type=module", "--eval", script, (STATIC / "views/download.mjs").as_uri(), given]
    table, line = json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    return table.removeprefix("\ufeff"), line


@pytest.mark.needs("node")
def test_downloads_keep_numbers_and_escape_only_formulas() -> None:
    value = '{"id": 12345678901234567890, "note": "say \\"hi\\", now", "total": -12.50, "to": {"day": "2026-01-31"}}'
    decoded = {"value": {"base64": "AA=="}, "decoded": {"value": {"json": value, "schema": "7"}}}
    table, line = downloaded({"headers": [{"name": "a", "value": "=1|x()"}], **decoded})
    [row] = csv.DictReader(table.splitlines())
    del row["record"]
    assert row == {
        "time (UTC)": "1970-01-01 00:00:00.000",
        "partition": "1",
        "offset": "7",
        "key": "k",
        "value.id": "12345678901234567890",
        "value.note": 'say "hi", now',
        "value.total": "-12.50",
        "value.to.day": "2026-01-31",
        "headers.a": "'=1|x()",
    }
    assert returned(table) == returned(line)
    assert f'"value": {value}, ' in line
    assert json.loads(line)["value_schema"] == "7"


@pytest.mark.needs("node")
def test_a_download_returns_from_a_spreadsheet_with_only_the_edits() -> None:
    values = ['{"id":1234567890123456789,"zip":"01067","to":{"town":"Ulm"}}', '{"to":null}', '{"a.b":1,"a":{"b":2}}']
    table, _ = downloaded(*({"value": value} for value in values))
    for rounded in ("1.23456789012346E+018", "1.23457E+18"):
        saved = table.replace('"1234567890123456789","01067","Ulm"', f"{rounded},1067,Bonn")
        assert [record.value for record in returned(saved)] == [text.replace("Ulm", "Bonn").encode() for text in values]
    timed, _ = downloaded({"value": "v", "timestamp": 763})
    assert returned(timed.replace("00.763", "00.760"))[0].timestamp == 763
    edited = table.replace('"1234567890123456789",', "1234567890123456788,")
    assert returned(edited)[0].value == values[0].replace("789,", "788,").encode()


@pytest.mark.needs("node")
def test_a_spreadsheet_has_all_headers_of_a_message() -> None:
    headers = [{"name": "to", "value": "ada"}, {"name": "to", "value": "eve"}]
    headers += [{"name": f"h{at}", "value": str(at)} for at in range(100)]
    table, _ = downloaded({"value": "v", "headers": headers})
    [row] = csv.DictReader(table.splitlines())
    assert (row["headers.to"], row["headers.to[1]"], row["headers.h0"]) == ("ada", "eve", "0")
    assert json.loads(row["others"])["headers.h99"] == "99"
    assert returned(table)[0].headers == tuple((each["name"], each["value"].encode()) for each in headers)
