"""The trials: an operator's work on a release of three pods, while a producer writes.

Copies are throttled, so that little data takes as long as a large volume: 60 MB stand for 40 GB at the default rate.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from sprawl.cluster.controller.brokers import RAMP
from tools.kubernetes.control_plane import Manifest
from tools.kubernetes.host import RigError, execute, report
from tools.kubernetes.rig import BOOTSTRAP, CHECKOUT, LONGEST_STEP_SECONDS, RELEASE, KubernetesRig
from tools.kubernetes.workload import PARTITIONS, TOPIC, RigWorkload, WorkloadResult

_COPY_BYTES_PER_SECOND: Final = 100_000
_PREVIOUS_RELEASE: Final = "38e04df"


def drain_machines(rig: KubernetesRig, _: Manifest) -> None:
    for machine in sorted({pod.machine for pod in rig.running.values()}):
        rig.drain(machine)
    rig.settle()


def resize(rig: KubernetesRig, values: Manifest) -> None:
    pods = rig.running
    brokers = {broker["id"] for broker in rig.admin("broker", "list")}
    rig.deploy({**values, "replicas": 5})

    added = {broker["id"] for broker in rig.admin("broker", "list")} - brokers

    def have_their_share() -> bool:
        return all(RAMP not in rig.admin("broker", "describe", str(broker))["settings"] for broker in added)

    def are_unregistered() -> bool:
        return {broker["id"] for broker in rig.admin("broker", "list")} == brokers

    rig.threads.wait_for("replicas on the new pods", have_their_share, LONGEST_STEP_SECONDS, pause=20)
    moved = sum(len(added.intersection(partition["in_sync"])) for partition in rig.admin("partition", "list", TOPIC))
    if not moved:
        raise RigError(f"the new pods got no replicas of {TOPIC}")
    report(f"the new pods have {moved} replicas of {TOPIC}")
    rig.deploy(values)
    rig.threads.wait_for("the removed brokers to be unregistered", are_unregistered, 120)
    if rig.running != pods:
        raise RigError("the change of size has restarted other pods")


def upgrade(rig: KubernetesRig, values: Manifest) -> None:
    rig.deploy(values)


def drain_and_resize(rig: KubernetesRig, values: Manifest) -> None:
    drain_machines(rig, values)
    execute("kubectl", "uncordon", "machine-0", "machine-1", "machine-2")
    resize(rig, values)


def delete_two_pods(rig: KubernetesRig, _: Manifest) -> None:
    execute("kubectl", "delete", "pod", f"{RELEASE}-1", f"{RELEASE}-2")
    rig.settle()


def grow_and_drain(rig: KubernetesRig, values: Manifest) -> None:
    """Asks for the eviction while the new pods are empty. The hook has no time, so only the budget protects."""
    rig.begin_upgrade({**values, "replicas": 3})
    rig.threads.wait_for("the new pods", lambda: len(rig.running) == 3, 120)
    rig.drain(rig.running[f"{RELEASE}-0"].machine)
    rig.settle()


def replace_volume(rig: KubernetesRig, _: Manifest) -> None:
    rig.follow_manual("A host with a local volume")


def recover(rig: KubernetesRig, _: Manifest) -> None:
    rig.follow_manual("A lost majority")


@dataclass(frozen=True, slots=True)
class ChartTrial:
    work: Callable[[KubernetesRig, Manifest], None]
    copy_seconds: int = 600
    """Time that a pod with an empty volume needs for its replicas."""
    has_local_disks: bool = False
    start_delay: float = 5
    first_version: str = CHECKOUT
    values: Manifest = field(default_factory=dict)
    has_outage: bool = False
    """True if the work stops all pods. The producer then ends before it."""

    def run(self, rig: KubernetesRig, nodes_per_pod: int) -> WorkloadResult:
        """Raises `RigError`."""
        settings = {"sprawl.rebuild.bytes.per.second": _COPY_BYTES_PER_SECOND, "sprawl.weight.ramp.step.ms": 1000}
        values = {"settings": settings, "nodesPerPod": nodes_per_pod, **self.values}
        rig.image(CHECKOUT)
        rig.has_local_disks = self.has_local_disks
        rig.deploy(values, self.first_version)
        replicas = [] if values.get("replicas") == 1 else ["--replicas=3"]
        rig.admin("topic", "create", TOPIC, f"--partitions={PARTITIONS}", *replicas)
        workload = RigWorkload(BOOTSTRAP, self.copy_seconds * _COPY_BYTES_PER_SECOND)
        rig.start_delay = self.start_delay
        if self.has_outage:
            workload.finish()
        self.work(rig, values)
        result = workload.finish()
        report(str(result))
        for pod in rig.running.values():
            rig.admin("cluster", "doctor", "--machine", pod.machine, "--wait")
        execute("helm", "uninstall", RELEASE)
        rig.threads.wait_for("the pods to end after the uninstall", lambda: not rig.running, 180)
        if crashed := sorted({pod.name for pod in rig.pods.values() if pod.crashes}):
            raise RigError(f"containers of {', '.join(crashed)} have failed or were killed; {result}")
        return result


TRIALS: Final = {
    "short": ChartTrial(drain_and_resize, copy_seconds=20, has_local_disks=True, start_delay=0),
    "drain": ChartTrial(drain_machines, start_delay=40),
    "local-disks": ChartTrial(drain_machines, has_local_disks=True),
    "two-at-once": ChartTrial(delete_two_pods, copy_seconds=2, start_delay=20),
    "growth": ChartTrial(
        grow_and_drain,
        copy_seconds=40,
        has_local_disks=True,
        values={"replicas": 1, "stopWaitSeconds": 1, "leaveSeconds": 1},
    ),
    "new-volume": ChartTrial(replace_volume, copy_seconds=10),
    "lost-majority": ChartTrial(recover, copy_seconds=10, has_outage=True),
    "resize": ChartTrial(resize),
    "upgrade": ChartTrial(upgrade, first_version=_PREVIOUS_RELEASE),
}
