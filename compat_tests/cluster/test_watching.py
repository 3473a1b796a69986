"""One node's HTTP API reports the load and alerts of all nodes. The doctor distinguishes hung from stopped nodes."""

from __future__ import annotations

import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from tools.harness.load import VerifiedLoad
from tools.harness.server import call
from tools.harness.waiting import until

pytestmark = pytest.mark.long


def test_node_without_an_http_listener_is_monitored_through_another_node(tmp_path):
    with Cluster(tmp_path) as cluster:
        first, second, _ = cluster.nodes
        second.stop()
        second.settings["sprawl.http.listener"] = ""
        second.start(wait=False)
        until("node 2 to be back", lambda: second.said().count("ready in") == 2, 120, pause=0.2)
        assert second.said().count("HTTP API and metrics on") == 1
        until("three active nodes", lambda: len(call(first.http_port, "GET", "/v1/load")) == 3, 60, pause=0.2)
        create_topic(cluster.bootstrap, "orders", 6)

        def clients_of_second():
            loads = call(first.http_port, "GET", "/v1/load")
            return [client for load in loads if load["node"] == 2 for client in load["clients"]]

        with VerifiedLoad(cluster.bootstrap, "orders", 6):
            until("a producer at node 2", lambda: "rdkafka" in str(clients_of_second()), 120, pause=0.5)

        def kinds():
            findings = call(first.http_port, "GET", "/v1/doctor?checks=quick")
            return [
                finding["kind"] for finding in findings if (finding["check"], finding["subject"]) == ("brokers", "2")
            ]

        second.freeze()
        until("the finding of a hung node", lambda: kinds() == ["broker-silent"], 120, pause=0.5)
        second.kill()
        until("the finding of a stopped node", lambda: kinds() == ["broker-down"], 120, pause=0.5)
