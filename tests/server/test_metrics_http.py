"""Who may read `/metrics`, which names topics, groups and users."""

import base64
import http.client
from contextlib import closing

import pytest

from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.long


def secured_broker(directory):
    users = 'PlainLoginModule required user_admin="admin" user_shop="shop";'
    broker = SprawlServer(directory)
    broker.settings = {
        "listeners": f"SASL_PLAINTEXT://{broker.bootstrap}",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.jaas.config": users,
        "sprawl.insecure": "true",
        "authorizer.class.name": "StandardAuthorizer",
        "super.users": "User:admin",
    }
    return broker


def get(broker, path, user=None):
    login = {"Authorization": "Basic " + base64.b64encode(f"{user}:{user}".encode()).decode()} if user else {}
    with closing(http.client.HTTPConnection("127.0.0.1", broker.http_port, timeout=60)) as connection:
        connection.request("GET", path, headers=login)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_metrics_need_a_login_and_describe_on_the_cluster_but_probes_do_not(tmp_path):
    with secured_broker(tmp_path) as broker:
        for path in ("/metrics", "/metrics/", "/metrics/targets"):
            assert [get(broker, path, user)[0] for user in (None, "shop", "admin")] == [401, 403, 200]
        assert "\nkafka_brokers 1\n" in get(broker, "/metrics", "admin")[1]
        assert {get(broker, path)[0] for path in ("/livez", "/startupz", "/readyz", "/v1/status/ready")} == {200}


def test_a_starting_broker_exports_only_that_it_is_starting(tmp_path):
    broker = secured_broker(tmp_path)
    broker.settings["sprawl.expected.nodes"] = "2"
    broker.start(wait=False)
    try:
        broker.until_said("HTTP API and metrics on")
        assert get(broker, "/metrics") == (200, "# TYPE sprawl_starting gauge\nsprawl_starting 1\n")
        assert get(broker, "/metrics/targets")[0] == 503
    finally:
        broker.kill()
