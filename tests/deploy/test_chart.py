"""The Helm chart, rendered: by helm if it is here, else by `render/main.go`, which has what the chart uses of it."""

from __future__ import annotations

import base64
import json
import os
import runpy
import shutil
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, ClassVar

import pytest
import yaml  # type: ignore[import-untyped]

from sprawl.config.identity import check_cluster_id
from sprawl.config.loading import load

DEPLOY = Path(__file__).parents[2] / "deploy"
CHART = DEPLOY / "helm" / "sprawl"
OF_HELM = ("app.kubernetes.io/instance", "app.kubernetes.io/managed-by", "helm.sh/chart")


def render(directory: Path, **changes: Any) -> dict[tuple[str, str], Any]:
    """The manifests by kind and name, as `helm install sprawl` would send them to namespace `kafka`."""
    if shutil.which("helm"):
        other = directory / "values.json"
        other.write_text(json.dumps(changes))
        command = ["helm", "template", "sprawl", str(CHART), "--namespace", "kafka", "--values", str(other)]
        command += ["--kube-version", "1.33.0"]  # without a cluster, a helm that `go install` built takes it for 1.20
        told = None
    elif shutil.which("go"):
        chart, values = (yaml.safe_load((CHART / name).read_text()) for name in ("Chart.yaml", "values.yaml"))
        told = json.dumps(
            {
                "Release": {"Name": "sprawl", "Namespace": "kafka", "Service": "Helm"},
                "Chart": {"Name": chart["name"], "Version": chart["version"]},
                "Values": {**values, **changes},
            }
        )
        command = ["go", "run", str(Path(__file__).parent / "render" / "main.go"), str(CHART / "templates")]
    else:
        pytest.skip("needs helm or go")
    variables = {**os.environ, "GOTOOLCHAIN": "local", "GOFLAGS": "-mod=mod"}
    done = subprocess.run(command, input=told, capture_output=True, text=True, timeout=280, env=variables)
    assert done.returncode == 0, done.stderr
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(done.stdout) if each}


def environment(manifests: dict[tuple[str, str], Any]) -> dict[str, str]:
    [container] = manifests["StatefulSet", "sprawl"]["spec"]["template"]["spec"]["containers"]
    return {each["name"]: each.get("value", "") for each in container["env"]}


def bare(manifest: Any) -> Any:
    """Returns the manifest without the fields that only a chart adds."""
    if isinstance(manifest, dict):
        return {key: bare(value) for key, value in manifest.items() if key not in OF_HELM}
    return [bare(each) for each in manifest] if isinstance(manifest, list) else manifest


@pytest.mark.timeout(300)
def test_the_chart_says_what_the_plain_manifests_say(tmp_path: Path) -> None:
    """`test_packaging_files.py` checks the manifests in detail."""
    plain = list(yaml.safe_load_all((DEPLOY / "kubernetes" / "sprawl.yaml").read_text()))
    cluster = next(
        each["value"]
        for manifest in plain if manifest["kind"] == "StatefulSet"
        for each in manifest["spec"]["template"]["spec"]["containers"][0]["env"] if each["name"] == "CLUSTER_ID"
    )  # fmt: skip
    found = render(tmp_path, clusterId=cluster, existingSecret="sprawl-cluster")
    assert {key: bare(each) for key, each in found.items()} == {
        (each["kind"], each["metadata"]["name"]): each for each in plain
    }


@pytest.mark.timeout(300)
def test_helm_values_change_manifests(tmp_path: Path) -> None:
    found = render(
        tmp_path,
        replicas=5,
        existingSecret="mine",
        settings={"log.retention.ms": 60000, "sprawl.durability": "disk"},
        serviceMonitor={"enabled": True, "interval": "5s"},
        tolerations=[{"key": "kafka", "operator": "Exists"}],
        storage={"size": "1Ti", "className": "fast"},
    )
    assert not {kind for kind, _ in found} & {"Secret", "Role", "ServiceAccount"}
    assert found["ServiceMonitor", "sprawl"]["spec"]["endpoints"][0]["interval"] == "5s"
    nodes = found["StatefulSet", "sprawl"]["spec"]
    assert nodes["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "fast"
    pod = nodes["template"]["spec"]
    assert pod["tolerations"][0]["key"] == "kafka"
    told = {each["name"]: each for each in pod["containers"][0]["env"]}
    assert told["SPRAWL_CLUSTER_SECRET"]["valueFrom"]["secretKeyRef"]["name"] == "mine"
    assert "serviceAccountName" not in pod
    assert told["KAFKA_LOG_RETENTION_MS"]["value"] == "60000"
    assert told["SPRAWL_SEEDS"]["value"].count(",") == nodes["replicas"] - 1 == 4
    assert check_cluster_id(told["CLUSTER_ID"]["value"])


@pytest.mark.timeout(300)
def test_pods_get_credentials_and_may_change_their_number(tmp_path: Path) -> None:
    variable = {"name": "OTEL_EXPORTER_OTLP_ENDPOINT", "value": "http://collector:4318"}
    role = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/sprawl"}
    found = render(
        tmp_path,
        existingSecret="mine",
        env=[variable],
        envFrom=[{"secretRef": {"name": "aws"}}],
        serviceAccount={"annotations": role},
        autoscaling={"enabled": True},
    )
    pod = found["StatefulSet", "sprawl"]["spec"]["template"]["spec"]
    assert variable in pod["containers"][0]["env"]
    assert pod["containers"][0]["envFrom"] == [{"secretRef": {"name": "aws"}}]
    assert found["ServiceAccount", pod["serviceAccountName"]]["metadata"]["annotations"] == role
    [rule] = found["Role", "sprawl-scale"]["rules"]
    assert (rule["resources"], rule["resourceNames"], rule["verbs"]) == (["statefulsets/scale"], ["sprawl"], ["patch"])
    command = environment(found)["SPRAWL_AUTOSCALE_COMMAND"].split()
    assert command == ["python", "/opt/sprawl/kubernetes_scale.py", "sprawl", "{nodes}"]
    assert (DEPLOY / "docker/kubernetes_scale.py").exists()


@pytest.mark.timeout(300)
def test_a_sync_without_the_cluster_at_hand_does_not_reset_the_number_of_pods(tmp_path: Path) -> None:
    """Argo CD renders the chart so. The first pod starts the others of a new cluster."""
    nodes = render(tmp_path, replicas=5, existingSecret="mine", autoscaling={"enabled": True})["StatefulSet", "sprawl"]
    assert "replicas" not in nodes["spec"]
    [first] = nodes["spec"]["template"]["spec"]["initContainers"]
    assert "kubernetes_scale.py sprawl 5 --if-alone" in first["command"][-1]


class Scale(BaseHTTPRequestHandler):
    """The number of pods of a stateful set, which only JSON patches change."""

    pods: ClassVar[int] = 1

    def do_PATCH(self) -> None:
        check, change = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        fits = check == {"op": "test", "path": "/spec/replicas", "value": self.pods}
        if fits:
            Scale.pods = change["value"]
        self.send_response(200 if fits else 422)
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, *_: Any) -> None: ...


@pytest.mark.parametrize(("present", "expected"), [(1, 3), (4, 4)])
def test_only_a_lone_pod_starts_others(present: int, expected: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Scale, "pods", present)
    monkeypatch.syspath_prepend(str(DEPLOY / "docker"))
    program = runpy.run_path(str(DEPLOY / "docker" / "kubernetes_scale.py"))
    with HTTPServer(("127.0.0.1", 0), Scale) as server:
        threading.Thread(target=server.serve_forever).start()
        sets = program["Resources"](f"http://127.0.0.1:{server.server_port}/statefulsets", "token")
        program["start_others"](sets, "sprawl", 3)
        server.shutdown()
    assert Scale.pods == expected


@pytest.mark.timeout(300)
def test_certificates_and_users_close_every_listener(tmp_path: Path) -> None:
    found = render(tmp_path, tls={"existingSecret": "cert", "clientAuth": "none"}, users={"existingSecret": "people"})
    told = environment(found)
    assert told["KAFKA_ADVERTISED_LISTENERS"].startswith("SASL_SSL://sprawl.")
    environment_of_image = {key: value for key, value in told.items() if key.startswith(("KAFKA_", "SPRAWL_"))}
    config = load(environment=environment_of_image).config
    assert config.exposed == () and not config.sprawl_insecure and config.http_needs_login
    pod = found["StatefulSet", "sprawl"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["readinessProbe"]["httpGet"]["scheme"] == "HTTPS"
    volumes = {each["name"]: each["secret"]["secretName"] for each in pod["volumes"] if "secret" in each}
    assert volumes == {"tls": "cert", "users": "people"}


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("replicas", "copies", "in_sync"), [(1, "1", "1"), (2, "2", "1"), (3, "3", "2"), (5, "3", "2")]
)
def test_topics_have_as_many_replicas_as_there_are_nodes_for(
    tmp_path: Path, replicas: int, copies: str, in_sync: str
) -> None:
    told = environment(render(tmp_path, replicas=replicas))
    assert (told["KAFKA_DEFAULT_REPLICATION_FACTOR"], told["KAFKA_MIN_INSYNC_REPLICAS"]) == (copies, in_sync)


@pytest.mark.timeout(300)
def test_two_renderings_are_the_same_so_that_no_sync_changes_the_secret(tmp_path: Path) -> None:
    first = render(tmp_path)
    assert first == render(tmp_path)
    assert ("Secret", "sprawl-cluster") not in first
    pod = first["StatefulSet", "sprawl"]["spec"]["template"]["spec"]
    makes, rules = pod["initContainers"][0]["command"][2:], first["Role", "sprawl-secret"]["rules"]
    assert makes == [rules[1]["resourceNames"][0], environment(first)["SPRAWL_CLUSTER_SECRET_FILE"]]


class Kubernetes(BaseHTTPRequestHandler):
    """The secrets of a namespace; another pod makes one at the same moment."""

    secrets: ClassVar[dict[str, Any]] = {}
    faster: ClassVar[bool] = False

    def do_GET(self) -> None:
        found = self.secrets.get(self.path.rpartition("/")[2])
        self._answer(200 if found else 404, found)

    def do_POST(self) -> None:
        given = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.faster:
            other = {**given, "data": {"secret": base64.b64encode(b"theirs").decode()}}
            self.secrets.setdefault(given["metadata"]["name"], other)
        there = given["metadata"]["name"] in self.secrets
        self.secrets.setdefault(given["metadata"]["name"], given)
        self._answer(409 if there else 201, given)

    def _answer(self, status: int, body: Any) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: Any) -> None: ...


@pytest.mark.parametrize("faster", [False, True])
def test_pods_that_start_together_have_one_secret(faster: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Kubernetes, "secrets", {})
    monkeypatch.setattr(Kubernetes, "faster", faster)
    program = runpy.run_path(str(DEPLOY / "docker" / "kubernetes_secret.py"))
    with HTTPServer(("127.0.0.1", 0), Kubernetes) as server:
        threading.Thread(target=server.serve_forever).start()
        url = f"http://127.0.0.1:{server.server_port}/api/v1/namespaces/kafka/secrets"
        secrets = program["Resources"](url, "token")
        first, second = (program["ensured"](secrets, "sprawl-cluster") for _ in range(2))
        server.shutdown()
    assert first == second
    assert first == "theirs" if faster else len(base64.b64decode(first)) == 32


@pytest.mark.timeout(300)
def test_settings_reach_the_nodes_as_they_were_written(tmp_path: Path) -> None:
    """Helm reads numbers as floats."""
    settings = {"log.retention.ms": 604800000, "auto.create.topics.enable": False, "min.insync.replicas": 3}
    told = environment(render(tmp_path, settings=settings))
    names = ("KAFKA_LOG_RETENTION_MS", "KAFKA_AUTO_CREATE_TOPICS_ENABLE", "KAFKA_MIN_INSYNC_REPLICAS")
    assert [told[name] for name in names] == ["604800000", "false", "3"]


@pytest.mark.timeout(300)
def test_lists_in_settings_stay_lists(tmp_path: Path) -> None:
    settings = {"log.cleanup.policy": ["compact", "delete"], "super.users": ["User:CN=a,O=b", "User:ops"]}
    variables = environment(render(tmp_path, settings={**settings, "sprawl.http.names": []}))
    config = load(
        environment={
            name: value
            for name, value in variables.items()
            if name.startswith(("KAFKA_", "SPRAWL_")) and name != "SPRAWL_CLUSTER_SECRET_FILE"
        }
        | {"SPRAWL_INSECURE": "true"}
    ).config
    assert list(config.log_cleanup_policy) == ["compact", "delete"]
    assert variables["KAFKA_SUPER_USERS"] == "User:CN=a,O=b;User:ops"
    assert variables["KAFKA_SPRAWL_HTTP_NAMES"] == ""


@pytest.mark.timeout(300)
def test_a_name_that_helm_has_split_at_its_dots_is_refused(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="settings.log has settings below it"):
        render(tmp_path, settings={"log": {"retention": {"ms": 1}}})


@pytest.mark.timeout(300)
def test_pods_spread_over_zones_and_read_their_machine_only_on_request(tmp_path: Path) -> None:
    default = render(tmp_path)
    [spread] = default["StatefulSet", "sprawl"]["spec"]["template"]["spec"]["topologySpreadConstraints"]
    assert (spread["topologyKey"], spread["maxSkew"]) == ("topology.kubernetes.io/zone", 1)
    assert "POD_ZONE" in environment(default)
    assert "ClusterRole" not in {kind for kind, _ in default}
    zones = {"label": "example.com/room", "whenUnsatisfiable": "DoNotSchedule", "readNodes": True}
    reading = render(tmp_path, existingSecret="mine", zones=zones, podLabels={"azure.workload.identity/use": True})
    pod = reading["StatefulSet", "sprawl"]["spec"]["template"]
    assert environment(reading)["POD_ZONE_LABEL"] == "example.com/room"
    assert (
        reading["ClusterRoleBinding", "kafka-sprawl-zone"]["subjects"][0]["name"] == pod["spec"]["serviceAccountName"]
    )
    assert pod["metadata"]["labels"]["azure.workload.identity/use"] == "true"
    without = render(tmp_path, zones={**zones, "label": ""})
    assert not {"POD_ZONE", "POD_ZONE_LABEL"} & environment(without).keys()


@pytest.mark.skipif(
    shutil.which("helm") is None,
    reason="helm is not on the PATH; Go builds it: go install helm.sh/helm/v4/cmd/helm@latest",
)
def test_helm_has_nothing_against_the_chart() -> None:
    done = subprocess.run(["helm", "lint", "--strict", str(CHART)], capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stdout + done.stderr
