"""Tracks the state that the metadata log describes: the committed image, the latest image, and the voters at both.

It receives batches as they are appended, together with the high watermark. The latest image includes uncommitted
records, which may still be truncated. The class has no I/O, and makes no decisions.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.migrations import apply_logged
from sprawl.cluster.metadata.records import Control, MetadataBatch, MetadataRecord
from sprawl.cluster.metadata.voters import Voters
from sprawl_protocol.messages import LeaderChangeMessage, VotersRecord


@dataclass(frozen=True, slots=True)
class Step:
    """One committed metadata batch, with the images and voters before and after it. It is the same on all brokers."""

    batch: MetadataBatch
    before: MetadataImage
    after: MetadataImage
    voters_before: Voters
    voters_after: Voters


@dataclass(slots=True)
class _Entry:
    batch: MetadataBatch
    image: MetadataImage | None
    """The image after the batch. Only the leader has it, because it computed the image for the proposal."""


class MetadataHistory:
    def __init__(self, cluster_id: str) -> None:
        self.image = MetadataImage(cluster_id)
        """The committed image."""
        self._uncommitted: deque[_Entry] = deque()
        self._voters: list[tuple[int, Voters]] = [(-1, Voters({}))]
        """The last committed set of voters, then the uncommitted sets; each with the offset of its record."""

    def restore(self, image: MetadataImage, voters: Voters) -> None:
        """Starts from a snapshot."""
        self.image = image
        self._uncommitted.clear()
        self._voters = [(image.offset, voters)]

    @property
    def voters(self) -> Voters:
        """The latest voters in the log, whether committed or not (KIP-853)."""
        return self._voters[-1][1]

    @property
    def committed_voters(self) -> Voters:
        return self._voters[0][1]

    @property
    def end_offset(self) -> int:
        return self._uncommitted[-1].batch.last_offset + 1 if self._uncommitted else self.image.offset + 1

    @property
    def uncommitted(self) -> list[MetadataBatch]:
        return [entry.batch for entry in self._uncommitted]

    def take(self, batch: MetadataBatch, image: MetadataImage | None = None) -> None:
        """Appends a batch. It stays uncommitted until `commit` passes it."""
        assert batch.base_offset >= self.end_offset, f"offset {batch.base_offset} is behind {self.end_offset}"
        self._uncommitted.append(_Entry(batch, image))
        for control in batch.controls:
            if isinstance(control, VotersRecord):
                self._voters.append((batch.base_offset, Voters.of_record(control)))

    def truncate(self, offset: int) -> None:
        """Drops the batches at and after `offset`."""
        assert offset > self.image.offset, f"offset {offset} would take back what is committed"
        while self._uncommitted and self._uncommitted[-1].batch.last_offset >= offset:
            self._uncommitted.pop()
        while len(self._voters) > 1 and self._voters[-1][0] >= offset:
            self._voters.pop()

    def commit(self, high_watermark: int, on_commit: Callable[[Step], None] | None = None) -> MetadataImage:
        """Commits all batches below the high watermark, and calls `on_commit` for each.

        Raises `DeltaError` if the log is inconsistent.
        """
        while self._uncommitted and self._uncommitted[0].batch.last_offset < high_watermark:
            entry = self._uncommitted.popleft()
            before = self.image
            voters = self.committed_voters
            self.image = _apply_entries(before, (entry,))
            self._commit_voters(entry.batch.last_offset + 1)
            if on_commit is not None:
                on_commit(Step(entry.batch, before, self.image, voters, self.committed_voters))
        self._commit_voters(high_watermark)
        return self.image

    def _commit_voters(self, high_watermark: int) -> None:
        while len(self._voters) > 1 and self._voters[1][0] < high_watermark:
            self._voters.pop(0)

    def newest(self) -> MetadataImage:
        """Returns the image with all records of the log, as a new leader needs it. Raises `DeltaError`."""
        return _apply_entries(self.image, self._uncommitted)


def _apply_entries(image: MetadataImage, entries: Iterable[_Entry]) -> MetadataImage:
    for entry in entries:
        batch = entry.batch
        if entry.image is not None:
            image = entry.image
        elif batch.records:
            image = apply_logged(image, batch.records, offset=batch.last_offset, epoch=batch.epoch)
        else:
            image = image_after(image, (), batch.controls, offset=batch.last_offset, epoch=batch.epoch)
    return image


def image_after(
    image: MetadataImage, records: Sequence[MetadataRecord], controls: Sequence[Control], *, offset: int, epoch: int
) -> MetadataImage:
    """Returns the image that results from a batch of records or control records. Raises `DeltaError`."""
    if records:
        return apply(image, records, offset=offset, epoch=epoch)
    leaders = [control.leader_id for control in controls if isinstance(control, LeaderChangeMessage)]
    return replace(image, offset=offset, epoch=epoch, controller_id=leaders[-1] if leaders else image.controller_id)
