"""Lets brokers replay a metadata log in which a controller of 0.6.0 or earlier has left orphaned records.

Those controllers applied a change to their own image before they encoded it. If encoding failed, the change never
reached the log, but later records could refer to it, such as a leader election for a topic that was never created. No
broker could replay such a log. Skipping the orphaned records is safe, because the lost change was never acknowledged.

The decision depends only on the log, so all brokers skip the same records. Once all registered brokers are newer,
nothing is skipped, because an inconsistency is then an unknown bug.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence

from sprawl.cluster.metadata.delta import DeltaError, apply, apply_consistent
from sprawl.cluster.metadata.features import ENCODED_PROPOSALS
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import MetadataRecord

log = logging.getLogger("sprawl.quorum.orphaned_records")


def apply_logged(image: MetadataImage, records: Sequence[MetadataRecord], *, offset: int, epoch: int) -> MetadataImage:
    """Applies a batch that was read from the log. Raises `DeltaError`."""
    try:
        return apply(image, records, offset=offset, epoch=epoch)
    except DeltaError as error:
        if all(ENCODED_PROPOSALS in broker.features for broker in image.brokers.values()):
            raise
        after, skipped = apply_consistent(image, records, offset=offset, epoch=epoch)
        kinds = Counter(type(record).__name__ for record in skipped)
        log.warning(
            "metadata log: skipped %s in the batch that ends at offset %d (%s), because they depend on a change that "
            "an older controller failed to write. See docs/operations.md#the-metadata-log-cannot-be-replayed",
            ", ".join(f"{count} {kind}" for kind, count in kinds.items()),
            offset,
            error,
        )
        return after
