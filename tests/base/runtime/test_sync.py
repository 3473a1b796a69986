"""Each platform's strongest sync."""

from __future__ import annotations

import errno
import os
from types import SimpleNamespace
from unittest import mock

import pytest

from sprawl.base.runtime.real.files import durable_sync_functions


def test_linux_syncs_data_without_metadata_it_does_not_need():
    assert durable_sync_functions(os, SimpleNamespace()) == (os.fdatasync, os.fsync)


def test_macos_reaches_the_disk():
    asked = []
    control = SimpleNamespace(F_FULLFSYNC=51, fcntl=lambda fd, command: asked.append((fd, command)))
    data, whole = durable_sync_functions(SimpleNamespace(fsync=None), control)
    data(3)
    whole(4)
    assert asked == [(3, 51), (4, 51)]


def test_without_fdatasync_all_is_synced():
    system = SimpleNamespace(fsync=object())
    assert durable_sync_functions(system, None) == (system.fsync, system.fsync)


def test_macos_syncs_a_network_share_as_far_as_it_can_but_hides_no_failed_sync():
    system = mock.Mock()
    answers = [OSError(errno.ENOTSUP, "not supported"), OSError(errno.EIO, "lost")]
    data, _ = durable_sync_functions(system, SimpleNamespace(F_FULLFSYNC=51, fcntl=mock.Mock(side_effect=answers)))
    data(3)
    with pytest.raises(OSError, match="lost"):
        data(4)
    assert system.fsync.call_args_list == [mock.call(3)]
