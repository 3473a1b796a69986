"""Before an unclean election, a replica gives up its log only for a tier that is more complete."""

from types import SimpleNamespace

import pytest

from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.tiers.catalog.catalog import Catalog, Entry, SegmentState
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.resumption import _is_ahead


@pytest.mark.parametrize(
    ("epochs", "start", "end", "is_replaced"),
    [
        pytest.param([], 0, 0, True, id="empty"),
        pytest.param([(1, 0), (3, 50)], 0, 99, True, id="lagging"),
        pytest.param([(1, 0)], 0, 200, True, id="longer, with a former leader's uncommitted records"),
        pytest.param([(1, 0), (3, 50)], 0, 100, False, id="equal"),
        pytest.param([(1, 0), (4, 20)], 0, 30, False, id="shorter, with a newer history"),
        pytest.param([], 150, 150, False, id="emptied after the tier's end"),
    ],
)
def test_log_is_replaced_only_by_a_more_complete_tier(epochs, start, end, is_replaced):
    segment = TierSegment(id="a", base_offset=0, end_offset=100, size=1, max_timestamp=-1, epochs=((1, 0), (3, 50)))
    catalog = Catalog.of(3, [Entry(segment, SegmentState.COPY_FINISHED, 3, 0, 100)])
    log = SimpleNamespace(epochs=LeaderEpochs(epochs), local_start_offset=start, log_end_offset=end)
    assert _is_ahead(catalog, SimpleNamespace(log=log)) == is_replaced
