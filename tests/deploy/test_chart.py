"""The Helm chart as helm renders it, and the programs in its pods."""

from __future__ import annotations

import base64
import json
import re
import runpy
import shutil
import subprocess
import threading
from contextlib import nullcontext
from functools import cache
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar
from unittest.mock import Mock

import pytest
import yaml  # type: ignore[import-untyped]

from sprawl import __version__
from sprawl.admin.client_settings import client_settings
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import check_cluster_id
from sprawl.base.config.loading import load
from sprawl.base.config.members import members_of
from sprawl.base.wire.sasl import Credentials
from tests.deploy.files import entrypoint
from tools.manifests import MANIFESTS, generated

DEPLOY = Path(__file__).parents[2] / "deploy"
CHART = DEPLOY / "helm" / "sprawl"
SECURE: dict[str, Any] = {"tls": {"existingSecret": "cert"}, "users": {"existingSecret": "people"}}
INSIDE = {"name": "kafka", "port": 9092}
OUTSIDE = {"name": "outside", "port": 443, "host": "kafka.example.com"}
Manifests = dict[tuple[str, str], Any]

pytestmark = pytest.mark.needs("helm")


def render(directory: Path, chart: Path = CHART, **changes: Any) -> Manifests:
    """Returns the manifests of the release `sprawl` in the namespace `kafka`, by kind and name."""
    values = directory / "values.json"
    values.write_text(json.dumps(changes))
    command = ["helm", "template", "sprawl", str(chart), "--namespace", "kafka", "--values", str(values)]
    command += ["--kube-version", "1.33.0"]  # without a cluster, a helm that `go install` built takes it for 1.20
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    return parsed(done.stdout)


def parsed(text: str) -> Manifests:
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(text) if each}


def pod_of(manifests: Manifests) -> Any:
    return manifests["StatefulSet", "sprawl"]["spec"]["template"]


def environment(manifests: Manifests) -> dict[str, str]:
    """Returns the variables of the pod `sprawl-1` on `machine-a`."""
    fields = {"POD_NAME": "sprawl-1", "POD_NAMESPACE": "kafka", "POD_MACHINE": "machine-a"}
    variables: dict[str, str] = {}
    for variable in pod_of(manifests)["spec"]["containers"][0]["env"]:
        name = variable["name"]
        assert name not in variables, "Helm 4 refuses a repeated variable"
        value = variable.get("value", fields.get(name, ""))
        variables[name] = re.sub(r"\$\((\w+)\)", lambda reference: variables[reference[1]], value)
    pods = int(manifests["ConfigMap", "sprawl-size"]["data"]["replicas"])
    return {**pod_program().node_variables(variables, pods), **variables}


def config_of(manifests: Manifests) -> BrokerConfig:
    return load(environment=entrypoint().settings(environment(manifests))).config


@cache
def pod_program(name: str = "pod") -> SimpleNamespace:
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(str(DEPLOY / "docker"))
        return SimpleNamespace(**runpy.run_path(str(DEPLOY / f"docker/kubernetes_{name}.py")))


def test_the_plain_manifests_come_from_the_chart_and_fit_over_the_released_ones() -> None:
    plain = parsed(MANIFESTS.read_text())
    assert plain == parsed(generated()), "run `python -m tools.manifests`"
    assert plain["StatefulSet", "sprawl"]["spec"]["selector"] == {"matchLabels": {"app.kubernetes.io/name": "sprawl"}}
    config = config_of(plain)
    assert (config.endpoints[0].advertised_host, config.any_node_listeners) == ("sprawl.kafka.svc", {"PLAINTEXT"})
    assert pod_of(plain)["spec"]["containers"][0]["image"] == f"sprawl:{__version__}"


@pytest.mark.parametrize("autoscales", [False, True])
def test_a_change_of_size_restarts_no_pod(tmp_path: Path, autoscales: bool) -> None:
    one, three, five = (render(tmp_path, replicas=pods, autoscaling={"enabled": autoscales}) for pods in (1, 3, 5))
    assert pod_of(one) == pod_of(three) == pod_of(five)
    assert len(config_of(five).seeds) == config_of(five).sprawl_expected_nodes == 5


@pytest.mark.parametrize(
    ("sizes", "codes", "leaves"),
    [
        ([4], [0], [False]),
        ([0], [], []),
        ([3, 3, 3], [7, 5, 0], [True, True, True]),
        ([3, 5], [7, 0], [True, False]),
        ([4, 4, 0], [7, 7], [False, False]),
    ],
    ids=["restart", "all stop", "smaller", "raised again", "all stop later"],
)
def test_only_a_pod_beyond_the_size_leaves(sizes: list[int], codes: list[int], leaves: list[bool]) -> None:
    calls: list[bool] = []

    def prepare_stop(*flags: str) -> int:
        calls.append("--leave" in flags)
        return codes[len(calls) - 1]

    assert pod_program("stop").prepare(3, iter(sizes).__next__, prepare_stop, 900, lambda: 60 * len(calls)) == 0
    assert calls == leaves


@pytest.mark.parametrize(("lasting", "rounds"), [(60, 15), (20, 1)], ids=["not yet", "cannot tell"])
def test_the_hook_uses_all_its_time_while_waiting_can_help(lasting: int, rounds: int) -> None:
    calls: list[object] = []

    def prepare_stop(*flags: str) -> int:
        calls.append(flags)
        return 7

    assert pod_program("stop").prepare(0, lambda: 3, prepare_stop, 900, lambda: lasting * len(calls)) == 7
    assert len(calls) == rounds


@pytest.mark.parametrize("file", ["chart.defaults", "node-1/chart.defaults"])
def test_a_volume_with_the_defaults_of_chart_0_3_starts_only_with_explicit_values(tmp_path: Path, file: str) -> None:
    def check(**values: Any) -> None:
        pod_program().check_stored_defaults(environment(render(tmp_path, **values)) | {"KAFKA_LOG_DIRS": str(tmp_path)})

    (tmp_path / "node-1").mkdir()
    (tmp_path / file).write_text("0.4")
    check(defaults="")
    (tmp_path / file).write_text("0.3")
    with pytest.raises(SystemExit, match="set `routing: any` in each listener, `authorizer: false`, `nodesPerPod: 1`$"):
        check(defaults="0.3")
    with pytest.raises(SystemExit, match="set `nodesPerPod: 1`$"):
        check(authorizer=False, listeners=[INSIDE | {"routing": "any"}])
    check(authorizer=False, listeners=[INSIDE | {"routing": "any"}], nodesPerPod=1)


def test_the_recovery_pod_has_volume_and_credentials_but_gets_no_clients(tmp_path: Path) -> None:
    manifests = render(tmp_path, recoveryOf="sprawl-2", envFrom=[{"secretRef": {"name": "aws"}}])
    pod, [node] = manifests["Pod", "sprawl-recovery"], pod_of(manifests)["spec"]["containers"]
    [container] = pod["spec"]["containers"]
    assert all(container[field] == node[field] for field in ("envFrom", "securityContext", "volumeMounts"))
    assert pod["spec"]["volumes"][0]["persistentVolumeClaim"] == {"claimName": "data-sprawl-2"}
    assert not manifests["Service", "sprawl"]["spec"]["selector"].items() <= pod["metadata"]["labels"].items()


def test_a_pod_has_time_to_leave_but_a_hung_one_is_killed_soon(tmp_path: Path) -> None:
    pod = pod_of(render(tmp_path, leaveSeconds=2_000_000))["spec"]
    [node] = pod["containers"]
    assert [part["terminationGracePeriodSeconds"] for part in (pod, node["livenessProbe"])] == [2_000_060, 60]
    assert node["lifecycle"]["preStop"]["exec"]["command"][-1] == "2000000"
    assert node["readinessProbe"]["httpGet"]["path"] == "/availablez"


def test_clients_go_direct_inside_and_use_one_address_outside(tmp_path: Path) -> None:
    gate = {"name": "gate", "port": 30092, "host": "192.0.2.1", "type": "NodePort", "insecure": True}
    listeners = [INSIDE, OUTSIDE | {"tlsSecret": "public", "trustedProxies": ["10.0.0.0/24"]}, gate]
    manifests = render(tmp_path, users=SECURE["users"], listeners=listeners)
    config = config_of(manifests)
    assert [(each.protocol, each.advertised_host, each.advertised_port) for each in config.endpoints] == [
        ("SASL_PLAINTEXT", "sprawl-1.sprawl-nodes.kafka.svc", 9092),
        ("SASL_SSL", "kafka.example.com", 443),
        ("SASL_PLAINTEXT", "192.0.2.1", 30092),
    ]
    assert config.any_node_listeners == {"OUTSIDE", "GATE"}
    proxies = [config.for_listener(endpoint.name).sprawl_trusted_proxies for endpoint in config.endpoints]
    assert proxies == [(), ("10.0.0.0/24",), ()]
    assert (config.sprawl_host, config.sprawl_peer_host) == ("machine-a", "sprawl-1.sprawl-nodes.kafka.svc")
    balancer = manifests["Service", "sprawl-outside"]["spec"]
    [port] = balancer["ports"]
    pod_ports = {each["name"]: each["containerPort"] for each in pod_of(manifests)["spec"]["containers"][0]["ports"]}
    assert (balancer["type"], port["port"]) == ("LoadBalancer", 443)
    assert pod_ports[port["targetPort"]] == config.endpoints[1].port
    assert manifests["Service", "sprawl-gate"]["spec"]["ports"][0]["nodePort"] == 30092


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replica": 5}, "replica"),
        ({"tls": {"existingsecret": "cert"}}, "existingsecret"),
        ({"listeners": [INSIDE, {"name": "outside", "port": 443, "type": "NodePort"}]}, "host"),
        ({"listeners": [INSIDE, OUTSIDE], "tls": SECURE["tls"]}, "exposed without TLS or authentication"),
        ({"listeners": [INSIDE, OUTSIDE], "users": SECURE["users"]}, "exposed without TLS or authentication"),
        ({"listeners": [OUTSIDE], **SECURE}, "the first listener"),
        ({"listeners": [INSIDE, OUTSIDE | {"routing": "direct"}], **SECURE}, "cannot reach individual pods"),
        ({"listeners": [INSIDE, INSIDE]}, "name is taken"),
        ({"listeners": [INSIDE, INSIDE | {"name": "other"}]}, "port 9092 is taken"),
        ({"listeners": [INSIDE, OUTSIDE | {"type": "NodePort"}], **SECURE}, "30000 to 32767"),
        ({"apply": {"file": {"topcs": {}}}}, "topcs"),
        ({"apply": {"file": {"topics": {"a": {"settings": {"flush.ms": 2**63 - 1}}}}}}, "flush.ms.*in quotes"),
        ({"settings": {"log.retention.ms": 2**63 - 1}}, "log.retention.ms.*in quotes"),
        ({"recoveryOf": "other-2"}, "such as sprawl-2"),
        ({"authorizer": True}, "requires authentication"),
        ({"nodesPerPod": 2, "autoscaling": {"enabled": True}}, "nodesPerPod=1"),
        ({"podOverlay": {"spec": {"containers": [{"tty": True}]}}}, "needs a name"),
    ],
)
def test_wrong_values_are_refused(tmp_path: Path, values: dict[str, Any], message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        render(tmp_path, **values)


@pytest.mark.parametrize(
    ("resources", "nodes"),
    [
        ({"requests": {"cpu": "500m"}}, 1),
        ({"requests": {"cpu": "3500m"}, "limits": {"memory": "8G"}}, 3),
        ({"requests": {"cpu": 8}}, 2),
        ({"requests": {"cpu": 8}, "limits": {"memory": "8Gi"}}, 8),
        ({"requests": None, "limits": {"cpu": "4", "memory": 2**33}}, 4),
    ],
)
def test_a_pod_runs_a_node_for_each_core_that_has_memory(tmp_path: Path, resources: Any, nodes: int) -> None:
    manifests = render(tmp_path, resources=resources, serviceMonitor={"enabled": True})
    members = members_of(config_of(manifests), int(environment(manifests)["POD_NODES"]), "")
    assert [member.id for member in members] == list(range(1, 1000 * nodes, 1000))
    assert ("limits.memory=8Gi" in environment(manifests).get("POD_IDLE_CORES", "")) == (nodes == 2)
    assert len(manifests["ServiceMonitor", "sprawl"]["spec"]["endpoints"]) == nodes


def test_fewer_cores_leave_no_node_with_data_behind(tmp_path: Path) -> None:
    variables = {"KAFKA_LOG_DIRS": str(tmp_path), "KAFKA_NODE_ID": "2", "POD_NODES": "1"}
    assert pod_program().start_flags(variables) == []
    for node in (2, 1002, 2002):
        (tmp_path / f"node-{node}").mkdir()
    assert "--nodes=3" in pod_program().start_flags(variables)


@pytest.mark.parametrize(("settings", "name"), [({}, "root"), ({"super.users": ["User:x", "User:ops"]}, "ops")])
def test_the_tool_in_a_pod_logs_in_as_the_super_user(tmp_path: Path, settings: Any, name: str) -> None:
    (tmp_path / "users").mkdir()
    (tmp_path / "users/users").write_text("# people\nroot:of root\napp:of app\nops:of ops\n")
    variables = environment(render(tmp_path, users=SECURE["users"], settings=settings))
    tool = pod_program().tool_settings(variables, tmp_path)
    assert client_settings(tool).credentials == Credentials("SCRAM-SHA-512", name, f"of {name}")
    assert pod_program().principal_of(tool, tmp_path) == f"User:{name}"


def test_the_values_of_the_manual_close_the_cluster(tmp_path: Path) -> None:
    section = (DEPLOY.parent / "docs/containers.md").read_text().partition("\n## Kubernetes\n")[2]
    example = section.partition("```yaml")[2].partition("```")[0]
    config = config_of(render(tmp_path, **yaml.safe_load(example)))
    assert (config.exposed, config.any_node_listeners) == ((), {"OUTSIDE"})
    assert config.authorizer_class_name == "StandardAuthorizer"


def test_an_overlay_changes_only_what_it_names(tmp_path: Path) -> None:
    sidecar = {"name": "logs", "image": "shipper"}
    node = {"name": "sprawl", "securityContext": {"readOnlyRootFilesystem": False}}
    overlay = {"spec": {"priorityClassName": "high", "containers": [sidecar, node]}}
    expected = pod_of(render(tmp_path))
    expected["spec"] |= {"priorityClassName": "high", "imagePullSecrets": [{"name": "registry"}]}
    expected["spec"]["containers"][0]["securityContext"]["readOnlyRootFilesystem"] = False
    expected["spec"]["containers"].append(sidecar)
    assert pod_of(render(tmp_path, podOverlay=overlay, imagePullSecrets=[{"name": "registry"}])) == expected


def test_own_variables_and_settings_replace_those_of_the_chart(tmp_path: Path) -> None:
    settings, env = {"advertised.listeners": "PLAINTEXT://proxy:1"}, [{"name": "SPRAWL_HOST", "value": "$(POD_NAME)"}]
    config = config_of(render(tmp_path, settings=settings, env=env))
    assert (config.endpoints[0].advertised_host, config.any_node_listeners) == ("proxy", {"PLAINTEXT"})
    assert config.sprawl_host == "sprawl-1"


def test_optional_values_may_be_null(tmp_path: Path) -> None:
    added = "nodesPerPod fullnameOverride imagePullSecrets listeners authorizer apply podOverlay"
    missing: dict[str, Any] = dict.fromkeys([*added.split(), "stopWaitSeconds", "leaveSeconds", "recoveryOf"])
    assert render(tmp_path, **SECURE, **missing) == render(tmp_path, **SECURE)


def test_the_chart_can_be_part_of_another(tmp_path: Path) -> None:
    shop = tmp_path / "shop"
    shutil.copytree(CHART, shop / "charts/sprawl")
    part = {"name": "sprawl", "version": __version__, "alias": "kafka", "condition": "kafka.enabled"}
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [part]}
    (shop / "Chart.yaml").write_text(json.dumps(chart))
    values: dict[str, Any] = {"global": {"team": "shop"}, "kafka": {"enabled": True, "fullnameOverride": "events"}}
    assert {name.partition("-")[0] for _, name in render(tmp_path, shop, **values)} == {"events"}


@pytest.mark.parametrize("as_text", [False, True])
def test_a_job_applies_the_file_without_a_restart(tmp_path: Path, as_text: bool) -> None:
    text = "topics:\n  orders:\n    settings:\n      retention.ms: 604800000"
    manifests = render(tmp_path, apply={"file": text if as_text else yaml.safe_load(text)})
    assert manifests["ConfigMap", "sprawl-apply"]["data"] == {"file.yaml": text}
    assert pod_of(manifests) == pod_of(render(tmp_path))
    job = manifests["Job", "sprawl-apply"]["spec"]["template"]
    assert "--prune" not in job["spec"]["containers"][0]["args"]
    assert not manifests["Service", "sprawl"]["spec"]["selector"].items() <= job["metadata"]["labels"].items()


@pytest.mark.parametrize(("codes", "seconds", "last"), [([5, 1, 0], 999, 0), ([5, 2, 0], 999, 2), ([5, 0], 0, 5)])
def test_the_job_waits_for_the_cluster_but_not_for_a_wrong_file(codes: list[int], seconds: int, last: int) -> None:
    assert pod_program().retried(iter(codes).__next__, seconds, pause=0) == last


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
    assert not {kind for kind, _ in found} & {"Secret", "ServiceAccount"}
    assert found["Role", "sprawl-scale"]["rules"][0]["verbs"] == ["get"]
    assert found["ServiceMonitor", "sprawl"]["spec"]["endpoints"][0]["interval"] == "5s"
    nodes = found["StatefulSet", "sprawl"]["spec"]
    assert nodes["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "fast"
    pod = nodes["template"]["spec"]
    assert pod["tolerations"][0]["key"] == "kafka"
    told = {each["name"]: each for each in pod["containers"][0]["env"]}
    assert told["SPRAWL_CLUSTER_SECRET"]["valueFrom"]["secretKeyRef"]["name"] == "mine"
    assert "serviceAccountName" not in pod
    assert told["KAFKA_LOG_RETENTION_MS"]["value"] == "60000"
    assert nodes["replicas"] == 5
    assert check_cluster_id(told["CLUSTER_ID"]["value"])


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
    assert (rule["resources"], rule["resourceNames"], rule["verbs"]) == (
        ["statefulsets/scale"],
        ["sprawl"],
        ["get", "patch"],
    )
    command = environment(found)["SPRAWL_AUTOSCALE_COMMAND"].split()
    assert command == ["python", "/opt/sprawl/kubernetes_scale.py", "sprawl", "{nodes}"]
    assert (DEPLOY / "docker/kubernetes_scale.py").exists()


def test_a_sync_without_the_cluster_at_hand_does_not_reset_the_number_of_pods(tmp_path: Path) -> None:
    """Argo CD renders the chart so. The first pod starts the others of a new cluster."""
    nodes = render(tmp_path, replicas=5, existingSecret="mine", autoscaling={"enabled": True})["StatefulSet", "sprawl"]
    assert "replicas" not in nodes["spec"]
    [first] = nodes["spec"]["template"]["spec"]["initContainers"]
    assert 'kubernetes_scale.py sprawl "$(cat /etc/sprawl/size/replicas)" --if-alone' in first["command"][-1]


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


@pytest.mark.parametrize(
    ("pods", "leaving", "is_done"), [(6, None, True), (4, 4, True), (4, None, False), (3, 4, False)]
)
def test_five_pods_lose_only_the_drained_one(pods, leaving, is_done, monkeypatch):
    monkeypatch.syspath_prepend(str(DEPLOY / "docker"))
    program = runpy.run_path(str(DEPLOY / "docker" / "kubernetes_scale.py"))
    sets = Mock(**{"ask.return_value": {"spec": {"replicas": 5}}})
    with nullcontext() if is_done else pytest.raises(SystemExit, match="keeps its 5 pods"):
        program["resize"](sets, "sprawl", pods, json.dumps({"leaving": leaving}))
    assert (sets.ask.call_args.args[0] == "PATCH") == is_done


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


@pytest.mark.parametrize(("replicas", "in_sync"), [(1, 2), (2, 1), (3, 2)])
def test_a_pod_is_prepared_for_growth_and_is_one_of_its_seeds(tmp_path: Path, replicas: int, in_sync: int) -> None:
    config = config_of(render(tmp_path, replicas=replicas))
    assert "default.replication.factor" not in config.given
    assert config.min_insync_replicas == in_sync
    assert config.seeds[0].host == config.sprawl_peer_host.replace("sprawl-1", "sprawl-0")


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


def test_settings_reach_the_nodes_as_they_were_written(tmp_path: Path) -> None:
    """Helm reads numbers as floats."""
    settings = {"log.retention.ms": 604800000, "auto.create.topics.enable": False, "min.insync.replicas": 3}
    told = environment(render(tmp_path, settings=settings))
    names = ("KAFKA_LOG_RETENTION_MS", "KAFKA_AUTO_CREATE_TOPICS_ENABLE", "KAFKA_MIN_INSYNC_REPLICAS")
    assert [told[name] for name in names] == ["604800000", "false", "3"]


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


def test_a_name_that_helm_has_split_at_its_dots_is_refused(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="settings.log has nested keys"):
        render(tmp_path, settings={"log": {"retention": {"ms": 1}}})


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


def test_helm_has_nothing_against_the_chart() -> None:
    done = subprocess.run(["helm", "lint", "--strict", str(CHART)], capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stdout + done.stderr


def test_prometheus_logs_in_where_clients_must(tmp_path: Path) -> None:
    def endpoint(secret: str, **values: Any) -> Any:
        manifests = render(tmp_path, serviceMonitor={"enabled": True, "existingSecret": secret}, **values)
        return manifests["ServiceMonitor", "sprawl"]["spec"]["endpoints"][0]

    assert "basicAuth" not in endpoint("")
    assert endpoint("scraper", **SECURE)["basicAuth"]["password"] == {"name": "scraper", "key": "password"}
    by_certificate = endpoint("scraper", tls={"existingSecret": "cert", "clientAuth": "required"})
    assert by_certificate["tlsConfig"]["keySecret"] == {"name": "scraper", "key": "tls.key"}
    assert "basicAuth" not in by_certificate
    with pytest.raises(AssertionError, match=r"serviceMonitor\.existingSecret"):
        endpoint("", **SECURE)
