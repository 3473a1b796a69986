"""Checks each record of a batch against its topic's schema rules, given the registry's results for the IDs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from sprawl.base.config.validation import SchemaRule, SubjectStrategy
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.schemas.compiled import SchemaCodec
from sprawl.records.schemas.decoded_size import TooManyValues
from sprawl.records.schemas.errors import NotFramed, SchemaError, SlowPattern
from sprawl.records.schemas.framing import Framed, RecordPart, SchemaId, headers_of, unframe
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.records import Record

_LONGEST_REASON: Final = 500
_MAX_FAULTS: Final = 100_000
"""Number of invalid records and unknown IDs after which an inspection stops. A small batch may have millions."""


class SchemaUse(NamedTuple):
    """A schema in the keys or values of a topic."""

    topic: str
    rule: SchemaRule
    schema: SchemaId | None
    """None for plain JSON, to which the subject's newest schema applies."""

    @property
    def place(self) -> TopicPart:
        return TopicPart(self.topic, self.rule.part)

    def subject(self, record_name: str = "<record name>") -> str:
        return self.place.subject(self.rule.strategy, record_name)


@dataclass(frozen=True, slots=True)
class SchemaVerdict:
    """The registry's result for a `SchemaUse`."""

    subject: str
    refusal: str = ""
    """Empty if the topic accepts the schema."""
    codec: SchemaCodec | None = None
    """Present if the topic also validates each record's content."""
    messages: frozenset[str] | None = None
    """The Protobuf message types whose subjects have the schema, or None for all types."""


class FaultReason(NamedTuple):
    summary: str
    """The reason without any record content, so that it may be logged, and shown to users with a mask."""
    excerpt: str = ""
    """The path to the invalid value. It counts as content, because it includes field names and map keys."""

    def __str__(self) -> str:
        return f"{self.summary}: {self.excerpt}"[:_LONGEST_REASON] if self.excerpt else self.summary[:_LONGEST_REASON]


class RecordFault(NamedTuple):
    batch_index: int
    part: str
    subject: str
    reason: FaultReason

    def without_content(self) -> RecordFault:
        return self._replace(reason=FaultReason(self.reason.summary))

    @property
    def message(self) -> str:
        record = f"record {self.batch_index} of the batch"
        return f"{record} violates the subject {self.subject} in its {self.part}: {self.reason}"


@dataclass(slots=True)
class Inspection:
    faults: list[RecordFault] = field(default_factory=list)
    used: set[SchemaUse] = field(default_factory=set)
    in_doubt: set[SchemaUse] = field(default_factory=set)
    """Uses without a verdict, and plain JSON that a newer schema might accept. The faults count only once the registry
    was asked about these."""
    is_slow: bool = False
    """True if a regular expression has exceeded its time limit."""


def inspect_records(
    records: Iterable[Record | LeftOut],
    rules: Iterable[tuple[str, SchemaRule]],
    verdicts: Mapping[SchemaUse, SchemaVerdict],
) -> Inspection:
    """Checks records against the rules, each of which is paired with its topic.

    Stops at a slow pattern, because every record could take as long.
    """
    inspection = Inspection()
    for index, record in enumerate(records):
        for topic, rule in rules:
            if fault := _find_violation(record, topic, rule, verdicts, inspection):
                inspection.faults.append(RecordFault(index, rule.part, *fault))
                break
        if inspection.is_slow or len(inspection.faults) + len(inspection.in_doubt) >= _MAX_FAULTS:
            break
    return inspection


def _find_violation(
    item: Record | LeftOut,
    topic: str,
    rule: SchemaRule,
    verdicts: Mapping[SchemaUse, SchemaVerdict],
    inspection: Inspection,
) -> tuple[str, FaultReason] | None:
    """Returns the subject and the reason if a record violates the rule, and None otherwise."""
    part = RecordPart(rule.part)
    record = item.beginning if isinstance(item, LeftOut) else item
    if record is None or (isinstance(item, LeftOut) and rule.checks_content and part is RecordPart.VALUE):
        assert isinstance(item, LeftOut), "all other records are whole"
        return SchemaUse(topic, rule, None).subject(), FaultReason(f"its content cannot be checked: {item.problem}")
    stored = record.key if part is RecordPart.KEY else record.value
    if stored is None:
        return None
    try:
        framed = unframe(part, bytes(stored), headers_of(record))
        use = SchemaUse(topic, rule, framed.schema)
    except NotFramed:
        framed = Framed(0, bytes(stored))
        use = SchemaUse(topic, rule, None)
        if not rule.checks_content or rule.strategy is not SubjectStrategy.TOPIC:
            return use.subject(), FaultReason("it has no schema ID: produce it with a schema registry serializer")
    inspection.used.add(use)
    verdict = verdicts.get(use)
    reason = None if verdict is None else _reason_of(framed, verdict, inspection)
    if verdict is None or (reason and use.schema is None):
        inspection.in_doubt.add(use)
    return (verdict.subject, reason) if verdict is not None and reason else None


def _reason_of(framed: Framed, verdict: SchemaVerdict, inspection: Inspection) -> FaultReason | None:
    if verdict.refusal:
        return FaultReason(verdict.refusal)
    if verdict.codec is None:
        return None
    try:
        message = verdict.codec.check(framed)
    except SlowPattern as problem:
        inspection.is_slow = True
        return FaultReason(str(problem))
    except TooManyValues as problem:
        return FaultReason(f"its content cannot be checked: {problem}")
    except SchemaError as problem:
        return FaultReason("it does not match its schema", str(problem)[:_LONGEST_REASON])
    if verdict.messages is not None and message not in verdict.messages:
        return FaultReason(f"its message type is {message}, whose subject does not have schema {framed.schema}")
    return None
