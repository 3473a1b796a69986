"""Each answer of S3 becomes the error that says what to do."""

from __future__ import annotations

import pytest
from botocore.exceptions import ClientError

from sprawl.tiers.objects.errors import AccessDenied, StoreError, StoreUnavailable, Unsupported, WrongCredentials
from sprawl.tiers.objects.s3_errors import Asked, translated


@pytest.mark.parametrize(
    ("status", "code", "kind", "words"),
    [
        (400, "ExpiredToken", WrongCredentials, "AWS_SESSION_TOKEN"),
        (400, "400", WrongCredentials, "may have expired"),  # HEAD, whose answers have no code
        (401, "Unauthorized", WrongCredentials, "AWS_ACCESS_KEY_ID"),
        (400, "ThrottlingException", StoreUnavailable, "s3://bucket"),
        (429, "TooManyRequests", StoreUnavailable, "s3://bucket"),
        (403, "InvalidObjectState", Unsupported, "exclude this prefix from the bucket's lifecycle rule"),
    ],
)
def test_an_answer_names_the_next_step(status: int, code: str, kind: type[StoreError], words: str) -> None:
    asked = Asked(lambda: "s3://bucket", "bucket", "tier/key", "s3:GetObject")
    answer = {"Error": {"Code": code, "Message": "no"}, "ResponseMetadata": {"HTTPStatusCode": status}}
    with pytest.raises(kind) as told, translated(asked, 0):
        raise ClientError(answer, "GetObject")  # type: ignore[arg-type]
    assert words in str(told.value)


def test_a_denial_by_kms_asks_for_the_permissions_on_the_key() -> None:
    error = {"Code": "AccessDenied", "Message": "User: a is not authorized to perform: kms:Decrypt on resource: b"}
    asked = Asked(lambda: "s3://bucket", "bucket", "tier/key", "s3:GetObject")
    with pytest.raises(AccessDenied) as raised, translated(asked, 0):
        raise ClientError({"Error": error, "ResponseMetadata": {"HTTPStatusCode": 403}}, "GetObject")
    assert "kms:GenerateDataKey" in raised.value.do
