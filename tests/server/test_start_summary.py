"""The summary of `sprawl start` lists addresses that a client can use."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.server.start_summary import start_summary


@pytest.mark.parametrize(
    ("listeners", "http", "expected"),
    [
        ("PLAINTEXT://127.0.0.1:9192", "127.0.0.1:9744", ["-b 127.0.0.1:9192", " http://127.0.0.1:9744/console/"]),
        ("PLAINTEXT://[::1]:9192", "0.0.0.0:80", ["-b '[::1]:9192'", " http://127.0.0.1:80/console/"]),
        ("PLAINTEXT://127.0.0.1:0", "", ["server  a free port", "Console           off", "-b HOST:PORT"]),
    ],
)
def test_addresses_are_usable_or_explained(listeners, http, expected):
    config = BrokerConfig.of({"listeners": listeners, "sprawl.http.listener": http, "sprawl.insecure": "true"})
    summary = start_summary(config, data_directory="/data", admin_program="sprawl-admin")
    assert [text for text in expected if text not in summary] == []
