"""A node keeps its identity over restarts."""

from __future__ import annotations

import re
from typing import Any

import pytest

from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import Identity, establish, identity_in, new_secret, secrets_in
from sprawl.base.runtime.real import RealRuntime
from sprawl_protocol.identifiers import new_uuid, text_of

RUNTIME = RealRuntime()


def test_a_new_directory_gets_an_identity_that_stays() -> None:
    state: dict[str, Any] = {}
    assert identity_in(state) is None  # type: ignore[arg-type]
    made = establish(state, RUNTIME, node_id=3)  # type: ignore[arg-type]
    assert made.node_id == 3
    assert establish(state, RUNTIME) == made  # type: ignore[arg-type]
    assert establish(state, RUNTIME, node_id=3, cluster_id=made.cluster_id) == made  # type: ignore[arg-type]
    assert identity_in(state) == made  # type: ignore[arg-type]


@pytest.mark.parametrize("given", [{"node_id": 2}, {"cluster_id": "B" * 22}])
def test_node_refuses_directory_of_another_node_or_cluster(given: dict[str, Any]) -> None:
    state: dict[str, Any] = {}
    establish(state, RUNTIME, node_id=1, cluster_id="A" * 22)  # type: ignore[arg-type]
    with pytest.raises(ConfigError, match="belongs to"):
        establish(state, RUNTIME, **given)  # type: ignore[arg-type]


def test_ids_are_kafkas_uuids_and_never_look_like_options() -> None:
    ids = {text_of(new_uuid(RUNTIME.token_bytes)) for _ in range(500)}
    assert len(ids) == 500
    assert all(re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_-]{21}", one) for one in ids)


def test_the_state_is_plain_json() -> None:
    state: dict[str, Any] = {}
    made = establish(state, RUNTIME)  # type: ignore[arg-type]
    assert Identity(**state["identity"]) == made
    assert set(state["identity"]) == {"cluster_id", "node_id", "directory_id"}


def test_a_secret_is_read_as_it_was_written_and_is_its_own_each_time() -> None:
    texts = {new_secret(RUNTIME) for _ in range(10)}
    assert len(texts) == 10
    assert {len(secrets_in(text, "f")[0]) for text in texts} == {32}
    assert secrets_in(b" AAAAAAAAAAAAAAAA\nAAAAAAAA \r\n", "f") == (bytes(18),)
    assert secrets_in(("A" * 24).encode("utf-16"), "f") == (bytes(18),)


@pytest.mark.parametrize("text", [b"", b"\n", b"c2hvcnQ=", b"not base64 at all, though long enough", b"\xff" * 40])
def test_invalid_secret_file_is_refused_without_showing_its_content(text: bytes) -> None:
    with pytest.raises(ConfigError) as refused:
        secrets_in(text, "/the/file")
    assert "/the/file" in str(refused.value)
    assert not text.strip() or text.decode("latin-1").strip() not in str(refused.value)
