"""`sprawl-admin apply` and `export`."""

import json

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.operations.declared.files import file_of
from sprawl.operations.declared.folders import read_files
from sprawl.operations.declared.plan import ReplicasStep, steps
from sprawl.operations.declared.state import DeclaredTopic
from sprawl.operations.errors import CONFLICT, PARTIAL, UNHEALTHY, ClusterRefusedError
from sprawl.testing import Cluster
from tests.admin.declared_files import plan, read

SHOP = """
topics:
  shop.later:
    settings: {sprawl.deliver.to: shop.orders}
  shop.orders:
    partitions: 2
    replicas: 2
    settings: {retention.ms: 8.64e+07, min.cleanable.dirty.ratio: 0.50, preallocate: False}
  shop.stock:
    settings: {cleanup.policy: [compact, delete]}
groups:
  bücher:
    settings: {share.auto.offset.reset: earliest}
acls:
  - {principal: "User:shop", allow: [read, DescribeConfigs], topic: shop.*}
  - {principal: "User:shop", deny: write, topic: "*", host: 127.0.0.2}
quotas:
  - {user: "CN=shop,O=x", client-id: "*", producer_byte_rate: 1_000_000}
"""
STRIMZI = """
kind: List
items:
  - kind: KafkaTopic
    metadata: {name: audit}
    spec: {topicName: Audit_Log, partitions: 3, config: {retention.ms: 7200000}}
    status: {observedGeneration: 1}
  - kind: KafkaTopic
    metadata: {name: other, annotations: {strimzi.io/managed: "false"}}
---
kind: KafkaUser
metadata: {name: ann}
spec:
  authentication: {type: tls}
  quotas: {consumerByteRate: 2048}
  authorization:
    type: simple
    acls:
      - {resource: {type: topic, name: Audit, patternType: prefix}, operations: [Read]}
      - {resource: {type: cluster}, operation: Alter, type: deny}
---
"""


@pytest.fixture(scope="module")
def admin():
    settings = {"authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS", "sprawl.routing": "any"}
    with Cluster(2, settings, in_memory=True) as cluster:
        yield lambda *words: CliRunner().invoke(cli.app, [*words, "-b", cluster.bootstrap_servers])


@pytest.fixture
def apply(admin, tmp_path):
    def run(text, *flags):
        (tmp_path / "topics.yaml").write_text(text)
        return admin("apply", str(tmp_path), *flags)

    return run


@pytest.mark.long
def test_a_file_is_planned_applied_once_and_exported(apply, admin):
    planned = plan(apply(SHOP))
    assert len(planned) == 8
    assert apply(SHOP, "--check").exit_code == UNHEALTHY
    assert plan(apply(SHOP, "--yes")) == planned
    assert plan(apply(SHOP, "--check")) == []
    exported = admin("export").stdout
    assert read(exported).topics["shop.orders"].settings["retention.ms"] == "86400000"
    assert read(exported).topics["shop.orders"].replicas is None, "or `--prune` would undo the growth to three hosts"
    assert [type(step) for step in steps(read(SHOP), read(exported))] == [ReplicasStep]
    assert plan(apply(exported, "--check")) == []


def test_only_prune_removes_and_only_within_the_claims(apply, admin):
    before = """
    topics: {mine.kept: {settings: {retention.ms: -1}}, mine.old: , theirs: }
    groups: {mine: {settings: {share.auto.offset.reset: earliest}}}
    acls: [{principal: "User:mine", allow: read, topic: x}, {principal: "User:theirs", allow: read, topic: x}]
    quotas: [{user: mine, request_percentage: 5}, {user: theirs, request_percentage: 5}]
    """
    after = """
    claims: {topics: mine.*, groups: mine, principals: "User:mine", quotas: user=mine}
    topics: {mine.kept: }
    """
    removed = [
        ("mine.kept", "retention.ms"),
        ("mine", "share.auto.offset.reset"),
        ("user=mine", "request_percentage"),
        ("allow User:mine read on topic x", None),
        ("mine.old", None),
    ]
    plan(apply(before, "--yes"))
    assert plan(apply(after, "--yes")) == [("keep", *thing) for thing in removed]
    assert plan(apply(after, "--prune")) == [("delete", *thing) for thing in removed]
    assert plan(apply(before)) == []
    plan(apply(after, "--prune", "--yes"))
    assert {(name, setting) for _, name, setting in plan(apply(before))} == set(removed)


def test_a_topic_grows_with_a_warning_and_never_shrinks(apply):
    plan(apply("topics: {growing: {partitions: 2, replicas: 1}}", "--yes"))
    larger = "topics: {growing: {partitions: 3, replicas: 2}}"
    assert "keys will map to a different partition" in apply(larger, "--yes").stdout
    assert plan(apply(larger)) == []
    narrower = "topics: {growing: {replicas: 1}}"
    assert plan(apply(narrower, "--yes")) == [("keep", "growing", "replicas")]
    assert plan(apply(larger)) == []
    assert "replicas are deleted" in apply(narrower, "--prune").stdout
    assert apply("topics: {growing: {partitions: 1}}", "--yes", "--prune").exit_code == CONFLICT


def test_a_delay_topic_grows_with_its_target(apply):
    text = "topics: {jobs.later: {partitions: N, settings: {sprawl.deliver.to: jobs}}, jobs: {partitions: N}}"
    plan(apply(text.replace("N", "2"), "--yes"))
    assert plan(apply(text.replace("N", "3"), "--yes", "--prune")) == [("alter", "jobs", "partitions")]


def test_a_refused_step_names_its_line_and_nothing_changes(apply):
    result = apply("topics:\n  fine:\n  wrong:\n    settings: {retention.ms: soon}\n", "--yes")
    assert result.exit_code != 0
    assert "topics.yaml, line 3" in result.stderr
    assert plan(apply("topics: {fine: }")) == [("create", "fine", None)]


def test_export_names_the_topics_whose_settings_it_may_not_read():
    settings = {"authorizer.class.name": "StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    with Cluster(1, settings, in_memory=True) as cluster:
        for command in (
            "topic create open",
            "topic create closed",
            "acl create User:ANONYMOUS read --topic closed",
            "export",
        ):
            result = CliRunner().invoke(cli.app, [*command.split(), "-b", cluster.bootstrap_servers])
    assert (result.exit_code, list(read(result.stdout).topics)) == (PARTIAL, ["open"])
    assert "closed" in result.stderr


def test_strimzi_resources_are_read():
    files = read(STRIMZI)
    assert files.topics == {"Audit_Log": DeclaredTopic(3, None, {"retention.ms": "7200000"})}
    assert list(map(str, files.acls)) == ["allow User:CN=ann read on topic Audit*", "deny User:CN=ann alter on cluster"]
    assert files.quotas["user=CN=ann"].limits == {"consumer_byte_rate": 2048}
    assert len(files.left_out) == 2


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_say_the_same(encoding):
    assert read_files({"t.yaml": SHOP.replace("\n", "\r\n").encode(encoding)}) == read(SHOP)


def test_names_stay_text_and_defaults_can_be_merged():
    files = read(
        """
        topics: {no: &usual {partitions: 2, replicas: 3}, 007: {<<: *usual, partitions: 4}}
        acls: {principal: "User:a", allow: read, group: "odd*", pattern: literal}
        """
    )
    assert files.topics == {"no": DeclaredTopic(2, 3, {}), "007": DeclaredTopic(4, 3, {})}
    again = read(file_of(files))
    assert (again.topics, again.acls) == (files.topics, files.acls)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("topics:\n  a:\n    partition: 3", "line 3: unknown key 'partition'; use partitions"),
        ("topics:\n  a:\n  a:", "line 3: a occurs twice"),
        ("topics: {a: }\n---\ntopics: {a: }", "line 3: topic a is declared twice"),
        ("topics:\n\ta:", "line 2: invalid YAML.*indent with spaces"),
        ("topics:\n  a: {partitions: 0}", "line 2: '0' is not an integer"),
        ("topics:\n  a:\n    settings:\n      retention.ms:", "line 4: the setting has no value"),
        ("acls:\n  - {allow: read, topic: a}", "line 2: principal is missing"),
        ("acls:\n  - {principal: 'User:a', allow: eat, topic: a}", "line 2: eat: the operation must be one of"),
        ("quotas:\n  - {user: a, producer_byte_rate: 1 MB}", "line 2: '1 MB' is not a positive number"),
        ("acls:\n  - {principal: \u201cUser:a\u201d, allow: read, topic: a}", "line 2: .* typographic quotes"),
        ("topics:\n  a.b:\n  a_b:", "line 3: a_b and a.b differ only"),
        ("# nothing", "is empty"),
    ],
)
def test_an_error_names_its_line(text, message):
    with pytest.raises(ClusterRefusedError, match=message):
        read(text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (r'acls: [{principal: "User:m\udcfcller", allow: read, topic: a}]', "the value of principal is not valid"),
        (r'groups: {"team \ud83d": {}}', "the text is not valid Unicode"),
        (f"acls: [{{principal: 'User:a', allow: read, topic: {'a' * 32_768}}}]", "the value of topic is too long"),
    ],
    ids=["value", "key", "long"],
)
def test_text_that_no_request_can_hold_is_reported_with_its_line(text, message):
    with pytest.raises(ClusterRefusedError, match=f"t.yaml, line 1: {message}"):
        read(text)


def test_an_emoji_may_be_escaped_as_in_json():
    assert read(json.dumps({"groups": {"😀": {}}})) == read("groups: {😀: {}}")


def test_an_argument_that_no_request_can_hold_is_a_usage_error(admin):
    result = admin("group", "describe", "g" * 32_768)
    assert (result.exit_code, "is too long: it has 32768 bytes" in result.stderr) == (2, True), result.output
