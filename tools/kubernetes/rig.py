"""Assembles the cluster, places pods on its machines, and offers the actions of an operator."""

from __future__ import annotations

import json
import re
import shutil
import time
from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any, Final

from tools.harness.certificates import Authority
from tools.harness.earlier_version import earlier_version
from tools.kubernetes.containers import build_image
from tools.kubernetes.control_plane import CORE, NAMESPACE, ControlPlane, Manifest
from tools.kubernetes.host import RigError, RigThreads, execute, report
from tools.kubernetes.kubelet import RigPod
from tools.kubernetes.network import PodNetwork

RELEASE: Final = "sprawl"
BOOTSTRAP: Final = f"{RELEASE}.{NAMESPACE}.svc:9092"
CHECKOUT: Final = "checkout"
"""The version in the working tree. Any other version is a commit."""
LONGEST_STEP_SECONDS: Final = 3600
_MACHINES: Final = 6


class KubernetesRig:
    def __init__(self, directory: Path, first_version: str) -> None:
        """Call it only in the namespaces of `run_isolated`, because it changes mounts and routes."""
        self.threads = RigThreads()
        self.pods: dict[str, RigPod] = {}
        """All pods so far, by uid."""
        self.has_local_disks = False
        """True if a volume stays with its machine, and is lost when that is drained."""
        self.start_delay = 0.0
        self._directory = directory
        self._network = PodNetwork(directory, self.threads)
        # An earlier release runs on this Python, which checks certificates more strictly than the one of its image.
        self.api = ControlPlane(directory, self.threads, Authority("Rig", strict=first_version != CHECKOUT))
        for number in range(_MACHINES):
            self.api.request("POST", "/api/v1/nodes", {"metadata": {"name": f"machine-{number}"}})
        self.threads.start(self._reconcile)

    @property
    def running(self) -> dict[str, RigPod]:
        return {pod.name: pod for pod in list(self.pods.values()) if not pod.is_gone}

    def image(self, version: str) -> Path:
        image = self._directory / "images" / version
        if not image.exists():
            source = Path(__file__).resolve().parents[2]
            if version != CHECKOUT:
                source = earlier_version(version, self._directory / "sources" / version, "deploy").parent
            build_image(source, image)
        return image

    def deploy(self, values: Manifest, version: str = CHECKOUT) -> None:
        """Installs or upgrades the release, and waits until all pods are current and ready."""
        self.begin_upgrade(values, version)
        self.settle()

    def begin_upgrade(self, values: Manifest, version: str = CHECKOUT) -> None:
        report(f"helm upgrade to {version}: {json.dumps(values)}")
        flags = ["--install", "--values=-", f"--set-string=image.tag={version}"]
        execute("helm", "upgrade", RELEASE, self.image(version) / "chart", *flags, stdin=json.dumps(values))

    def follow_manual(self, heading: str) -> None:
        """Runs the commands of a section of docs/containers.md, word for word."""
        image = self.image(CHECKOUT)
        page = (image / "source/docs/containers.md").read_text()
        section = page.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
        for line in re.findall(r"(?m)^    (\S.*)", section):
            report(line)
            match line.split():
                case ["kubectl", "exec", pod, "--", *command]:
                    report(self.run_in(pod, *command))
                case _:
                    execute("bash", "-o", "pipefail", "-c", line.replace("CHART", str(image / "chart")))
        self.settle()

    def run_in(self, pod: str, *command: str) -> str:
        """Stands for `kubectl exec`, which needs a real kubelet. Raises `RigError`."""
        container = self.running[pod].container
        assert container is not None, "the pod has started"
        return container.run(command, 300)

    def settle(self) -> None:
        self.threads.wait_for("all pods to be current and ready", self._is_settled, LONGEST_STEP_SECONDS, pause=2)

    def drain(self, machine: str) -> None:
        """Drains a machine as soon as the disruption budget allows. It gets no further pods."""
        report(f"kubectl drain {machine}")
        execute("kubectl", "drain", machine, "--delete-emptydir-data", seconds=LONGEST_STEP_SECONDS)
        if self.has_local_disks:
            shutil.rmtree(self._disks(machine))

    def admin(self, *words: str) -> Any:
        """Runs `sprawl-admin` in the first pod that is ready. Returns its JSON. Raises `RigError`."""
        pod = min((name for name, pod in self.running.items() if pod.is_ready), default=f"{RELEASE}-0")
        return json.loads(self.run_in(pod, "sprawl-admin", *words, "-b", "127.0.0.1:9092", "-o", "json"))

    def _is_settled(self) -> bool:
        if crashed := [pod.name for pod in list(self.pods.values()) if pod.crashes > 2]:
            raise RigError(f"{crashed[0]} fails again and again: read its log")
        pods = self.api.request("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{RELEASE}")
        counts = {pods["status"].get(name) for name in ("replicas", "updatedReplicas", "readyReplicas")}
        is_observed = pods["status"].get("observedGeneration") == pods["metadata"]["generation"]
        return is_observed and counts == {pods["spec"]["replicas"]}

    def _disks(self, machine: str) -> Path:
        return self._directory / "disks" / (machine if self.has_local_disks else "network")

    def _reconcile(self) -> None:
        while True:
            for manifest in self.api.items(f"{CORE}/pods"):
                uid = manifest["metadata"]["uid"]
                if uid not in self.pods:
                    machine = self._emptiest_machine()
                    self.pods[uid] = RigPod(manifest, machine, self.api, self._directory, self._disks(machine))
                    self.threads.start(partial(self.pods[uid].live, self._network, self.start_delay))
                if "deletionTimestamp" in manifest["metadata"]:
                    self.pods[uid].deleted.set()
            slices = self.api.items(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")
            self._network.publish(self.api.items(f"{CORE}/services"), slices)
            time.sleep(1)

    def _emptiest_machine(self) -> str:
        pods = Counter(pod.machine for pod in self.running.values())
        machines = self.api.items("/api/v1/nodes?fieldSelector=spec.unschedulable=false")
        return min((str(machine["metadata"]["name"]) for machine in machines), key=lambda name: pods[name])
