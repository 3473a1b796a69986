"""Parses and plans the files of `sprawl-admin apply`."""

import json

from sprawl.operations.declared.folders import read_files


def plan(result):
    assert result.exit_code == 0, result.output
    return [(row["action"], row["name"], row["setting"]) for row in json.loads(result.stdout)]


def read(text):
    return read_files({"t.yaml": text.encode()})
