"""The erasure check searches every file that may have a topic's records."""

from uuid import UUID

from sprawl.base.runtime.real import RealRuntime
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.erasure.places import segment_files
from sprawl.storage.files.directories import DAMAGED_COPY
from sprawl.storage.files.segment import file_name


def test_segments_that_a_repair_has_set_aside_are_searched(tmp_path):
    topic = TopicImage("orders", UUID(int=7), (), internal=False)
    folders = ["orders-0", f"orders-0/{DAMAGED_COPY}", f"cut.{topic.id.hex}.0.0.1-stray/orders-0"]
    for folder in folders:
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / file_name(0)).touch()

    searched = segment_files(RealRuntime().files, str(tmp_path), topic, {0})

    assert searched.keys() == {f"{folder}/{file_name(0)}" for folder in folders}
