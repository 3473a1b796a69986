"""The shipped HAProxy file, with the settings of docs/how-to/load-balancer.md. Addresses and ports differ, and
only `test_the_recipe_is_secure_as_written` keeps its authentication.
"""

from __future__ import annotations

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from confluent_kafka import Producer

from sprawl.base.config.broker import BrokerConfig
from sprawl_protocol.asking import frame_request
from sprawl_protocol.messages import ApiVersionsRequest
from tools.fuzz.targets.proxy_headers import proxy_header
from tools.harness.certificates import Authority, trusting
from tools.harness.cluster import SPRAWL_ADMIN, RealCluster, RealNode
from tools.harness.ports import leased_ports
from tools.harness.waiting import until

ROOT = Path(__file__).parents[2]
HOST, BALANCER, BANNED = "127.0.0.1", "127.0.0.9", "127.0.0.7"
pytestmark = pytest.mark.needs("haproxy")


class Recipe(RealCluster):
    def __init__(
        self, directory: Path, *changes: str, nodes: int = 1, encrypts: bool = False, is_secure: bool = False
    ) -> None:
        super().__init__(directory, dict(change.split("=") for change in changes), nodes=0)
        self.port = leased_ports(10)
        self.authority = Authority() if encrypts else None
        self._count = nodes
        self._is_secure = is_secure

    def start(self) -> None:
        for number in range(1, self._count + 1):
            self.join(str(number)).until_said("ready in")

    def port_of(self, node: int, documented: int) -> int:
        return self.port + node + 3 * (9092, 9192, 9644).index(documented)

    def _new_node(self, directory: Path, node: int, brokers: int) -> RealNode:
        text = (ROOT / "docs/how-to/load-balancer.md").read_text().partition("```properties")[2].partition("```")[0]
        text = text.replace("kafka.example.com:9192", f"{HOST}:{self.port}").replace("10.0.0.9", BALANCER)
        for port in (9092, 9192, 9644):
            text = text.replace(f"10.0.0.1:{port}", f"{HOST}:{self.port_of(node, port)}")
        if not self._is_secure:
            text = text.replace("SASL_SSL", "PLAINTEXT").replace("https://", "")
        if self.authority is not None:
            text = text.replace("OUTSIDE:PLAINTEXT", "OUTSIDE:SSL")
            text += f"ssl.keystore.location={self.authority.sign('node', HOST).pem(self.directory / f'{node}.pem')}"
        settings = [*text.split(), f"node.id={node}", f"max.connections.per.ip.overrides={BANNED}:0"]
        server = RealNode(directory, node)
        server.settings = dict(line.split("=") for line in settings)
        server.port = self.port_of(node, 9092)
        server.http_port = self.port_of(node, 9644)
        return server

    @contextmanager
    def haproxy(self, header: str) -> Iterator[None]:
        text = (ROOT / "deploy/haproxy/haproxy.cfg").read_text().replace("bind :9192", f"bind {HOST}:{self.port}")
        for node in (1, 2, 3):
            address = f"{HOST}:{self.port_of(node, 9192)} port {self.port_of(node, 9644)} source {BALANCER}"
            text = text.replace(f"10.0.0.{node}:9192 port 9644", address)
        if not self._is_secure:
            text = text.replace("check check-ssl verify none", "check")
        (self.directory / "haproxy.cfg").write_text(text.replace("send-proxy-v2", header))
        command = ["haproxy", "-db", "-f", "haproxy.cfg"]
        with (
            (self.directory / "haproxy.out").open("w") as output,
            subprocess.Popen(command, cwd=self.directory, stderr=output) as haproxy,
        ):
            try:
                until("an answer through HAProxy", lambda: self.answers(self.port, HOST), 60)
                yield
            finally:
                haproxy.kill()

    def answers(self, port: int, source: str, header: bytes = b"") -> bool:
        with suppress(OSError), socket.create_connection((HOST, port), 30, (source, 0)) as plain:
            plain.sendall(header)
            tls = self.authority and trusting(self.authority)
            with tls.wrap_socket(plain, server_hostname=HOST) if tls else plain as connection:
                connection.sendall(b"".join(frame_request(1, "test", ApiVersionsRequest(), 0)))
                return bool(connection.recv(4))
        return False

    def blind_rules(self) -> list[str]:
        command = [SPRAWL_ADMIN, "cluster", "doctor", "-b", self.node(1).bootstrap, "-o", "json"]
        rows = json.loads(subprocess.run(command, stdout=subprocess.PIPE, timeout=100, check=False).stdout)
        return [row["message"] for row in rows if row["kind"] == "host-rules-blind"]


def test_clients_use_only_the_load_balancer_and_survive_a_node_failure(tmp_path: Path) -> None:
    def write() -> None:
        errors: list[object] = []
        for index in range(3):
            producer.produce("orders", b"order", partition=index, on_delivery=lambda error, _: errors.append(error))
        producer.flush(90)
        assert errors == [None] * 3

    with Recipe(tmp_path, nodes=3) as recipe, recipe.haproxy("send-proxy-v2"):
        recipe.admin("topic", "create", "orders", "--partitions=3", "--replicas=3")
        producer = Producer({"bootstrap.servers": f"{HOST}:{recipe.port}", "enable.idempotence": True})
        assert {broker.port for broker in producer.list_topics(timeout=60).brokers.values()} == {recipe.port}
        write()
        assert recipe.blind_rules() == []
        recipe.node(3).kill()
        write()
        assert all(recipe.answers(recipe.port, HOST) for _ in range(6))


@pytest.mark.parametrize(("encrypts", "header"), [(False, "send-proxy"), (True, "send-proxy-v2")])
def test_proxy_header_is_accepted_only_from_the_load_balancer(tmp_path: Path, encrypts: bool, header: str) -> None:
    with Recipe(tmp_path, encrypts=encrypts) as recipe, recipe.haproxy(header):
        node = recipe.node(1)
        assert not recipe.answers(recipe.port, BANNED)
        node.until_said(f"client {BANNED}:")
        own_port = recipe.port_of(1, 9192)
        assert recipe.answers(own_port, HOST)
        assert not recipe.answers(own_port, HOST, proxy_header(1 + encrypts, "192.0.2.1", 1))
        node.until_said("this is a PROXY protocol header")
        assert not recipe.answers(own_port, BALANCER)
        node.until_said("the PROXY header is missing")


def test_doctor_reports_ip_based_rules_that_need_the_proxy_header(tmp_path: Path) -> None:
    access = "authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS"
    with Recipe(tmp_path, "listener.name.outside.sprawl.trusted.proxies=", *access) as recipe:
        recipe.admin("acl", "create", "User:app", "read", "--topic=orders", "--deny", "--host=192.0.2.1")
        [cause] = recipe.blind_rules()
        assert all(words in cause for words in ("OUTSIDE", "max.connections.per.ip.overrides", "from 192.0.2.1"))


def test_the_recipe_is_secure_as_written(tmp_path: Path) -> None:
    logins = "sasl.enabled.mechanisms=SCRAM-SHA-512"
    with Recipe(tmp_path, logins, encrypts=True, is_secure=True) as recipe, recipe.haproxy("send-proxy-v2"):
        assert not BrokerConfig.of(recipe.node(1).settings).sprawl_insecure
        until("HAProxy has checked all servers", lambda: (tmp_path / "haproxy.out").read_text().count("is DOWN") >= 2)
        assert "kafka-1 is DOWN" not in (tmp_path / "haproxy.out").read_text()
        assert recipe.answers(recipe.port, HOST)
