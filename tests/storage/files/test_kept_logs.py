"""A damaged marker neither deletes the retained log of a deleted topic, nor changes its description."""

from uuid import UUID

import pytest

from sprawl.base.contract.deleted_topics import KeptLog
from sprawl.storage.files.directories import STRAY
from sprawl.storage.files.kept_logs import KEPT, find_kept_logs, remove_kept, write_marker
from tools.simulated_runtime import Simulation

PATH = f"/data/orders-0.id{KEPT}"
MARKER = f"{PATH}/kept.json"
LOG = KeptLog(UUID(int=7), 0, last_epoch=2, end_offset=100, size_bytes=5000)


@pytest.fixture
def node():
    with Simulation(1, strict=False) as world:
        node = world.node("broker")
        node.runtime.files.make_dirs(PATH)
        write_marker(node.runtime.files, PATH, LOG)
        yield node


def test_any_flipped_byte_is_corrected(node):
    files = node.runtime.files
    for position in range(len(files.read_bytes(MARKER))):
        write_marker(files, PATH, LOG)
        node.disk.corrupt(MARKER, position)
        assert find_kept_logs(files, "/data") == {PATH: LOG}


def test_unreadable_or_deleted_marker_is_restored(node):
    node.disk.make_unreadable(MARKER, 0)
    assert find_kept_logs(node.runtime.files, "/data") == {PATH: LOG}
    node.disk.delete(MARKER)
    assert find_kept_logs(node.runtime.files, "/data") == {PATH: LOG}
    remove_kept(node.runtime.files, PATH)
    assert node.runtime.files.list("/data") == []


def test_log_without_an_intact_marker_is_left_for_the_operator(node):
    files = node.runtime.files
    for name in files.list(PATH):
        node.disk.truncate(f"{PATH}/{name}", 5)
    assert find_kept_logs(files, "/data") == {}
    assert files.list("/data") == [f"orders-0.id{KEPT}{STRAY}"]
