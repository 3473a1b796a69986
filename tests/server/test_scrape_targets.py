"""Prometheus finds all nodes from one address."""

import json
from types import SimpleNamespace
from urllib.request import urlopen

import pytest

from sprawl.cluster.metadata.addresses import HOST_LABEL, HTTP_LABEL
from sprawl.cluster.metadata.image import ListenerImage
from sprawl.server.scrape_targets import targets_page
from sprawl.testing import Cluster


def test_one_node_names_the_metrics_of_all():
    with Cluster(2, in_memory=True, console=True) as cluster, urlopen(f"{cluster.http_url}/metrics/targets") as page:
        targets = {target for group in json.load(page) for target in group["targets"]}
        assert len(targets) == 2
        for target in targets:
            with urlopen(f"http://{target}/metrics") as metrics:
                assert b"sprawl_node_full_ratio" in metrics.read()


@pytest.mark.parametrize(
    ("url", "machine", "expected"),
    [
        ("http://127.0.0.1:9644", "here", ["127.0.0.1:9644"]),
        ("http://127.0.0.1:9644", "there", ["b.example:9644"]),
        ("https://[::]:9644", "here", ["b.example:9644"]),
        ("http://[::1]:9645", "here", ["[::1]:9645"]),
        ("", "here", []),
    ],
)
def test_a_target_leads_to_its_own_node(url, machine, expected):
    labels = {"PLAINTEXT": "b.example", HOST_LABEL: machine, HTTP_LABEL: url}
    broker = SimpleNamespace(listeners=[ListenerImage(name, host, 0, 0) for name, host in labels.items()])
    groups = json.loads(targets_page(SimpleNamespace(brokers={2: broker}), "here").body)
    assert [group["targets"][0] for group in groups] == expected


def test_a_starting_node_does_not_empty_the_list():
    assert targets_page(None, "here").status == 503
