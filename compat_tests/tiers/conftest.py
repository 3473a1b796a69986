"""Brokers with a cloud tier in MinIO."""

from __future__ import annotations

import asyncio

import pytest

from compat_tests.objects.conftest import bucket, endpoint, only_minio, real_minio
from tools.minio import make_bucket

__all__ = ["bucket", "endpoint", "only_minio", "real_minio"]


@pytest.fixture
def tier_url(endpoint: str, bucket: str) -> str:
    asyncio.run(make_bucket(bucket))
    return f"s3://{bucket}/sprawl"
