"""Caches must notice notes that have come and gone."""

from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap

MARKS = MetadataMap("some marks", key_type=int, value_type=int)
BEFORE = apply(MetadataImage("cluster"), [], offset=3)


def test_version_grows_with_a_note_that_is_removed_in_the_same_step():
    assert apply(BEFORE, [MARKS.put(1, 1), MARKS.put(1, None)], offset=5).maps_version > BEFORE.maps_version


def test_version_grows_with_a_snapshot_without_notes():
    assert apply(MetadataImage("cluster"), [], offset=9).maps_version > BEFORE.maps_version


def test_version_stays_without_a_note():
    assert apply(BEFORE, [], offset=4).maps_version == BEFORE.maps_version
