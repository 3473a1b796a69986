"""The stop hook tells an uninstall from an API server that gives no answer."""

import base64
import importlib
import io
import json
import time
from pathlib import Path
from types import SimpleNamespace
from urllib.error import HTTPError

import pytest


@pytest.mark.parametrize(
    ("statuses", "token_seconds", "rounds"),
    [
        ([200, 401], -60, 5),
        ([200, 503], 3600, 5),
        ([200, 403, 200], 3600, 5),
        ([200, 401], 3600, 1),
        ([200, 404], 3600, 1),
    ],
    ids=["expired token", "outage", "one refusal", "deleted account", "deleted set"],
)
def test_only_an_uninstall_ends_a_drain(statuses, token_seconds, rounds, monkeypatch, tmp_path):
    monkeypatch.syspath_prepend(Path(__file__).parents[2] / "deploy/docker")
    hook = importlib.import_module("kubernetes_stop")
    answers, first_flags = iter(statuses), []

    def ask(method, path):
        if (status := next(answers, statuses[-1])) != 200:
            with HTTPError(path, status, "refused", {}, io.BytesIO()) as refusal:
                raise refusal
        return {"spec": {"replicas": 3}}

    def prepare_stop(flag, *others):
        first_flags.append(flag)
        return 0 if len(first_flags) == 5 else hook.NOT_YET

    claims = base64.urlsafe_b64encode(json.dumps({"exp": time.time() + token_seconds}).encode()).decode().rstrip("=")
    monkeypatch.setattr(hook, "in_this_pod", lambda *_: SimpleNamespace(ask=ask, token=f"head.{claims}.signature"))
    monkeypatch.setattr(hook, "REFUSAL_PAUSE", 0)
    monkeypatch.setattr(hook, "SIZE", tmp_path / "replicas")
    hook.SIZE.write_text("4")  # `kubectl scale` does not change the config map
    hook.prepare(3, lambda: hook.wanted_pods("sprawl"), prepare_stop, 21600)
    assert first_flags == ["--leave"] * rounds
