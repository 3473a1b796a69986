"""`maps_version` lets caches detect changes, including entries that were added and removed again."""

from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap

MARKS = MetadataMap("some marks", key_type=int, value_type=int)
BEFORE = apply(MetadataImage("cluster"), [], offset=3)


def test_maps_version_increases_if_an_entry_is_added_and_removed_in_one_delta():
    assert apply(BEFORE, [MARKS.put(1, 1), MARKS.put(1, None)], offset=5).maps_version > BEFORE.maps_version


def test_maps_version_increases_after_a_snapshot_without_entries():
    assert apply(MetadataImage("cluster"), [], offset=9).maps_version > BEFORE.maps_version


def test_maps_version_is_unchanged_without_map_records():
    assert apply(BEFORE, [], offset=4).maps_version == BEFORE.maps_version
