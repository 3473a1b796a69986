"""The clients to which a partition leader applies the start offset of a resumed group."""

from types import SimpleNamespace
from uuid import UUID

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.pauses import LatestLimit, ResettingClient, StartOffset
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.latest_limits import LATEST_LIMITS, LatestLimits

PARTITION = UUID(int=7), 0
START = StartOffset(*PARTITION, 3, 0)
MEMBER = ResettingClient("rdkafka", "10.0.0.1", "User:billing")


def limits_for_the_member():
    record = LATEST_LIMITS.put(UUID(int=1), LatestLimit("billing", MEMBER, [START]))
    stored = {record.name: record.value}
    image = SimpleNamespace(configs={ConfigKind.BROKER_LOGGER: {LATEST_LIMITS.name: stored}}, config=lambda *_: stored)
    return LatestLimits(lambda: image)


def test_other_client_ids_principals_and_partitions_have_no_limit():
    limits = limits_for_the_member()
    assert limits.claim(with_fields(MEMBER, id="kcat"), PARTITION) == []
    assert limits.claim(with_fields(MEMBER, principal="User:audit"), PARTITION) == []
    assert limits.claim(MEMBER, (PARTITION[0], 1)) == []


def test_limit_applies_to_any_address_until_the_members_own_address_claims_it():
    limits = limits_for_the_member()
    behind_nat = with_fields(MEMBER, host="10.0.0.2")
    assert limits.claim(behind_nat, PARTITION) == [START]
    assert limits.claim(MEMBER, PARTITION) == [START]
    assert limits.claim(behind_nat, PARTITION) == []
    assert limits.claim(MEMBER, PARTITION) == [START]
