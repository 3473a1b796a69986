"""Runs one pod as the kubelet does: volumes, variables, init containers, probes, the stop hook and the grace period.

Secrets and config maps are read once, at the pod's start. A manifest with an unknown kind of volume or variable fails.
"""

from __future__ import annotations

import base64
import http.client
import os
import re
import shutil
import signal
import ssl
import threading
import time
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from tools.kubernetes.containers import ContainerMount, PodSandbox, RigContainer
from tools.kubernetes.control_plane import API_ADDRESS, CORE, NAMESPACE, ControlPlane, Manifest
from tools.kubernetes.host import RigError, report
from tools.kubernetes.network import PodNetwork

_TICK_SECONDS: Final = 0.25
_BACK_OFF_SECONDS: Final = 10.0
_LEAST_GRACE_SECONDS: Final = 2.0
_TOKEN_REQUEST: Final = {"spec": {"expirationSeconds": 86_400}}


class KubeletProbe:
    def __init__(self, container: Manifest, kind: str, address: str) -> None:
        self._spec: Manifest = container.get(kind, {})
        self._ports = {port["name"]: port["containerPort"] for port in container.get("ports", ())}
        self._address = address
        self._due = 0.0
        self._failures = 0
        self._has_passed = False
        self.reason = ""

    @property
    def has_failed(self) -> bool:
        return bool(self._spec) and self._failures >= int(self._spec["failureThreshold"])

    def passes(self) -> bool:
        """Asks the container if the period is over."""
        if not self._spec:
            return True
        if time.monotonic() >= self._due:
            self._due = time.monotonic() + self._spec["periodSeconds"]
            self._failures = 0 if self._ask() else self._failures + 1
            self._has_passed |= not self._failures
        return self._has_passed and not self.has_failed

    def _ask(self) -> bool:
        page, seconds = self._spec["httpGet"], self._spec["timeoutSeconds"]
        port = self._ports.get(page["port"], page["port"])
        connection = http.client.HTTPConnection(self._address, port, timeout=seconds)
        if page["scheme"] == "HTTPS":
            trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            trusting.check_hostname = False
            trusting.verify_mode = ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self._address, port, timeout=seconds, context=trusting)
        try:
            with closing(connection):
                connection.request("GET", page["path"])
                response = connection.getresponse()
                self.reason = response.read().decode().strip()
                return response.status < http.client.BAD_REQUEST
        except (OSError, http.client.HTTPException) as problem:
            self.reason = str(problem)
            return False


class RigPod:
    def __init__(self, manifest: Manifest, machine: str, api: ControlPlane, directory: Path, disks: Path) -> None:
        """`directory` is the rig's. `disks` has a directory for each volume claim."""
        self.name: str = manifest["metadata"]["name"]
        self.machine = machine
        self.deleted = threading.Event()
        self.is_gone = False
        self.is_ready = False
        self.crashes = 0
        self.container: RigContainer | None = None
        self._metadata: Manifest = manifest["metadata"]
        self._spec: Manifest = manifest["spec"]
        self._api = api
        self._path = f"{CORE}/pods/{self.name}"
        self._images = directory / "images"
        self._log = directory / f"{self.name}.log"
        self._scratch: Path = directory / "pods" / self._metadata["uid"]
        self._disks = disks
        self._volumes: dict[str, Path] = {}

    def live(self, network: PodNetwork, delay: float) -> None:
        """Returns when the pod is deleted. `delay`: seconds for pulling the image and attaching the volume."""
        while not self._has_claims() and not self.deleted.wait(_TICK_SECONDS):
            continue
        binding = {"metadata": {"name": self.name}, "target": {"name": self.machine}}
        self._api.request("POST", f"{self._path}/binding", binding)
        if not self.deleted.wait(delay):
            self._volumes = {volume["name"]: self._provide(volume) for volume in self._spec["volumes"]}
            with network.attached() as address:
                (self._scratch / "hosts").write_text(f"127.0.0.1 localhost\n{address} {self.name}\n")
                self._set_status("Pending", address)
                steps = [*self._spec.get("initContainers", ()), *self._spec["containers"]]
                has_succeeded = all(self._complete(container, address) for container in steps)
                self._set_status("Succeeded" if has_succeeded else "Failed", address)
        self.deleted.wait()
        self.is_gone = True
        self._api.request("DELETE", self._path, {"gracePeriodSeconds": 0})

    def _has_claims(self) -> bool:
        """The scheduler places no pod whose claim is missing, or is being deleted."""
        sources = filter(None, (volume.get("persistentVolumeClaim") for volume in self._spec["volumes"]))
        claims = (
            self._api.request("GET", f"{CORE}/persistentvolumeclaims/{source['claimName']}") for source in sources
        )
        return all(claim and "deletionTimestamp" not in claim["metadata"] for claim in claims)

    def _complete(self, spec: Manifest, address: str) -> bool:
        """Runs a container as often as the restart policy says. Returns True if it has succeeded."""
        is_main, policy = spec in self._spec["containers"], self._spec["restartPolicy"]
        while not self.deleted.is_set():
            container = self.container = self._start(spec, address)
            if is_main:
                report(f"{self.name}: started on {self.machine}")
                self._set_status("Running", address)
                self._probe(spec, container, address)
            while not is_main and container.exit_code() is None and not self.deleted.wait(_TICK_SECONDS):
                continue
            code = self._stop(spec, container)
            is_done = code == 0 and (self.deleted.is_set() or not is_main or policy != "Always")
            if is_main or code:
                report(f"{self.name}: container {spec['name']} ended with {code}")
            self.crashes += not is_done and spec["command"][0] != "sleep"  # only SIGKILL ends it as process 1
            if is_done or policy == "Never":
                return is_done
            self._set_status("Running" if is_main else "Pending", address)
            self.deleted.wait(_BACK_OFF_SECONDS)
        return False

    def _probe(self, spec: Manifest, container: RigContainer, address: str) -> None:
        """Returns when the container has ended, or must end."""
        startup, liveness, readiness = (
            KubeletProbe(spec, f"{kind}Probe", address) for kind in ("startup", "liveness", "readiness")
        )
        has_started = is_ready = False
        while container.exit_code() is None and not self.deleted.wait(_TICK_SECONDS):
            has_started = has_started or startup.passes()
            if startup.has_failed or (has_started and not liveness.passes() and liveness.has_failed):
                report(f"{self.name}: a probe has failed: {liveness.reason or startup.reason}")
                return
            before = is_ready, readiness.reason
            is_ready = has_started and readiness.passes()
            if (is_ready, readiness.reason) != before:
                report(f"{self.name}: {'ready' if is_ready else 'not ready'} ({readiness.reason})")
                self._set_status("Running", address, ready=is_ready)

    def _stop(self, spec: Manifest, container: RigContainer) -> int:
        deadline = time.monotonic() + self._spec["terminationGracePeriodSeconds"]
        hook = spec.get("lifecycle", {}).get("preStop")
        if hook and container.exit_code() is None:
            report(f"{self.name}: stop hook")
            try:
                container.run(hook["exec"]["command"], deadline - time.monotonic())
            except RigError as problem:
                report(f"{self.name}: the stop hook has failed: {problem}")
        container.send(signal.SIGTERM)
        while (code := container.exit_code(max(deadline - time.monotonic(), _LEAST_GRACE_SECONDS))) is None:
            container.send(signal.SIGKILL)
        return code

    def _set_status(self, phase: str, address: str, *, ready: bool = False) -> None:
        self.is_ready = ready
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": f"{datetime.now(UTC):%FT%TZ}"}
        status = {"phase": phase, "podIP": address, "podIPs": [{"ip": address}], "conditions": [condition]}
        if phase in ("Succeeded", "Failed") and self.deleted.is_set():
            del status["phase"]  # a controller could replace the pod before `live` deletes it by name
        self._api.request("PATCH", f"{self._path}/status", {"status": status})

    def _start(self, spec: Manifest, address: str) -> RigContainer:
        security = self._spec["securityContext"]
        sandbox = PodSandbox(self.name, address, security["runAsUser"], security["runAsGroup"], self._log)
        mounts = [ContainerMount(self._scratch / "hosts", "/etc/hosts")]
        for mount in spec["volumeMounts"]:
            source = self._volumes[mount["name"]] / mount.get("subPath", "")
            mounts.append(ContainerMount(source, mount["mountPath"], mount.get("readOnly", False)))
        variables = {"KUBERNETES_SERVICE_HOST": API_ADDRESS, "KUBERNETES_SERVICE_PORT": "443"}
        for variable in spec.get("env", ()):
            origin = variable.get("valueFrom")
            value = self._look_up(origin, address) if origin else expand(variable.get("value", ""), variables)
            variables[variable["name"]] = value
        command = [expand(word, variables) for word in spec["command"] + spec.get("args", [])]
        return RigContainer(sandbox, self._images / spec["image"].rpartition(":")[2], command, variables, mounts)

    def _look_up(self, origin: Manifest, address: str) -> str:
        match origin:
            case {"secretKeyRef": {"name": name, "key": key}}:
                return self._secret(name)[key].decode()
            case {"fieldRef": {"fieldPath": "spec.nodeName"}}:
                return self.machine
            case {"fieldRef": {"fieldPath": "status.podIP"}}:
                return address
            case {"fieldRef": {"fieldPath": path}} if path.startswith("metadata.labels['"):
                return str(self._metadata["labels"].get(path.split("'")[1], ""))
            case {"fieldRef": {"fieldPath": path}}:
                return str(self._metadata[path.removeprefix("metadata.")])
        raise RigError(f"{self.name}: the rig has no variables from {origin}")

    def _provide(self, volume: Manifest) -> Path:
        directory: Path = self._scratch / volume["name"]
        files: dict[str, bytes] = {}
        match volume:
            case {"persistentVolumeClaim": {"claimName": claim}}:
                directory = self._disks / claim
                self._bind(claim, directory)
            case {"secret": {"secretName": name}}:
                files = self._secret(name)
            case {"configMap": {"name": name}}:
                texts = self._api.request("GET", f"{CORE}/configmaps/{name}")["data"]
                files = {key: text.encode() for key, text in texts.items()}
            case {"projected": _}:
                issued = self._api.request(
                    "POST", f"{CORE}/serviceaccounts/{self._spec['serviceAccountName']}/token", _TOKEN_REQUEST
                )
                texts = {
                    "token": issued["status"]["token"],
                    "namespace": NAMESPACE,
                    "ca.crt": self._api.authority.pem,
                }
                files = {key: text.encode() for key, text in texts.items()}
            case _ if "emptyDir" not in volume:
                raise RigError(f"{self.name}: the rig has no volume like {volume}")
        directory.mkdir(parents=True, exist_ok=True)
        os.chown(directory, 0, self._spec["securityContext"].get("fsGroup", 0))
        directory.chmod(0o2777 if "emptyDir" in volume else 0o2775)
        for name, content in files.items():
            (directory / name).write_bytes(content)
        return directory

    def _bind(self, claim: str, directory: Path) -> None:
        """Gives a claim that was deleted and created again an empty volume."""
        manifest = self._api.request("GET", f"{CORE}/persistentvolumeclaims/{claim}")
        bound = directory / "lost+found" / manifest["metadata"]["uid"]
        if directory.exists() and not bound.exists():
            shutil.rmtree(directory)
            report(f"{self.name}: new volume")
        bound.mkdir(parents=True, exist_ok=True)

    def _secret(self, name: str) -> dict[str, bytes]:
        encoded = self._api.request("GET", f"{CORE}/secrets/{name}")["data"]
        return {key: base64.b64decode(text) for key, text in encoded.items()}


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces `$(NAME)` by a known variable, and `$$` by `$`."""
    parts = text.split("$$")
    return "$".join(re.sub(r"\$\((\w+)\)", lambda name: variables.get(name[1], name[0]), part) for part in parts)
