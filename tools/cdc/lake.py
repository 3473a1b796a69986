"""A bucket on a local MinIO, and the two engines that read its tables."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import duckdb
from pyiceberg.table import StaticTable

from tools.minio import SECRET, USER, Minio, make_bucket, minio

LAKE_URL: Final = "s3://lake/tables"
_REGION: Final = "us-east-1"


class LakeReaders:
    def __init__(self, store: Minio) -> None:
        self._store = store
        settings = {"allow_unsigned_extensions": True, "autoinstall_known_extensions": False, "threads": 1}
        self.duckdb = duckdb.connect(config={**settings})
        for name in ("avro", "httpfs", "iceberg"):
            (file,) = (Path(duckdb.__file__).parents[1] / f"duckdb_extension_{name}").rglob("*.duckdb_extension")
            self.duckdb.load_extension(str(file))
        self.duckdb.execute(
            f"CREATE SECRET (TYPE s3, KEY_ID '{USER}', SECRET '{SECRET}', ENDPOINT '127.0.0.1:{store.port}', "
            f"REGION '{_REGION}', URL_STYLE 'path', USE_SSL false); SET TimeZone = 'UTC'"
        )

    def pyiceberg(self, topic: str) -> StaticTable:
        metadata = f"{LAKE_URL}/topics/{topic}/metadata"
        [(version,)] = self.duckdb.execute(f"SELECT content FROM read_text('{metadata}/version-hint.text')").fetchall()
        properties = {
            "py-io-impl": "pyiceberg.io.pyarrow.PyArrowFileIO",
            "s3.endpoint": self._store.endpoint,
            "s3.region": _REGION,
            "s3.resolve-region": "false",
            "s3.access-key-id": USER,
            "s3.secret-access-key": SECRET,
        }
        return StaticTable.from_metadata(f"{metadata}/v{version}.metadata.json", properties)


@contextmanager
def local_lake(directory: Path) -> Iterator[Minio]:
    """Creates the bucket, and points this process and its children at it."""
    os.environ["MINIO_PROMETHEUS_AUTH_TYPE"] = "public"
    with minio(directory) as store:
        os.environ.update(
            AWS_ENDPOINT_URL=store.endpoint,
            AWS_ENDPOINT_URL_S3=store.endpoint,
            AWS_ACCESS_KEY_ID=USER,
            AWS_SECRET_ACCESS_KEY=SECRET,
            AWS_REGION=_REGION,
            AWS_EC2_METADATA_DISABLED="true",
        )
        asyncio.run(make_bucket("lake"))
        yield store
