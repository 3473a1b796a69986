"""Sprawl for test suites: a whole cluster in the test's own process, with fault injection.

    with Cluster(3) as cluster:
        producer = KafkaProducer(bootstrap_servers=cluster.bootstrap_servers)

`docs/testing.md` describes the pytest fixtures and the faults. `temporary.py` runs such a cluster for other languages.
Importing this package imports no broker, because pytest imports it in every project with Sprawl installed.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sprawl.testing.cluster import Cluster
    from sprawl.testing.control import ClusterError, NodeFailedError, NotReadyError, RefusedError
    from sprawl.testing.faults import Fault, Faults
    from sprawl.testing.member import ClusterNode, GroupView
    from sprawl.testing.records import RecordView

__all__ = [
    "Cluster",
    "ClusterError",
    "ClusterNode",
    "Fault",
    "Faults",
    "GroupView",
    "NodeFailedError",
    "NotReadyError",
    "RecordView",
    "RefusedError",
]

_HOME = {
    "Cluster": "cluster",
    "ClusterNode": "member",
    "Fault": "faults",
    "Faults": "faults",
    "GroupView": "member",
    "RecordView": "records",
}


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_HOME.get(name, 'control')}"), name)
