"""Sources and settings of the clients that run while leaders move."""

from pathlib import Path

from compat_tests.programs import building

SOURCES = Path(building.__file__).parent
SETTINGS = {"min.insync.replicas": "2", "sprawl.balancer.mode": "off", "auto.leader.rebalance.enable": "false"}
