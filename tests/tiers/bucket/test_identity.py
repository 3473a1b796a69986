"""The rules by which a broker accepts a store as the cluster's bucket."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.base.contract.buckets import Region
from sprawl.cluster.metadata.buckets import BucketBinding
from sprawl.tiers.bucket.identity import BackupEvidence, ExpectedBucket
from sprawl.tiers.objects.errors import BucketTaken, ForeignBucket
from sprawl.tiers.objects.marker import Marker

OWN = Marker("own", 1)
BOUND_MARKER = replace(OWN, bucket_id="aa")
NEW = ExpectedBucket(Region.FIRST, OWN, None, was_used=False)
UPGRADING = replace(NEW, was_used=True)
BOUND = replace(UPGRADING, binding=BucketBinding("aa", offset=50))
RECOVERED = replace(BOUND, own=replace(OWN, recovery="r1"))
NO_BACKUP, OLD_BACKUP, BACKUP = BackupEvidence(), BackupEvidence("own", 49), BackupEvidence("own", 50)


@pytest.mark.parametrize(
    ("expected", "marker", "trace", "wanted"),
    [
        pytest.param(NEW, None, NO_BACKUP, OWN, id="first claim"),
        pytest.param(UPGRADING, OWN, NO_BACKUP, OWN, id="bucket of 0.6.0"),
        pytest.param(UPGRADING, None, OLD_BACKUP, OWN, id="bucket of 0.6.0 without its marker"),
        pytest.param(UPGRADING, BOUND_MARKER, NO_BACKUP, BOUND_MARKER, id="crash before the binding"),
        pytest.param(BOUND, BOUND_MARKER, NO_BACKUP, BOUND_MARKER, id="bound bucket or a copy"),
        pytest.param(BOUND, None, BACKUP, BOUND_MARKER, id="expired marker"),
        pytest.param(BOUND, OWN, BACKUP, BOUND_MARKER, id="marker rewritten after going back to 0.6.0"),
        pytest.param(UPGRADING, replace(OWN, is_pending=True), NO_BACKUP, OWN, id="first start after a restore"),
        pytest.param(RECOVERED, BOUND_MARKER, NO_BACKUP, replace(BOUND_MARKER, recovery="r1"), id="recovery"),
    ],
)
def test_own_bucket_is_accepted(expected, marker, trace, wanted):
    assert expected.accept("url", marker, trace) == wanted


@pytest.mark.parametrize(
    ("expected", "marker", "trace", "step"),
    [
        pytest.param(UPGRADING, None, NO_BACKUP, "tier reset", id="empty store during the upgrade"),
        pytest.param(BOUND, None, NO_BACKUP, "tier reset", id="empty store"),
        pytest.param(BOUND, replace(OWN, bucket_id="bb"), BACKUP, "tier reset", id="unshared or abandoned store"),
        pytest.param(BOUND, OWN, OLD_BACKUP, "tier reset", id="unshared store of 0.6.0"),
        pytest.param(RECOVERED, replace(OWN, bucket_id="bb"), NO_BACKUP, "tier reset", id="recovery in a wrong store"),
        pytest.param(replace(BOUND, region=Region.SECOND), None, NO_BACKUP, "reset --second-region", id="second"),
        pytest.param(NEW, Marker("other", 1), NO_BACKUP, "cluster restore", id="another cluster"),
        pytest.param(NEW, None, BackupEvidence("other"), "cluster restore", id="another cluster without its marker"),
        pytest.param(BOUND, Marker("new", 1, ("own",), "r1", "aa"), NO_BACKUP, "tier reclaim", id="restored from"),
        pytest.param(BOUND, replace(BOUND_MARKER, recovery="r1"), NO_BACKUP, "recover-quorum", id="other recovery"),
    ],
)
def test_other_store_is_rejected_with_its_next_step(expected, marker, trace, step):
    with pytest.raises(ForeignBucket) as rejected:
        expected.accept("url", marker, trace)
    assert step in rejected.value.do
    assert isinstance(rejected.value, BucketTaken) == (step == "tier reclaim")
