"""Serves the plans that the commands print, so that the console shows the same ones."""

from __future__ import annotations

from sprawl.base.contract.plans import ActionPlan, ActionPlanRequest, PlannedAction
from sprawl.base.contract.topics import NewTopic
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.operations.cluster.brokers import unregister
from sprawl.operations.cluster.features import set_levels
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, LongRunning, route
from sprawl.operations.http.problems import Problem
from sprawl.operations.plans.cluster import feature_plan, unregistration_plan
from sprawl.operations.plans.fixed import silence_plan, user_deletion_plan
from sprawl.operations.plans.groups import group_deletion_plan, pause_plan, resume_plan
from sprawl.operations.plans.settings import settings_plan
from sprawl.operations.plans.topics import (
    creation_plan,
    deletion_plan,
    partitions_plan,
    reassignment_plan,
)
from sprawl.operations.topics.partitions import plan_replicas
from sprawl.operations.topics.topics import plan_delete
from sprawl.server.api.group_pauses import NodePauseOrders
from sprawl_protocol.text import whole_number


class PlanRoutes(HttpRoutes):
    @route("POST", "/v1/plans", problems=(404, 409, 422, 501), long=LongRunning(WorkKind.REPORT))
    async def plan_action(self, call: ApiCall, body: ActionPlanRequest) -> ActionPlan:
        """What an action would do, as the dry run of its command prints it. Changes nothing."""
        cluster = self._cluster.of(call.caller)
        name = body.name
        match body.action:
            case PlannedAction.CREATE_TOPIC:
                settings = {key: value for key, value in body.settings.items() if value is not None}
                return await creation_plan(cluster, NewTopic(name, body.partitions, body.replicas, settings))
            case PlannedAction.DELETE_TOPIC:
                return await deletion_plan(cluster, await plan_delete(cluster, [name]))
            case PlannedAction.ADD_PARTITIONS:
                return await partitions_plan(cluster, name, body.partitions)
            case PlannedAction.SET_REPLICAS:
                if body.replicas < 1:
                    raise Problem(400, "`replicas` must be at least 1")
                return reassignment_plan(await plan_replicas(cluster, name, body.replicas))
            case PlannedAction.CONFIGURE_TOPIC:
                return await settings_plan(cluster, "topic", name, body.settings)
            case PlannedAction.CONFIGURE_GROUP:
                return await settings_plan(cluster, "group", name, body.settings)
            case PlannedAction.CONFIGURE_BROKER:
                broker = name and str(_broker_id(name))
                return await settings_plan(cluster, "broker", broker, body.settings, anywhere=True)
            case PlannedAction.DELETE_GROUP:
                return await group_deletion_plan(cluster, name)
            case PlannedAction.PAUSE_GROUP:
                return await pause_plan(NodePauseOrders(self._cluster, call.caller, name))
            case PlannedAction.RESUME_GROUP:
                return await resume_plan(NodePauseOrders(self._cluster, call.caller, name))
            case PlannedAction.UNREGISTER_BROKER:
                return unregistration_plan(await unregister(cluster, [_broker_id(name)], execute=False))
            case PlannedAction.UPGRADE_FEATURES:
                return feature_plan(await set_levels(cluster, {}, execute=False))
            case PlannedAction.SILENCE_ALERT:
                return silence_plan(name, body.minutes)
            case PlannedAction.DELETE_USER:
                return user_deletion_plan(name)


def _broker_id(name: str) -> int:
    if (broker := whole_number(name)) is None:
        raise Problem(400, "`name` must be a broker ID, such as 1")
    return broker
