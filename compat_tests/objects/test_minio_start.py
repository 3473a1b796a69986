"""The harness waits until MinIO serves buckets. MinIO listens, and calls itself ready, before that."""

from pathlib import Path

import pytest

from tools.harness.ports import leased_port
from tools.minio import Minio, NoMinioError, program

pytestmark = pytest.mark.needs("minio")


def test_a_server_that_waits_for_its_peers_is_not_ready(tmp_path: Path) -> None:
    ports = [leased_port() for _ in range(3)]
    drives = tuple(f"http://127.0.0.1:{port}{tmp_path / str(port)}" for port in ports)
    alone = Minio(tmp_path / str(ports[0]), program(), ports[0], drives=drives)
    try:
        with pytest.raises(NoMinioError, match="did not start"):
            alone.start(timeout=5)
    finally:
        alone.stop()
