"""Errors from a real MinIO state their cause, and incomplete uploads survive its restart."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from pathlib import Path

import botocore.auth
import pytest
from aiobotocore.session import get_session
from crc32c import crc32c

from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.contract import ALWAYS
from sprawl.tiers.objects.errors import (
    AccessDenied,
    ClockSkew,
    NoSuchBucket,
    NotFound,
    StoreError,
    StoreUnavailable,
    Unsupported,
    WrongCredentials,
)
from sprawl.tiers.objects.opening import open_store_here
from sprawl.tiers.objects.probe import check_conditions, probe
from sprawl.tiers.objects.s3 import S3
from sprawl.tiers.objects.s3_client import new_session
from sprawl.tiers.objects.store import ObjectStore, Policy
from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.contract import PART, keys, pattern, pieces
from tools.minio import USER, Minio, make_bucket

pytestmark = pytest.mark.needs("minio")

POLICY = Policy(part_bytes=PART, deadline=10.0, attempt=5.0)


@asynccontextmanager
async def opened(bucket: str, runtime: Runtime, policy: Policy = POLICY) -> AsyncIterator[ObjectStore]:
    """The client is in this process, whose clock can be set."""
    store = await open_store_here(f"s3://{bucket}/tier", runtime, policy)
    try:
        yield store
    finally:
        await store.close()


def refused(real: RealPlace, bucket: str, error: type[StoreError], words: str) -> None:
    """Checks that the probe reports the error at once, not at a deadline."""

    async def scenario(runtime: Runtime) -> None:
        with pytest.raises(error, match=words):
            async with asyncio.timeout(5), opened(bucket, runtime) as store:
                await probe(store, "x")

    real.run(scenario)


def make(real: RealPlace, bucket: str) -> None:
    async def scenario(runtime: Runtime) -> None:
        await make_bucket(bucket)

    real.run(scenario)


def act_as(real: RealPlace, monkeypatch: pytest.MonkeyPatch, bucket: str, *actions: str) -> None:
    """Switches to temporary credentials that allow only these actions."""
    policy = {
        "Version": "2012-10-17",
        "Statement": [
            {
                "Effect": "Allow",
                "Action": list(actions),
                "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"],
            }
        ],
    }

    async def scenario(runtime: Runtime) -> None:
        async with get_session().create_client("sts", endpoint_url=os.environ["AWS_ENDPOINT_URL_S3"]) as client:
            answer = await client.assume_role(
                RoleArn="arn:aws:iam::123456789012:role/tier", RoleSessionName="tier", Policy=json.dumps(policy)
            )
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", answer["Credentials"]["AccessKeyId"])
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", answer["Credentials"]["SecretAccessKey"])
        monkeypatch.setenv("AWS_SESSION_TOKEN", answer["Credentials"]["SessionToken"])

    real.run(scenario)


def test_unknown_access_key_raises_wrong_credentials(
    real: RealPlace, only_minio: Minio, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    make(real, bucket)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "nobody-here")
    refused(real, bucket, WrongCredentials, "does not recognize these credentials.*AWS_ACCESS_KEY_ID")


def test_wrong_secret_key_raises_wrong_credentials(
    real: RealPlace, only_minio: Minio, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    make(real, bucket)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "not-the-secret")
    refused(real, bucket, WrongCredentials, "SignatureDoesNotMatch")


def test_missing_credentials_are_reported(
    real: RealPlace, endpoint: str, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    refused(real, bucket, WrongCredentials, "there are no credentials.*AWS_PROFILE")


def test_missing_aws_profile_is_reported(
    real: RealPlace, endpoint: str, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_PROFILE", "no-such-profile")
    refused(real, bucket, WrongCredentials, "no-such-profile")


def test_credentials_are_loaded_from_an_aws_profile(
    real: RealPlace, endpoint: str, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    make(real, bucket)
    file = Path(real.directory) / "credentials"
    file.write_text(
        f"[tier]\naws_access_key_id = {os.environ['AWS_ACCESS_KEY_ID']}\n"
        f"aws_secret_access_key = {os.environ['AWS_SECRET_ACCESS_KEY']}\n"
    )
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    monkeypatch.setenv("AWS_PROFILE", "tier")

    async def scenario(runtime: Runtime) -> None:
        async with opened(bucket, runtime) as store:
            await probe(store, "x")

    real.run(scenario)


def test_missing_bucket_raises_no_such_bucket(real: RealPlace, endpoint: str, bucket: str) -> None:
    refused(real, bucket, NoSuchBucket, f"no bucket {bucket} .*aws s3 mb s3://{bucket}")


@pytest.mark.parametrize(
    ("allowed", "missing"),
    [
        (("s3:PutObject", "s3:GetObject", "s3:ListBucket"), "s3:DeleteObject"),
        (("s3:PutObject", "s3:DeleteObject", "s3:ListBucket"), "s3:GetObject"),
        (("s3:GetObject", "s3:DeleteObject", "s3:ListBucket"), "s3:PutObject"),
        (("s3:PutObject", "s3:GetObject", "s3:DeleteObject"), "s3:ListBucket"),
    ],
)
def test_probe_reports_a_missing_permission_and_leaves_no_objects(
    real: RealPlace,
    only_minio: Minio,
    bucket: str,
    monkeypatch: pytest.MonkeyPatch,
    allowed: tuple[str, ...],
    missing: str,
) -> None:
    make(real, bucket)
    with monkeypatch.context() as as_another:
        act_as(real, as_another, bucket, *allowed)
        refused(real, bucket, AccessDenied, f"not authorized for {missing}.*Grant {missing}")

    async def nothing(runtime: Runtime) -> None:
        async with opened(bucket, runtime) as store:
            assert await keys(store) == []

    real.run(nothing)


def test_bulk_delete_without_permission_raises_access_denied(
    real: RealPlace, only_minio: Minio, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    make(real, bucket)
    act_as(real, monkeypatch, bucket, "s3:PutObject", "s3:GetObject", "s3:ListBucket")

    async def scenario(runtime: Runtime) -> None:
        async with opened(bucket, runtime) as store:
            await store.put("a", b"x")
            with pytest.raises(AccessDenied, match=r"could not be deleted.*Grant s3:DeleteObject"):
                await store.delete_many(["a", "b"])
            assert await store.get("a") == b"x"

    real.run(scenario)


@pytest.mark.parametrize(("hours", "words"), [(-3, "behind"), (3, "ahead of")])
def test_clock_skew_is_reported(
    real: RealPlace, only_minio: Minio, bucket: str, monkeypatch: pytest.MonkeyPatch, hours: int, words: str
) -> None:
    make(real, bucket)
    right = botocore.auth.get_current_datetime
    monkeypatch.setattr(
        botocore.auth, "get_current_datetime", lambda *args, **kwargs: right(*args, **kwargs) + timedelta(hours=hours)
    )
    wall_ms = type(real._runtime.clock).wall_ms
    monkeypatch.setattr(type(real._runtime.clock), "wall_ms", lambda clock: wall_ms(clock) + hours * 3_600_000)
    refused(real, bucket, ClockSkew, f"clock is 3 hours {words}.*chrony")


def test_unreachable_s3_endpoint_is_named_in_error(
    real: RealPlace, endpoint: str, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:9")

    async def scenario(runtime: Runtime) -> None:
        async with opened(bucket, runtime, Policy(deadline=4.0)) as store:
            with pytest.raises(StoreUnavailable, match=r"http://127.0.0.1:9.*AWS_ENDPOINT_URL"):
                await probe(store, "x")

    real.run(scenario)


def test_store_rejects_an_upload_with_a_checksum_mismatch(real: RealPlace, only_minio: Minio, bucket: str) -> None:
    make(real, bucket)

    async def scenario(runtime: Runtime) -> None:
        s3 = S3(bucket, "", runtime)
        try:
            with pytest.raises(StoreUnavailable):
                await s3.put("damaged", b"flipped", crc32c(b"correct"), ALWAYS, "m")
            with pytest.raises(NotFound):
                await s3.head("damaged")
            upload = await s3.begin_upload("damaged", "m")
            with pytest.raises(StoreUnavailable):
                await s3.put_part(upload, 1, 0, b"flipped", crc32c(b"correct"))
        finally:
            await s3.close()

    real.run(scenario)


def test_the_checksum_of_a_whole_upload_is_kept(real: RealPlace, only_minio: Minio, bucket: str) -> None:
    make(real, bucket)

    async def scenario(runtime: Runtime) -> None:
        data = pattern(2 * PART + 5)
        async with opened(bucket, runtime) as store:
            await store.put_stream("large", pieces(data))
            assert (await store.head("large")).crc32c == crc32c(data)

    real.run(scenario)


def test_multipart_upload_survives_a_store_restart(real: RealPlace, only_minio: Minio, bucket: str) -> None:
    make(real, bucket)
    data = pattern(8 * PART)

    async def scenario(runtime: Runtime) -> None:
        async def source() -> AsyncIterator[bytes]:
            for at in range(0, len(data), PART):
                if at == 3 * PART:
                    only_minio.stop()
                    restart.append(asyncio.create_task(asyncio.to_thread(only_minio.start)))
                yield data[at : at + PART]

        restart: list[asyncio.Task[None]] = []
        async with opened(bucket, runtime, Policy(part_bytes=PART, deadline=60.0)) as store:
            await store.put_stream("large", source(), if_absent=True)
            await restart[0]
            assert await store.get("large") == data
            assert store.retries > 0
            assert list(await store.uploads()) == []

    real.run(scenario)


def test_unfinished_uploads_are_found_again(real: RealPlace, only_minio: Minio, bucket: str) -> None:
    """MinIO lists none by prefix, and after its restart only those whose key is known."""
    make(real, bucket)

    async def scenario(runtime: Runtime) -> None:
        s3 = S3(bucket, "tier/", runtime)
        async with opened(bucket, runtime) as store:
            await s3.begin_upload("topics/a.log", "m")
            await s3.close()
            assert [each.key for each in await store.uploads("topics/")] == ["topics/a.log"]
            only_minio.stop()
            await asyncio.to_thread(only_minio.start)
            await store.abort_uploads("topics/a.log")
            assert list(await store.uploads("topics/a.log")) == []

    real.run(scenario)


def test_credentials_that_changed_in_their_file_need_no_restart(
    real: RealPlace, only_minio: Minio, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    make(real, bucket)
    file = Path(real.directory) / "credentials"
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    right = os.environ["AWS_SECRET_ACCESS_KEY"]
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)

    def write(secret: str) -> None:
        file.write_text(f"[default]\naws_access_key_id = {USER}\naws_secret_access_key = {secret}\n")

    async def scenario(runtime: Runtime) -> None:
        write("not-the-secret")
        async with opened(bucket, runtime) as store:
            with pytest.raises(WrongCredentials):
                await store.list()
            write(right)
            with pytest.raises(WrongCredentials):
                await store.list()  # the file is not looked at for every request
            monkeypatch.setattr(type(runtime.clock), "monotonic", staticmethod(lambda: time.monotonic() + 6))
            await store.put("a", b"x")
            assert await store.get("a") == b"x"

    real.run(scenario)


@pytest.mark.parametrize("versioning", [True, False])
def test_bucket_settings_are_unknown_without_the_optional_permissions(
    real: RealPlace, only_minio: Minio, bucket: str, monkeypatch: pytest.MonkeyPatch, versioning: bool
) -> None:
    async def scenario(runtime: Runtime) -> None:
        async with opened(bucket, runtime) as store:
            await check_conditions(store, "x")
            description = store.description
            assert (description.versioning, description.object_lock) == (versioning or None, None)
            assert "s3:GetBucketObjectLockConfiguration" in description.unknown_reason

    asyncio.run(make_bucket(bucket, versioning=versioning))
    act_as(real, monkeypatch, bucket, "s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject")
    real.run(scenario)


def test_a_locked_version_cannot_be_deleted(real: RealPlace, only_minio: Minio, bucket: str) -> None:
    async def scenario(runtime: Runtime) -> None:
        await make_bucket(bucket, object_lock=True)
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
        async with new_session().create_client("s3") as client:
            await client.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
        async with opened(bucket, runtime) as store:
            await store.put("locked", b"value")
            await store.delete("locked")
            (version,) = (await store.old_versions("")).versions
            with pytest.raises((AccessDenied, Unsupported)):
                await store.delete_version(version)

    real.run(scenario)
