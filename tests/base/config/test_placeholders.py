"""Secrets from the environment and from files, in settings that refer to them."""

from __future__ import annotations

import pytest

from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.loading import Placeholders, check_file, load

FILES = {"/run/secrets/users": "alice=secret\nbob=b:c\n", "/run/secrets/rack": "eu-1\n"}


def read(path: str) -> str:
    if path not in FILES:
        raise ConfigError(path, None, "cannot be read.")
    return FILES[path]


PLACEHOLDERS = Placeholders({"RACK": "eu-2"}, read)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("${env:RACK}", "eu-2"),
        ("${file:/run/secrets/users:alice}-${file:/run/secrets/users:bob}", "secret-b:c"),
        ("${directory:/run/secrets:rack}", "eu-1"),
        ("a$b ${OTHER} {c}", "a$b ${OTHER} {c}"),
    ],
)
def test_placeholders_become_what_they_stand_for(text: str, expected: str) -> None:
    assert PLACEHOLDERS.replaced("broker.rack", text, "") == expected


@pytest.mark.parametrize(
    "text", ["${env:NONE}", "${file:/run/secrets/users:carol}", "${file:/none:alice}", "${file:/run/secrets/users}"]
)
def test_a_placeholder_without_a_value_is_refused_by_name(text: str) -> None:
    with pytest.raises(ConfigError) as caught:
        PLACEHOLDERS.replaced("broker.rack", text, "")
    assert "secret\n" not in str(caught.value)


def test_a_settings_file_may_refer_to_secrets() -> None:
    file = "broker.rack=${env:RACK}\nsprawl.host=${NAME}"
    assert load(file=("f", file.partition("\n")[0]), placeholders=PLACEHOLDERS).config.broker_rack == "eu-2"
    checked = check_file("f", file + "\nsprawl.seeds=${env:NONE}", placeholders=PLACEHOLDERS)
    assert {each.key for each in checked.errors} == {"sprawl.host", "sprawl.seeds"}
