"""Installs the Helm chart in a real Kubernetes API, without machines that would run the pods."""

from __future__ import annotations

import json
import runpy
import ssl
import subprocess
import time
import urllib.error
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tools.harness.ports import leased_ports

DEPLOY = Path(__file__).parents[2] / "deploy"
STATEFUL_SETS = "/apis/apps/v1/namespaces/default/statefulsets"
SECRETS = "/api/v1/namespaces/default/secrets"

pytestmark = [
    pytest.mark.needs("etcd", "kube-apiserver", "helm"),
    pytest.mark.timeout(300),
]


class Kubernetes:
    """An API server over an empty etcd. Its files are in `directory`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        etcd, peers, api = range(first := leased_ports(3), first + 3)
        self.store, self.url = f"http://127.0.0.1:{etcd}", f"https://127.0.0.1:{api}"
        self.certificate = directory / "certificates" / "apiserver.crt"
        self._etcd = {
            "data-dir": directory / "etcd",
            "listen-client-urls": self.store,
            "advertise-client-urls": self.store,
            "listen-peer-urls": f"http://127.0.0.1:{peers}",
        }
        self._api = {
            "etcd-servers": self.store,
            "bind-address": "127.0.0.1",
            "secure-port": api,
            "cert-dir": self.certificate.parent,
            "token-auth-file": directory / "users.csv",
            "authorization-mode": "RBAC",
            "service-account-issuer": self.url,
            "service-account-key-file": directory / "key.pem",
            "service-account-signing-key-file": directory / "key.pem",
            "service-cluster-ip-range": "10.96.0.0/16",
            "endpoint-reconciler-type": "none",
        }

    def start(self, running: ExitStack) -> None:
        (self.directory / "users.csv").write_text("admin,admin,admin,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", self.directory / "key.pem"], check=True, capture_output=True)
        for program, flags in (("etcd", self._etcd), ("kube-apiserver", self._api)):
            log = running.enter_context((self.directory / f"{program}.log").open("wb"))
            command = [program, *(f"--{name}={value}" for name, value in flags.items())]
            process = running.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            running.callback(process.kill)
        while not self._is_ready():
            assert process.poll() is None, (self.directory / "kube-apiserver.log").read_text()[-2000:]
            time.sleep(0.1)

    def _is_ready(self) -> bool:
        try:
            return bool(self.resources("/api/v1/namespaces").ask("GET", "/default"))
        except OSError:
            return False

    def resources(self, path: str, token: str = "admin") -> Any:
        """Returns the client of `kubernetes_secret.py`, which runs in pods."""
        program = runpy.run_path(str(DEPLOY / "docker" / "kubernetes_secret.py"))
        return program["Resources"](self.url + path, token, ssl.create_default_context(cafile=self.certificate))

    def resources_of_pods(self, release: str, path: str) -> Any:
        """Returns the same client with the permissions that the chart gives to the pods of a release."""
        accounts = self.resources("/api/v1/namespaces/default/serviceaccounts")
        return self.resources(path, accounts.ask("POST", f"/{release}/token", b"{}")["status"]["token"])

    def install(self, release: str, *flags: str, **values: Any) -> None:
        """Installs or upgrades a release."""
        given = self.directory / "values.json"
        given.write_text(json.dumps(values))
        server = [f"--kube-apiserver={self.url}", "--kube-token=admin", f"--kube-ca-file={self.certificate}"]
        command = ["helm", "upgrade", "--install", release, str(DEPLOY / "helm" / "sprawl"), f"--values={given}"]
        done = subprocess.run([*command, *server, *flags], capture_output=True, text=True, timeout=100)
        assert done.returncode == 0, done.stderr


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubernetes]:
    with ExitStack() as running:
        started = Kubernetes(tmp_path_factory.mktemp("kubernetes"))
        started.start(running)
        yield started


def test_kubernetes_accepts_every_value(kubernetes: Kubernetes) -> None:
    kubernetes.install(
        "full",
        replicas=5,
        tls={"existingSecret": "certificate", "clientAuth": "required"},
        users={"existingSecret": "people"},
        settings={"log.retention.ms": 604800000, "sprawl.durability": "disk"},
        env=[{"name": "OTEL_EXPORTER_OTLP_ENDPOINT", "value": "http://collector:4318"}],
        envFrom=[{"secretRef": {"name": "aws"}}],
        serviceAccount={"annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/sprawl"}},
        autoscaling={"enabled": True},
        nodeSelector={"disk": "fast"},
        tolerations=[{"key": "kafka", "operator": "Exists"}],
        storage={"size": "100Gi", "className": "fast"},
        listeners=[
            {"name": "kafka", "port": 9092, "routing": "direct"},
            {"name": "outside", "port": 443, "host": "kafka.example.com", "loadBalancerSourceRanges": ["192.0.2.0/24"]},
            {"name": "gate", "port": 30092, "host": "192.0.2.1", "type": "NodePort", "tlsSecret": "other"},
        ],
        imagePullSecrets=[{"name": "registry"}],
        podOverlay={"spec": {"priorityClassName": "high"}},
    )
    assert kubernetes.resources(STATEFUL_SETS).ask("GET", "/full")["spec"]["replicas"] == 5


def test_a_smaller_size_is_refused_where_pods_cannot_leave(kubernetes: Kubernetes) -> None:
    kubernetes.install("sized", replicas=5)
    with pytest.raises(AssertionError, match="Keep replicas=3"):
        kubernetes.install("sized", replicas=2)
    kubernetes.install("sized", replicas=0)
    with pytest.raises(AssertionError, match="Upgrade with replicas=5"):
        kubernetes.install("sized", replicas=4)
    for pods in (5, 4):
        kubernetes.install("sized", replicas=pods)
    assert kubernetes.resources_of_pods("sized", STATEFUL_SETS).ask("GET", "/sized/scale")["spec"] == {"replicas": 4}


def test_upgrade_keeps_the_pods_that_the_controller_added(kubernetes: Kubernetes) -> None:
    """Helm 4 refuses to change a field that another client has set."""
    kubernetes.install("scaled", autoscaling={"enabled": True})
    pods = kubernetes.resources_of_pods("scaled", STATEFUL_SETS)
    pods.ask("PATCH", "/scaled/scale", json.dumps({"spec": {"replicas": 5}}).encode())
    kubernetes.install("scaled", autoscaling={"enabled": True}, settings={"log.retention.ms": 60000})
    assert kubernetes.resources(STATEFUL_SETS).ask("GET", "/scaled")["spec"]["replicas"] == 5


def test_pods_may_create_and_read_only_the_secret_of_their_cluster(kubernetes: Kubernetes) -> None:
    kubernetes.install("plain")
    secrets = kubernetes.resources_of_pods("plain", SECRETS)
    secrets.create("plain-cluster", "ours")
    assert secrets.get("plain-cluster") == "ours"
    with pytest.raises(urllib.error.HTTPError, match="403"):
        secrets.get("other-cluster")
    with pytest.raises(urllib.error.HTTPError, match="403"):
        kubernetes.resources_of_pods("plain", STATEFUL_SETS).ask("GET", "/plain")


def test_pods_may_read_the_zone_of_their_machine(kubernetes: Kubernetes) -> None:
    machine = {"metadata": {"name": "machine-1", "labels": {"topology.kubernetes.io/zone": "west-b"}}}
    kubernetes.resources("/api/v1/nodes").ask("POST", "", json.dumps(machine).encode())
    kubernetes.install("zoned", zones={"readNodes": True})
    zone_of = runpy.run_path(str(DEPLOY / "docker" / "kubernetes_secret.py"))["zone_of"]
    machines = kubernetes.resources_of_pods("zoned", "/api/v1/nodes")
    assert zone_of(machines, "machine-1", "topology.kubernetes.io/zone") == "west-b"
    assert zone_of(machines, "machine-1", "example.com/room") == ""
