"""Commands of the pages that cannot run here, each with its reason, and the set-up that a page assumes."""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path

from tests.docs.steps import Kind, Step

PATH = f"{Path(__file__).parent / 'bin'}:{sys.prefix}/bin:{os.environ['PATH']}"
"""`bin` has stand-ins for programs that are not installed everywhere."""

NOT_RUN = {
    r"^make (?!start|hello)": "takes minutes, or is what runs this",
    r"^(sudo .* )?(\S*/)?python -m tools\.": "a tool that runs for minutes; tests/tools has its tests",
    r"^sprawl demo": "takes ten minutes; tests/server/test_demo.py runs its parts",
    r"^(docker|kubectl|helm) ": "takes containers; tests/deploy reads the files",
    r"^(install|runuser|useradd|systemctl) ": "changes the machine",
    r"^kafka-[a-z-]+\.sh ": "takes Kafka's own tools; compat_tests/java_tools runs them",
    r"^sprawl-admin *(#.*)?$|^sprawl-admin tui|--readonly": "takes a terminal; tests/admin/tui presses its keys",
    r"\bs3://(?!kafka/)": "takes a bucket; docs/how-to/cloud-tier.md has one",
    r"\bbroker-1\b|\bprod\b|\bfirst:|^sprawl format .* ID |\bold-kafka\b|\bkafka-2\b": "takes another machine",
    r"^sprawl-admin link |--follow": "takes another Kafka cluster; compat_tests/admin/test_link.py has one",
    r"\bregistry:8081\b|orders --value-schema": "takes a schema registry; tests/admin/test_record_schemas.py has one",
    r"\bdoctor --strict --wait\b": "would wait for what this page breaks; tests/admin/test_doctor.py waits",
    r"\bpip install\b|^(uvx|pipx) ": "needs a package index; compat_tests/installs installs from one",
}
"""Reasons by pattern of the command, without the variables in front of it."""

ELSEWHERE = {
    "docs/testing.md": "tests/testing/test_plugin.py runs this page",
    "docs/how-to/pause-a-group.md": "takes running consumers: compat_tests/programs/test_pauses.py",
    "docs/how-to/rotation.md": "compat_tests/cluster/test_rotations.py runs this page",
}
"""Whole pages."""

_CLUSTER = "sprawl start --nodes 4 --data-dir nodes --http 127.0.0.1:9644"
_BILLING = "sprawl-admin group seek billing --topic orders --to-latest --yes"


def _a_stopped_kafka(topic: str) -> list[str]:
    """Makes the data directory of a stopped Kafka. An import needs only its logs."""
    return [
        "sprawl start --data-dir /var/lib/kafka/data",
        f"sprawl-admin topic create {topic}",
        f"seq 1 5 | sprawl-admin topic produce {topic}",
    ]


ON_THE_TOURS_BROKER = (
    "docs/how-to/sql.md",
    "docs/how-to/work-queue.md",
    "docs/share-groups.md",
    "docs/schema-registry.md",
    "docs/how-to/tables.md",
    "docs/how-to/consumer-behind.md",
    "docs/how-to/topics-in-git.md",
    "docs/undo.md",
    "docs/erasure.md",
    "docs/http-api.md",
)
IN_TURN = (
    "README.md",
    "docs/tour.md",
    *ON_THE_TOURS_BROKER,
    "docs/how-to/cloud-tier.md",
    "docs/how-to/diskless.md",
    "docs/how-to/cdc.md",
)
"""Pages that a reader follows one after the other, with one data directory and without any other set-up."""

NOT_IN_TURN = {
    "docs/how-to/pause-a-group.md": "takes running consumers",
    "docs/how-to/from-kafka.md": "takes another Kafka cluster",
    "docs/how-to/load-balancer.md": "sets up other machines",
    "docs/how-to/rotation.md": "takes three machines with TLS",
    "docs/how-to/scale-consumers.md": "takes Kubernetes with KEDA",
    "docs/how-to/three-nodes.md": "sets up other machines",
}

BEFORE = {
    **{(page, ""): ["make start"] for page in ON_THE_TOURS_BROKER},
    ("docs/admin.md", ""): [
        *_a_stopped_kafka("clicks"),
        f"{_CLUSTER} --set authorizer.class.name=StandardAuthorizer --set super.users=User:ANONYMOUS",
        "sprawl-admin topic create copy --partitions 12",
        "echo bootstrap.servers=127.0.0.1:9092 > client.properties",
    ],
    ("docs/admin.md", "sprawl-admin group describe"): [_BILLING],
    ("docs/balancer.md", ""): ["sprawl start --http 127.0.0.1:9644"],
    ("docs/hotspots.md", ""): ["sprawl start --http 127.0.0.1:9644"],
    ("docs/cluster.md", "sprawl-admin"): [_CLUSTER, "sprawl-admin topic create orders --replicas 2"],
    ("docs/how-to/diskless.md", ""): [
        "minio server --address 127.0.0.1:9000 minio-data",
        "export AWS_ENDPOINT_URL=http://127.0.0.1:9000 AWS_REGION=us-east-1",
        "export AWS_ACCESS_KEY_ID=minioadmin AWS_SECRET_ACCESS_KEY=minioadmin",
        'curl -s --aws-sigv4 "aws:amz:us-east-1:s3" --user minioadmin:minioadmin -X PUT http://127.0.0.1:9000/kafka',
    ],
    ("docs/import.md", ""): [*_a_stopped_kafka("orders"), "sprawl start --data-dir data"],
    ("docs/streams-groups.md", ""): ["sprawl start"],
    ("docs/monitoring.md", "sprawl-admin client-metrics"): ["sprawl start"],
    ("docs/transactions.md", ""): ["sprawl start"],
    ("docs/alerts.md", ""): [_CLUSTER, "sprawl-admin topic create orders --replicas 3"],
    ("docs/operations.md", ""): [_CLUSTER, "sprawl-admin topic create orders --replicas 3", _BILLING],
    ("docs/disaster-recovery.md", ""): [
        "sprawl start --data-dir survivor",
        "sprawl-admin topic create orders",
        "sprawl start",  # stops the first broker, whose port it needs
    ],
    ("docs/upgrades.md", ""): ["sprawl start"],
}
"""Set-up that a page assumes when it is run alone, before the first command that begins with the given words."""

_EXIT_CODES = {
    r"sprawl-admin share deliveries": {0, 3},  # on some pages, nothing has read as this group
    r"sprawl-admin group describe sprawl-table-orders": {0, 3},  # the table has no group before its first commit
    r"sprawl-admin user create alice(?! <)": {2},  # asks for a password, and nobody is there
    r"sprawl-admin txn abort": {3},  # no producer has this transactional id
    r"sprawl-admin cluster doctor": {0, 7},  # whatever it finds
    r"sprawl-admin balancer undo": {0, 6},  # nothing was moved yet
}


def why_not(page: str, step: Step) -> str | None:
    """Returns the reason why the step cannot run here, or None if it can."""
    if page in ELSEWHERE:
        return ELSEWHERE[page]
    if step.kind is Kind.PYTHON:
        return None
    command = re.sub(r"^(\w+=\S* +)+", "", step.text)
    for pattern, reason in NOT_RUN.items():
        if re.search(pattern, command):
            return reason
    program = command.split()[0]
    known = shutil.which(program, path=PATH) or program == "export"
    return None if known else f"there is no {program} here"


def allowed(command: str, in_turn: bool) -> set[int]:
    """Returns the exit codes that are no failure. In turn, only the doctor may report a problem, of a killed node."""
    if in_turn and "cluster doctor" not in command:
        return {0}
    return next((codes for pattern, codes in _EXIT_CODES.items() if re.search(pattern, command)), {0})
