"""Brokers with a cloud tier in a real S3 store."""

from __future__ import annotations

import asyncio

import pytest

from compat_tests.objects.conftest import bucket, endpoint, only_minio, real_minio, s3_server
from tools.minio import make_bucket

__all__ = ["bucket", "endpoint", "only_minio", "real_minio", "s3_server"]


@pytest.fixture
def tier_url(endpoint: str, bucket: str) -> str:
    asyncio.run(make_bucket(bucket))
    return f"s3://{bucket}/sprawl"
