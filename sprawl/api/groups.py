"""Describes groups of all kinds, their lag and their rebalances over HTTP, and sets their offsets."""

from __future__ import annotations

from typing import Annotated, Any, Final
from uuid import UUID

from sprawl.api.declarations import ONLY_PLAN, ApiCall, HttpRoutes, Parameter, route
from sprawl.api.problems import Problem
from sprawl.api.shapes import INT64, array, integer, nullable, obj, text
from sprawl.contract.verdicts import Verdict
from sprawl.groups.rebalance_history import KEPT, NAMED, RebalanceOutcome
from sprawl.handlers.local_queries import BEFORE_SEEK, LAG_SECONDS, REBALANCE_NOW, REBALANCES
from sprawl.operations.groups import SHARE, GroupMembers, delete_groups, existing_group, group_progress
from sprawl.operations.listings import all_groups
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.seeking import Aim, plan_seek, seek
from sprawl.runtime.turns import in_turns
from sprawl.security.access import Operation, topic
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode

GROUP = obj({"id": text(), "state": text(), "type": text(), "protocol_type": text()})
ASSIGNED = obj({"topic": text(), "partitions": array(integer())})
MEMBER = obj(
    {
        "id": text(),
        "instance_id": nullable("string", "`group.instance.id` of a static member."),
        "client_id": text(),
        "host": text(),
        "assigned": array(ASSIGNED),
    }
)
DESCRIBED = obj(
    {
        "id": text(),
        "type": text("`classic`, `consumer`, `share` or `streams`."),
        "state": text(),
        "protocol_type": text(),
        "assignor": text("Assignment protocol of the group."),
        "members": array(MEMBER),
    }
)
LAG = obj(
    {
        "topic": text(),
        "partition": integer(),
        "committed_offset": nullable(
            "integer",
            "For a share group, the offset of the oldest record that is not finished. null: the group has committed "
            "nothing, and its lag counts from the oldest record.",
        ),
        "next_offset": nullable("integer", "Log end of the partition; null: its leader did not answer."),
        "lag": nullable("integer", "Records that the group has not read; null: unknown."),
        "lag_seconds": nullable("number", "Age of the next record to read; null: unknown."),
    }
)
DELIVERIES = obj(
    {
        "topic": text(),
        "partition": integer(),
        "locked": integer("Records that members have at the moment."),
        "oldest_lock_seconds": nullable("number", "Time since the oldest of these deliveries; null: none is locked."),
        "deliveries": array(
            obj({"count": integer("Deliveries so far."), "records": integer("Unfinished records with this count.")})
        ),
    }
)
_WAITING_MOST: Final = Parameter("limit", integer(minimum=1, maximum=1000), "Oldest records of each partition.", 100)
WAITING = obj(
    {
        "topic": text(),
        "partition": integer(),
        "offset": integer(),
        "key": nullable("string", "Key of the record; null: none, or hidden. Bytes that are no UTF-8 are `\\xff`."),
        "written": integer("Timestamp of the record: milliseconds since 1970."),
        "reason": text(
            "`key`: an earlier record of the same key is not finished. `pause`: the last delivery has failed.",
            enum=["key", "pause"],
        ),
        "deliveries": integer("Deliveries so far."),
        "pause_seconds": nullable("number", "Rest of the pause, of this record or of the one that it waits for."),
        "behind": nullable("integer", "Offset of the first unfinished record of the key, for which this one waits."),
        "member": nullable("string", "Member that has this first record; null: none has it now."),
        "held_seconds": nullable("number", "Time since the member got it."),
    }
)
WHO = obj({"id": text(), "client_id": text(), "host": text()})
REBALANCE = obj(
    {
        "id": integer("Generation that the rebalance led to, or would have."),
        "began": integer("Milliseconds since 1970."),
        "took_ms": nullable(
            "integer", "Time until the assignment was sent or the next rebalance began; null: under way, or unknown."
        ),
        "outcome": text(
            "`interrupted`: the next rebalance began before all members had their assignment.",
            enum=[str(outcome) for outcome in RebalanceOutcome],
        ),
        "reason": text("Empty if another node coordinated the rebalance."),
        "members": integer(),
        "joined": integer(),
        "left": integer(),
        "who_joined": array(WHO, maxItems=NAMED),
        "who_left": array(WHO, maxItems=NAMED),
    }
)
REBALANCE_ORDER = obj({}, {"member": text("Remove this member first. It must join again.", minLength=1), **ONLY_PLAN})


_TIME: Final = "time"
_OFFSET: Final = "offset"
_ENDS: Final = {"earliest": EARLIEST, "latest": LATEST}
SEEK = obj(
    {"to": text("`time`: the first record of that time or later.", enum=[*_ENDS, _TIME, _OFFSET])},
    {
        "offset": integer("With `offset`: the new offset, or the nearest in the log.", minimum=0, maximum=INT64),
        "partitions": array(integer(minimum=0), minItems=1, maxItems=10_000),
        "time": integer("With `time`: milliseconds since 1970.", minimum=0, maximum=INT64),
        "topic": text("Only this topic. Default: all topics that the group has read."),
        **ONLY_PLAN,
    },
)
SOUGHT = obj(
    {
        "topic": text(),
        "partition": integer(),
        "committed_offset": nullable("integer", "The offset before; null: the group had committed none."),
        "new_offset": integer(),
        "lag": integer("Records from the new offset to the end of the partition."),
    }
)
FORMER_OFFSET = obj(
    {
        "topic": text(),
        "partition": integer(),
        "offset": nullable("integer", "The offset before the seek; null: the group had committed none."),
    }
)


class GroupRoutes(HttpRoutes):
    @route("GET", "/v1/groups", array(GROUP))
    async def list_groups(self, call: ApiCall) -> list[dict[str, Any]]:
        """All groups of all brokers."""
        silent = await self._cluster.silent()
        call.silent.update(silent)
        return [
            {
                "id": group.group_id,
                "state": group.group_state,
                "type": group.group_type,
                "protocol_type": group.protocol_type,
            }
            async for group in in_turns(await all_groups(self._cluster.of(call.caller), silent))
        ]

    @route("GET", "/v1/verdicts", problems=(404,))
    async def list_verdicts(
        self, call: ApiCall, group: Annotated[str, "Only verdicts on this group. Default: on all groups."] = ""
    ) -> list[Verdict]:
        """Health of each group in each of its topics: well, or the cause and the next step."""
        cluster = self._cluster.of(call.caller)
        verdicts = await cluster.verdicts(group or None)
        call.silent.update(cluster.missed)
        return verdicts

    @route("GET", "/v1/groups/{group}", DESCRIBED, problems=(404,))
    async def describe_group(self, call: ApiCall) -> dict[str, Any]:
        """One group."""
        name, group = call.path["group"], await self._members(call)
        return {
            "id": name,
            "type": group.type,
            "state": group.state,
            "protocol_type": group.protocol,
            "assignor": group.assignor,
            "members": [
                {
                    "id": member.id,
                    "instance_id": member.instance,
                    "client_id": member.client,
                    "host": member.host,
                    "assigned": [{"topic": topic, "partitions": some} for topic, some in member.assigned.items()],
                }
                for member in group.members
            ],
        }

    async def _members(self, call: ApiCall) -> GroupMembers:
        return await existing_group(self._cluster.of(call.caller), call.path["group"])

    @route("DELETE", "/v1/groups/{group}", problems=(404, 409))
    async def delete_group(self, call: ApiCall) -> None:
        """Delete a group without members."""
        await delete_groups(self._cluster.of(call.caller), [call.path["group"]])

    @route("GET", "/v1/groups/{group}/lag", array(LAG), problems=(404,))
    async def describe_lag(self, call: ApiCall) -> list[dict[str, Any]]:
        """Lag of a group, by partition."""
        progress = await group_progress(self._cluster.of(call.caller), call.path["group"], judged=True)
        seconds = await self._lag_seconds(call)
        return [
            {
                "topic": part[0],
                "partition": part[1],
                "committed_offset": position.offset,
                "next_offset": position.end,
                "lag": position.lag,
                "lag_seconds": seconds.get(part),
            }
            async for part, position in in_turns(progress.positions.items())
        ]

    async def _lag_seconds(self, call: ApiCall) -> dict[tuple[str, int], float]:
        """Returns the lag in seconds by topic and partition, as far as the coordinator has measured it."""
        try:
            rows = await self._cluster.coordinator(call.caller, call.path["group"], LAG_SECONDS)
        except (ApiError, ClientError):  # an older node, or a new coordinator: the lag in records is known all the same
            return {}
        return {(topic, partition): round(seconds, 3) for topic, partition, seconds in rows}

    @route("GET", "/v1/groups/{group}/deliveries", array(DELIVERIES), problems=(404,))
    async def describe_deliveries(self, call: ApiCall) -> list[dict[str, Any]]:
        """Records that members of a share group have, by partition. Other groups have none."""
        if (await self._members(call)).type != SHARE:
            return []
        deliveries, silent = await self._cluster.deliveries(call.caller, call.path["group"])
        call.silent.update(silent)
        return deliveries

    @route(
        "GET",
        "/v1/groups/{group}/waiting",
        array(WAITING),
        query=(_WAITING_MOST,),
        problems=(404,),
    )
    async def describe_waiting(self, call: ApiCall) -> list[dict[str, Any]]:
        """Records of a share group that wait for an earlier one of their key, or pause after a delivery that failed."""
        if (await self._members(call)).type != SHARE:
            return []
        waiting, silent = await self._cluster.waiting(call.caller, call.path["group"], call.query["limit"])
        call.silent.update(silent)
        hidden = {
            name for name in {row["topic"] for row in waiting} if self._cluster.readers.hides_key(call.caller, name)
        }
        return [{**row, "key": None} if row["topic"] in hidden else row for row in waiting]

    @route("GET", "/v1/groups/{group}/rebalances", array(REBALANCE, maxItems=KEPT), problems=(404,))
    async def list_rebalances(self, call: ApiCall) -> Any:
        """The last rebalances of a group, newest last."""
        await self._cluster.of(call.caller).coordinator(call.path["group"])  # refuses before the first group
        return await self._cluster.coordinator(call.caller, call.path["group"], REBALANCES)

    @route("POST", "/v1/groups/{group}/rebalances", array(WHO), body=REBALANCE_ORDER, problems=(404, 409))
    async def rebalance_group(self, call: ApiCall) -> list[dict[str, Any]]:
        """Let the members of a group get their partitions anew. Returns the members that are concerned."""
        name, member_id = call.path["group"], call.body.get("member")
        members = (await self._members(call)).members
        if not members:
            raise Problem(409, f"group {name} has no members, so it has nothing to rebalance")
        concerned = [member for member in members if member_id in (None, member.id)]
        if not concerned:
            raise Problem(404, f"group {name} has no member {member_id}: `group describe --members` lists them")
        if not call.body.get("plan", False):
            await self._cluster.coordinator(call.caller, name, REBALANCE_NOW, member=member_id)
        return [{"id": member.id, "client_id": member.client, "host": member.host} for member in concerned]

    @route("GET", "/v1/groups/{group}/seek", array(FORMER_OFFSET), problems=(404,))
    async def describe_last_seek(self, call: ApiCall) -> list[dict[str, Any]]:
        """The offsets that a group had before a tool last set them. Setting them again undoes that."""
        group, cluster = call.path["group"], self._cluster
        await cluster.of(call.caller).coordinator(group)  # refuses before the first group
        rows = []
        async for topic_id, partition, offset in in_turns(await cluster.coordinator(call.caller, group, BEFORE_SEEK)):
            known = cluster.services.image().topics_by_id.get(UUID(topic_id))
            if known and cluster.authorizer.authorize(call.caller, Operation.DESCRIBE, topic(known.name), quiet=True):
                rows.append({"topic": known.name, "partition": partition, "offset": None if offset < 0 else offset})
        return sorted(rows, key=lambda row: (row["topic"], row["partition"]))

    @route("POST", "/v1/groups/{group}/seek", array(SOUGHT), body=SEEK, problems=(404, 409))
    async def seek_group(self, call: ApiCall) -> list[dict[str, Any]]:
        """Set the offsets of a group without members, in all partitions of the topics that it has read."""
        cluster, group = self._cluster.of(call.caller), call.path["group"]
        to, only = call.body["to"], call.body.get("topic")
        for name in (_TIME, _OFFSET):
            if (to == name) is not (name in call.body):
                raise Problem(400, f"give `{name}` with to={name}, and only then", ErrorCode.INVALID_REQUEST.name)
        if "partitions" in call.body and only is None:
            raise Problem(400, "`partitions` need a `topic`", ErrorCode.INVALID_REQUEST.name)
        progress = await group_progress(cluster, group)
        share = progress.group.type == SHARE
        read = {topic for (topic, _), position in progress.positions.items() if share or position.offset is not None}
        there = sorted(read & self._cluster.services.image().topics.keys() if only is None else read & {only})
        if not there:
            raise Problem(404, f"group {group} has committed no offsets" + (f" of topic {only}" if only else ""))
        if "partitions" in call.body:
            there = [f"{only}:{','.join(map(str, call.body['partitions']))}"]
        aim = Aim(offset=call.body[_OFFSET]) if to == _OFFSET else Aim(timestamp=call.body.get(_TIME, _ENDS.get(to)))
        rows = await plan_seek(cluster, group, there, aim, share=share)
        if not call.body.get("plan", False):
            await seek(cluster, group, rows, share=share)
        return [
            {
                "topic": row["topic"],
                "partition": row["partition"],
                "committed_offset": row["start" if share else "committed"],
                "new_offset": row["target"],
                "lag": row["lag"],
            }
            for row in rows
        ]
