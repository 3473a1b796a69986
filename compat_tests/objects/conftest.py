"""A MinIO for all tests here."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.base.objects.conftest import aws_environment, new_bucket
from tests.base.runtime.conftest import RealPlace
from tools.minio import SECRET, USER, Minio, minio


@pytest.fixture(scope="session")
def real_minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Minio]:
    with minio(tmp_path_factory.mktemp("minio") / "data") as running:
        yield running


@pytest.fixture
def only_minio(real_minio: Minio, monkeypatch: pytest.MonkeyPatch) -> Minio:
    """Points the AWS variables at MinIO."""
    aws_environment(monkeypatch, real_minio.endpoint, USER, SECRET)
    return real_minio


@pytest.fixture
def endpoint(only_minio: Minio) -> str:
    return only_minio.endpoint


@pytest.fixture
def bucket() -> str:
    return new_bucket()


@pytest.fixture
def real(tmp_path: Path) -> Iterator[RealPlace]:
    made = RealPlace(str(tmp_path))
    yield made
    made.close()
