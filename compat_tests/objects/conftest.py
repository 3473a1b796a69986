"""Real S3 stores for the tests: MinIO, SeaweedFS and Ceph."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.conftest import aws_environment, new_bucket
from tools.harness import s3_servers
from tools.minio import SECRET, USER, Minio, minio

MINIO = pytest.param("minio", marks=pytest.mark.needs("minio"))
SEAWEEDFS = pytest.param("seaweedfs", marks=pytest.mark.needs("weed"))
CEPH = pytest.param("ceph", marks=[pytest.mark.needs(*s3_servers.CEPH_PROGRAMS), pytest.mark.release])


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


@pytest.fixture(params=[MINIO, SEAWEEDFS, CEPH])
def s3_server(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[str]:
    """Starts each real store in turn, points the AWS variables at it, and yields its name."""
    if request.param == "minio":
        request.getfixturevalue("only_minio")
        yield request.param
        return
    start = {"seaweedfs": s3_servers.seaweedfs, "ceph": s3_servers.ceph}[request.param]
    with start(tmp_path / request.param) as endpoint:
        aws_environment(monkeypatch, endpoint, USER, SECRET)
        yield request.param


@pytest.fixture
def bucket() -> str:
    return new_bucket()


@pytest.fixture
def real(tmp_path: Path) -> Iterator[RealPlace]:
    made = RealPlace(str(tmp_path))
    yield made
    made.close()
