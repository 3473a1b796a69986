"""`sprawl start --temporary`, as a test in another language uses it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from click.testing import CliRunner
from kafka import KafkaProducer
from kafka.errors import TopicAuthorizationFailedError

from sprawl.server.commands import app
from tools.harness.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

START = [sys.executable, "-m", "sprawl.server.cli", "start", "--temporary"]


def ask(method, url, body=None, **headers):
    content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    request = urllib.request.Request(url, content, headers, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as refusal:
        with refusal:
            return refusal.code, refusal.read().decode()


@pytest.fixture(scope="module")
def cluster():
    command = [*START, "--nodes", "3", "--set", "num.partitions=2", "--set", "broker.session.timeout.ms=6000"]
    environment = {**os.environ, "KAFKA_NUM_PARTITIONS": "of the application"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as process:
        try:
            addresses = json.loads(process.stdout.readline())
            yield addresses
        finally:
            process.terminate()
        assert (process.stdout.read(), process.wait()) == (b"", 0)
    assert not Path(addresses["directory"]).exists()


@pytest.fixture
def control(cluster):
    def control(method, path, body=None, **headers):
        return ask(method, cluster["control_url"] + path, body, **headers)

    yield control
    assert control("POST", "/reset") == (200, {})


def states(control):
    return [node["state"] for node in control("GET", "/nodes")[1]]


@pytest.mark.parametrize(("action", "state"), [("kill", "stopped"), ("pause", "paused"), ("cut-off", "cut off")])
def test_a_lost_leader_is_replaced_and_comes_back(control, action, state):
    assert control("POST", "/topics/orders") == (200, {})
    status, lost = control("POST", f"/topics/orders/1/leader/{action}")
    assert (status, lost["state"]) == (200, state)
    until("a new leader", lambda: control("GET", "/topics/orders/1")[1]["leader"] not in (lost["id"], -1))
    assert control("POST", "/heal") == (200, {})
    assert states(control) == ["running"] * 3
    assert sorted(control("GET", "/topics/orders/1")[1]["in_sync"]) == [1, 2, 3]


def test_faults_reach_clients_and_count_their_hits(cluster, control):
    assert control("POST", "/topics/orders", {"partitions": 1, "config": {"retention.ms": 60000}})[0] == 200
    assert control("POST", "/faults/fail", {"api": "Produce", "code": "TOPIC_AUTHORIZATION_FAILED"})[0] == 200
    assert control("POST", "/faults/delay", {"api": "Produce", "seconds": 0.01})[0] == 200
    with KafkaProducer(bootstrap_servers=cluster["bootstrap_servers"], enable_idempotence=False) as producer:
        with pytest.raises(TopicAuthorizationFailedError):
            producer.send("orders", b"refused").get(60)
        assert producer.send("orders", b"late").get(60).offset == 0
    assert [(fault["kind"], fault["hits"]) for fault in control("GET", "/faults")[1]] == [("fail", 1), ("delay", 1)]
    assert control("DELETE", "/faults") == (200, {})
    assert control("GET", "/faults") == (200, [])


def test_a_reset_deletes_topics_and_schemas(cluster, control):
    def register(subject, schema, references=()):
        body = {"schema": json.dumps(schema), "references": references}
        url = f"{cluster['http_url']}/subjects/{subject}/versions"
        assert ask("POST", url, body, **{"Content-Type": "application/json"})[0] == 200

    control("POST", "/topics/orders")
    register("a", {"type": "record", "name": "A", "fields": []})
    reference = {"name": "A", "subject": "a", "version": 1}
    register("b", {"type": "record", "name": "B", "fields": [{"name": "a", "type": "A"}]}, [reference])
    assert control("POST", "/reset") == (200, {})
    assert control("GET", "/topics/orders/0")[0] == 400
    assert ask("GET", f"{cluster['http_url']}/subjects?deleted=true") == (200, [])
    register("a", "string")


def test_browsers_and_callers_without_the_token_are_refused(cluster, control):
    server = cluster["control_url"].rpartition("/")[0]
    for header in ({"Origin": "http://example.com"}, {"Origin": server}, {"Sec-Fetch-Site": "same-origin"}):
        assert control("POST", "/nodes/1/kill", **header)[0] == 403
    assert ask("POST", f"{server}/nodes/1/kill")[0] == 403
    assert ask("POST", f"{server}/{'0' * 32}/nodes/1/kill")[0] == 403
    assert ask("POST", f"{cluster['http_url']}/nodes/1/kill")[0] in (404, 405)
    assert states(control) == ["running"] * 3


@pytest.mark.parametrize(
    ("path", "body", "status", "words"),
    [
        ("/nodes/4/kill", None, 400, "brokers are 1, 2, 3"),
        ("/nodes/one/kill", None, 400, "not a valid broker ID or partition number"),
        ("/nodes/1/explode", None, 404, "cut-off"),
        ("/kill", None, 404, "/nodes/ID/ACTION"),
        ("/topics/none/0/leader/kill", None, 400, "does not exist"),
        ("/topics/t", {"replication_factor": 4}, 409, "INVALID_REPLICATION_FACTOR"),
        ("/faults/fail", {"api": "Produce"}, 400, "`code`"),
        ("/faults/delay", {"api": "Eat", "seconds": 1}, 400, "not a Kafka API"),
        ("/faults/drop", {"node": 4}, 400, "brokers are 1, 2, 3"),
        ("/faults/drop", {"topics": "t"}, 400, "unknown field"),
        ("/faults/drop", b"api=Produce", 400, "JSON"),
        ("/faults/drop?api=Produce", None, 400, "JSON body"),
    ],
)
def test_a_wrong_request_is_refused_with_its_cause(control, path, body, status, words):
    answer = control("POST", path, body)
    assert (answer[0], words in answer[1]) == (status, True), answer
    assert control("GET", "/faults") == (200, [])


@pytest.mark.parametrize("killed", ["parent", "cluster"])
def test_nothing_is_left_after_a_sigkill(killed):
    with subprocess.Popen(["sh", "-c", '"$@" & wait', "sh", *START], stdout=subprocess.PIPE) as parent:
        addresses = json.loads(parent.stdout.readline())
        assert Path(addresses["directory"]).exists()
        os.kill(parent.pid if killed == "parent" else addresses["pid"], signal.SIGKILL)
        assert parent.stdout.read() == b"", "the pipe closes when both have ended"
    until("the directory is gone", lambda: not Path(addresses["directory"]).exists())


@pytest.mark.parametrize("flags", [["--data-dir", "data"], ["--http", ""], ["--nodes", "auto"], ["--nodes", "0"]])
def test_flags_that_a_temporary_cluster_cannot_follow_are_refused(flags, monkeypatch):
    monkeypatch.setattr(os, "execv", lambda *_: pytest.fail("the cluster was started"))
    done = CliRunner().invoke(app, ["start", "--temporary", *flags])
    assert (done.exit_code, "--temporary" in done.output) == (2, True)


def test_a_wrong_setting_ends_the_start():
    done = subprocess.run([*START, "--set", "num.partitions=0"], capture_output=True, text=True)
    assert (done.returncode, done.stdout, "num.partitions" in done.stderr) == (2, "", True), done.stderr
