"""Rotates the credentials, CA and addresses of three nodes with TLS and authentication under load.

The commands come from the manual. `-s` shows the longest wait of the producer.
"""

import base64
import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Producer

from tools.harness.certificates import Authority
from tools.harness.cluster import SPRAWL_ADMIN, RealCluster, RealNode, bootstrap_of
from tools.harness.load import VerifiedLoad
from tools.harness.ports import leased_port
from tools.harness.waiting import until

pytestmark = pytest.mark.long

OLD, NEW = Authority("Old CA"), Authority("New CA")
SECRET = base64.b64encode(bytes(range(32))).decode()


def blocks_of(heading):
    page = (Path(__file__).parents[2] / "docs/how-to/rotation.md").read_text()
    section = page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


class SecuredNode(RealNode):
    def __init__(self, directory, number):
        super().__init__(directory, number)
        directory.mkdir()
        OLD.file(directory / "ca.crt")
        NEW.file(directory / "new-ca.crt")
        NEW.sign("node", "127.0.0.1").pem(directory / "new-node.pem")
        (directory / "cluster.secret").write_text(f"{SECRET}\n")
        (directory / "users").write_text("admin:first\nbilling:first\nintern:first\n")
        self.settings = {
            "sprawl.cluster.secret.file": directory / "cluster.secret",
            "sprawl.initial.users.file": directory / "users",
            "ssl.keystore.location": OLD.sign("node", "127.0.0.1").pem(directory / "node.pem"),
            "ssl.truststore.location": directory / "ca.crt",
            "listener.name.sasl_ssl.ssl.client.auth": "requested",  # so that nodes check each other's certificates
            "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
            "authorizer.class.name": "StandardAuthorizer",
            "super.users": "User:admin;User:billing;User:intern",
            "min.insync.replicas": "2",
        }

    def address_options(self):
        return ["--listeners", f"SASL_SSL://{self.bootstrap}", "--http", f"127.0.0.1:{self.http_port}"]


class SecuredCluster(RealCluster):
    @property
    def bootstrap(self):
        """Includes the ports to which a test moves the nodes."""
        return ",".join([super().bootstrap, *(f"127.0.0.1:{port}" for port in self.later_ports)])

    def start(self):
        """Starts the nodes, each with its own copy of the secret, so that it can be rotated node by node."""
        for number, name in enumerate("abc", 1):
            seeds = bootstrap_of(self.nodes[:1])
            node = self._add(name, number)
            node.seeds = seeds
            if not seeds:
                node.sprawl("format", "-d", node.data_directory, "--secret-file", node.directory / "cluster.secret")
            node.start()
        self.later_ports = [leased_port() for _ in self.nodes]
        (self.directory / "both.crt").write_text(OLD.pem + NEW.pem)
        (self.directory / "admin.properties").write_text("".join(f"{k}={v}\n" for k, v in self.login("admin").items()))
        self.run("sprawl-admin topic create orders --partitions 3 --replicas 3")

    def _new_node(self, directory, number, brokers):
        return SecuredNode(directory, number)

    def login(self, user, password="first"):
        return {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.directory / "both.crt"),
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": user,
            "sasl.password": password,
        }

    def run(self, commands, node=None, exit_codes=(0,)):
        environment = os.environ | {"SPRAWL_BOOTSTRAP": self.nodes[0].bootstrap, "COLUMNS": "500"}
        tool = f"{SPRAWL_ADMIN} --command-config {self.directory}/admin.properties"
        script = commands.replace("sprawl-admin", tool)
        place = (node or self).directory
        done = subprocess.run(["sh", "-ec", script], cwd=place, env=environment, capture_output=True, text=True)
        assert done.returncode in exit_codes, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with SecuredCluster(tmp_path_factory.mktemp("rotations"), nodes=0, separate_hosts=True) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def load(secured, request):
    secured.run(f"sprawl-admin topic create {request.node.name} --partitions 3 --replicas 3")
    with VerifiedLoad(secured.bootstrap, request.node.name, 3, pause=0.05, login=secured.login("admin")) as load:
        load.until_flowing()
        yield load
        load.until_flowing()
    load.check()
    print(f"longest wait: {load.longest_latency():.1f} s")


def connected_producer(cluster, user, password="first"):
    """Returns a function that writes, and returns True once a node has refused the login."""
    errors, answers = [], []
    producer = Producer(
        {"bootstrap.servers": cluster.bootstrap, "error_cb": errors.append, **cluster.login(user, password)}
    )
    producer.produce("orders", b"", partition=0, on_delivery=lambda error, _: answers.append(error))
    producer.flush(60)
    assert answers == [None]

    def is_refused():
        producer.produce("orders", b"", partition=0)
        producer.poll(0.1)
        return any(error.code() == KafkaError._AUTHENTICATION for error in errors)

    return is_refused


def test_revoked_users_lose_their_open_connections(secured):
    alter, delete = blocks_of("A password")
    (deny,) = blocks_of("A certificate or a bearer token")
    for user, commands in (("billing", alter), ("intern", delete)):
        is_refused = connected_producer(secured, user)
        secured.run(commands)
        until(f"a refusal of {user}", is_refused)
    connected_producer(secured, "billing", (secured.directory / "billing.password").read_text().strip())
    secured.run(deny)
    assert len(json.loads(secured.run("sprawl-admin acl list --principal User:CN=shop -o json"))) == 4


def test_doctor_guides_each_step_of_a_cluster_secret_rotation(secured):
    create, add, doctor, remove = blocks_of("The cluster's secret")

    def until_doctor_says(words):
        until(words, lambda: words in secured.run(f"{doctor.strip()} -o table", exit_codes=(0, 7)), pause=2)

    secured.run(f"{create} tee a/new.secret b/new.secret c/new.secret < new.secret")
    first, *others = secured.nodes
    secured.run(add, first)
    until_doctor_says(f"add the same secret to {others[0].directory}")
    for node in others:
        secured.run(add, node)
    until_doctor_says("remove the old secret")
    for node in secured.nodes:
        secured.run(remove, node)
    until_doctor_says("the old secret is no longer accepted")
    assert not any("is no longer authenticated as Node" in node.said() for node in secured.nodes)


def test_ca_rotation_succeeds_although_one_node_drops_the_old_ca_early(secured):
    trust_both, renew, drop_old = blocks_of("The certificate authority")
    hasty, *others = secured.nodes

    def renewals(node):
        return node.said().count("new certificate or trust store")

    earlier = {node.directory: renewals(node) for node in secured.nodes}

    def until_renewals(nodes, count):
        until("renewals", lambda: all(renewals(node) == earlier[node.directory] + count for node in nodes))

    secured.run(trust_both + renew + drop_old, hasty)
    hasty.until_said("would reject each other")
    for node in others:
        secured.run(trust_both, node)
    until_renewals(others, 1)
    until_renewals([hasty], 2)
    for count, step in enumerate((renew, drop_old), 2):
        for node in others:
            secured.run(step, node)
        until_renewals(others, count)
    until_renewals([hasty], 3)


def test_rolling_address_change_works_without_updating_seeds(secured, load):
    for node, port in zip(reversed(secured.nodes), secured.later_ports, strict=True):
        secured.run(f"sprawl-admin cluster doctor --machine {node.directory.name} --wait")
        node.stop()
        node.port = port
        node.start()
        load.until_flowing()
    quorum = secured.run("sprawl-admin quorum describe -o json")
    assert all(node.bootstrap in quorum for node in secured.nodes)


def test_doctor_reports_a_certificate_that_lacks_the_broker_address(secured):
    node = secured.nodes[2]
    key_store = node.directory / "node.pem"
    sound = key_store.read_bytes()
    authority = NEW if NEW.pem in (node.directory / "ca.crt").read_text() else OLD

    def untrusted():
        findings = json.loads(secured.run("sprawl-admin cluster doctor -o json", exit_codes=(0, 7)))
        return [finding for finding in findings if finding["kind"] == "broker-untrusted"]

    secured.run(f"sprawl-admin cluster doctor --machine {node.directory.name} --wait")
    assert not untrusted()
    node.stop()
    authority.sign("node", "elsewhere.test").pem(key_store)
    node.settings["ssl.allow.san.changes"] = "true"
    node.start()
    [finding] = until("the finding", untrusted)
    assert node.bootstrap in str(finding) and "mismatch" in str(finding)
    key_store.write_bytes(sound)
    until("the renewal", lambda: not untrusted(), pause=2)
