"""Places for the tests' objects: directories on both runtimes, and moto's S3 server."""

from __future__ import annotations

import itertools
import json
import logging
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.base.runtime.conftest import Place, RealPlace, SimulatedPlace
from tools import emulators

REGION = "us-east-1"
_numbers = itertools.count(1)


@pytest.fixture(params=["real", "simulated", "simulated-2"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Place]:
    made = RealPlace(str(tmp_path)) if request.param == "real" else SimulatedPlace(seed=len(request.param))
    yield made
    made.close()


@pytest.fixture
def real(tmp_path: Path) -> Iterator[RealPlace]:
    made = RealPlace(str(tmp_path))
    yield made
    made.close()


@pytest.fixture(scope="session")
def moto_endpoint() -> Iterator[str]:
    """A server that speaks S3, in a thread of this process."""
    from moto.s3.responses import S3Response
    from moto.server import ThreadedMotoServer

    put_object, turn = S3Response.put_object, threading.Lock()

    def put_atomically(response):
        """S3 checks the condition of a put and stores the object in one step; moto takes two."""
        with turn:
            return put_object(response)

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    with patch.object(S3Response, "put_object", put_atomically):
        yield f"http://{host}:{port}"
    server.stop()


def aws_environment(
    monkeypatch: pytest.MonkeyPatch, endpoint: str, user: str = "tester", secret: str = "secret-1"
) -> None:
    """Sets the variables that users set for any AWS tool, and hides the settings of this machine."""
    for name in ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL", "AWS_DEFAULT_REGION"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_CONFIG_FILE", "/nonexistent")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", "/nonexistent")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", endpoint)
    monkeypatch.setenv("AWS_REGION", REGION)
    monkeypatch.setenv("AWS_DEFAULT_REGION", REGION)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", user)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", secret)


def new_bucket() -> str:
    return f"bucket-{next(_numbers)}"


def cloud_environment(monkeypatch: pytest.MonkeyPatch, endpoint: str, directory: Path) -> None:
    """Leads the libraries of Google and Azure to an endpoint on loopback, with invented credentials."""
    for name in [name for name in os.environ if name.startswith(("AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)
    user = {"type": "authorized_user", "client_id": "tester", "client_secret": "secret-1", "refresh_token": "token-1"}
    (directory / "google.json").write_text(json.dumps(user))
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(directory / "google.json"))
    monkeypatch.setenv("NO_GCE_CHECK", "true")
    monkeypatch.setenv("STORAGE_EMULATOR_HOST", endpoint)
    monkeypatch.setenv("AZURE_STORAGE_SERVICE_ENDPOINT", endpoint)
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT", emulators.ACCOUNT)
    monkeypatch.setenv("AZURE_STORAGE_KEY", emulators.KEY)
