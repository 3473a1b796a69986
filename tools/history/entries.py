"""The format of a client's journal: one JSON list per event, in the order in which the client observed them.

The first entry is `["client", name, {"kind": ..., ...}]`. In the others, `t` is a time of the host's monotonic clock,
`p` a partition, `o` an offset (negative if the response had none), and `v` a number that identifies the record.

    ["send", t, p, v]                 the record is about to be passed to the client library
    ["send", t, p, v, key]            the same in a compacted topic, where a later record with the key may replace it
    ["ack", t, p, v, o]               the record was acknowledged
    ["ack", t, p, v, o, broker]       the record was acknowledged by that leader alone (acks=1)
    ["unknown", t, p, v, error]       the send failed, but the record may have been written
    ["fail", t, p, v, error]          the send failed, and the record was definitely not written
    ["poll", t, [[p, o, v], ...]]     one poll returned these records
    ["seek", t, p, o]                 a consumer without a group continues at this offset
    ["assign", t, [p, ...]]           these partitions were added to the consumer's assignment
    ["revoke", t, [p, ...], lost]     these partitions were removed from it
    ["commit", t, [[p, o], ...]]      an offset commit succeeded
    ["end", t, p, o]                  a reader has read the whole partition, which ends at this offset
    ["fatal", t, error]               the client library failed, and the client continues with a new instance
    ["leader", t, p, broker]          this broker became the partition's leader at that time, or slightly earlier

The kinds of client are:

- `idempotent producer` and `plain producer`.
- `acks=1 producer`. Its `grace` is the number of seconds for which a replaced leader's responses may still arrive.
- `group consumer`, with its `group`, and `consumer`, which has no group and seeks by itself.
- `reader`, which reads every partition completely after the run.
- `observer`, which records the leaders.
"""

from __future__ import annotations

from typing import Any

Entry = list[Any]
