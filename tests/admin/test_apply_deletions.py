"""`sprawl-admin apply` deletes only what it has understood, keeps its caller's rights, and can be interrupted."""

import json
from itertools import count
from random import Random

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.base.security.access import Operation, ResourceType
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.operations.declared.applying import FilePlan
from sprawl.operations.declared.files import file_of
from sprawl.operations.declared.folders import read_files
from sprawl.operations.declared.state import DeclaredKind, DeclaredState
from sprawl.operations.errors import CONFLICT, DENIED, ClusterRefusedError
from sprawl.testing import Cluster
from tests.admin.declared_files import plan, read

OWN = {"principal": "User:ANONYMOUS", "allow": "all", "cluster": "kafka-cluster", "topic": "*"}
UNMANAGED = {"strimzi.io/managed": "false"}
PAUSED = {"strimzi.io/pause-reconciliation": "True"}


def resource(kind, name, spec=None, **metadata):
    return {
        "apiVersion": "kafka.strimzi.io/v1beta2",
        "kind": kind,
        "metadata": {"name": name, **metadata},
        "spec": spec,
    }


def text_of(*documents):
    return "\n---\n".join(map(json.dumps, documents))


class Admin:
    def __init__(self, cluster, folder):
        self._cluster, self._folder = cluster, folder

    def __call__(self, *words):
        return CliRunner().invoke(cli.app, [*words, "-b", self._cluster.bootstrap_servers])

    def apply(self, documents, *flags):
        (self._folder / "all.yaml").write_text(text_of(*documents))
        return self("apply", str(self._folder), *flags)

    def state(self):
        return read(self("export").stdout)


@pytest.fixture
def admin(tmp_path):
    """A cluster that is about to get its first ACLs."""
    settings = {"authorizer.class.name": "StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    with Cluster(1, settings, in_memory=True) as cluster:
        yield Admin(cluster, tmp_path)


@pytest.mark.long
def test_random_files_survive_an_interruption_and_delete_only_what_they_give_up(admin, monkeypatch):
    send, interruptions, deletions = FilePlan._send, 0, 0
    topics, readers = set(), set()
    for seed in range(25):
        rng = Random(seed)
        names = [f"{team}.{number}" for team in "ab" for number in range(4)]
        roles = {name: rng.choice(["own", "strimzi", "unmanaged", "paused", "except", "", ""]) for name in names}
        team, is_whole = rng.choice("ab"), rng.random() < 0.8
        documents = [{"claims": {"topics": f"{team}.*", "principals": f"User:{team}.*"}, "acls": [OWN]}]
        documents += [] if is_whole else [{"kind": "HelmRelease", "spec": {}}]
        for name, role in roles.items():
            settings = rng.choice([{}, {"segment.ms": 9000 + seed}])
            rights = {"acls": [{"resource": {"type": "topic", "name": name}, "operations": ["Read"]}]}
            documents += {
                "own": [
                    {
                        "topics": {name: {"settings": settings}},
                        "acls": {"principal": f"User:{name}", "allow": "read", "topic": name},
                    }
                ],
                "strimzi": [
                    resource("KafkaTopic", name, {"config": settings}),
                    resource("KafkaUser", name, {"authorization": rights}),
                ],
                "unmanaged": [resource("KafkaTopic", name, annotations=UNMANAGED), resource("KafkaUser", name)],
                "paused": [resource(kind, name, annotations=PAUSED) for kind in ("KafkaTopic", "KafkaUser")],
                "except": [{"claims": {"except": {"topics": name, "principals": f"User:{name}"}}}],
                "": [],
            }[role]
        listed = {name for name in names if roles[name] in ("own", "strimzi")}
        given_up = {name for name in names if name[0] == team and not roles[name] and is_whole}
        requests_left = count(rng.randrange(5), -1)

        async def interrupted(self, request, left=requests_left):
            await send(self, request)
            if not next(left):
                raise ClusterRefusedError("the answer was lost")

        with monkeypatch.context() as patch:
            patch.setattr(FilePlan, "_send", interrupted)
            interruptions += admin.apply(documents, "--prune", "--yes").exit_code != 0
        assert admin.state().topics.keys() >= topics - given_up, seed
        plan(admin.apply(documents, "--prune", "--yes"))
        assert {action for action, _, _ in plan(admin.apply(documents, "--prune"))} <= (set() if is_whole else {"keep"})
        deletions += len(topics & given_up)
        topics = (topics - given_up) | listed
        readers = {name for name in readers - given_up if roles[name] != "unmanaged"} | listed
        state = admin.state()
        assert state.topics.keys() == topics, seed
        assert {entry.name for entry in state.acls if entry.operation is Operation.READ} == readers, seed
    assert min(interruptions, deletions) > 5


def test_first_acls_keep_their_own_user_in(admin):
    documents = [{"acls": [OWN, {"principal": "User:guest", "deny": "alter", "cluster": "kafka-cluster"}]}]
    plan(admin.apply(documents, "--yes"))
    assert plan(admin.apply(documents, "--check")) == []


@pytest.mark.parametrize(
    "rule",
    [
        OWN | {"principal": "User:other"},
        OWN | {"host": "127.0.0.9"},
        {"principal": "User:other", "allow": "read", "topic": "t"},
    ],
)
def test_lockout_needs_its_flag(admin, rule):
    documents = [{"topics": {"t": None}, "acls": [rule]}]
    assert "--allow-lockout" in admin.apply(documents).stderr
    assert admin.apply(documents, "--yes").exit_code == CONFLICT
    assert not admin.state().topics
    plan(admin.apply(documents, "--yes", "--allow-lockout"))
    assert not admin.state().topics, "the topic is closed to its creator"


def test_steps_wait_for_a_granted_right_and_precede_its_end(admin):
    minimum = OWN | {"allow": ["alter", "describe-configs"], "host": "127.0.0.1"}
    deletes = {"principal": "User:ANONYMOUS", "allow": "delete", "topic": "old"}
    plan(admin.apply([{"topics": {"old": None}, "acls": [minimum, deletes]}], "--yes"))
    creates = {"principal": "User:ANONYMOUS", "allow": "create", "topic": "new"}
    documents = [{"claims": {"topics": "*", "principals": "*"}, "topics": {"new": None}, "acls": [minimum, creates]}]
    assert "the files claim the ACLs of all principals" in admin.apply(documents, "--yes", "--prune").stdout
    assert list(admin.state().topics) == ["new"]


def test_caller_that_cannot_change_acls_changes_nothing(admin):
    plan(
        admin.apply([{"acls": OWN | {"allow": ["describe", "describe-configs", "create"]}}], "--yes", "--allow-lockout")
    )
    assert admin.apply([{"topics": {"t": None}, "acls": OWN}], "--yes").exit_code == DENIED
    assert not admin.state().topics


def test_schemas_topic_is_applied_once_and_never_pruned(admin):
    documents = [{"topics": {"_schemas": {"partitions": 1, "settings": {"cleanup.policy": "compact"}}}}]
    plan(admin.apply(documents, "--yes"))
    assert plan(admin.apply(documents, "--check")) == plan(admin.apply([{"claims": {"topics": "*"}}], "--prune")) == []


def test_plan_names_the_end_of_a_protection_and_of_a_throttle(admin, monkeypatch):
    async def one_move(cluster):
        return {("t", 0): 1}

    settings = {"sprawl.delete.protection": True, "leader.replication.throttled.replicas": "0:1"}
    plan(admin.apply([{"topics": {"t": {"settings": settings}}}], "--yes"))
    monkeypatch.setattr("sprawl.operations.declared.cluster_state._replicas_after_moves", one_move)
    notes = admin.apply([{"topics": {"t": None}}], "--prune").stdout
    assert "ends the topic's delete protection" in notes
    assert "removes the throttle" in notes


@pytest.mark.parametrize(
    ("name", "text", "might_list_topics"),
    [
        ("kustomization.yaml", "resources: [./orders.yaml]", False),
        ("kustomization.yaml", "resources: [orders.yaml, ../base]", True),
        ("kustomization.yaml", "kind: Kustomization\nnamePrefix: test-\nresources: [orders.yaml]", True),
        ("later.yaml", "# not yet\n---\n", False),
        ("rendered.yaml", "", True),
        ("kafka.yaml", "kind: Kafka\nspec: {entityOperator: {topicOperator: {}}}", False),
        ("values.yaml", "topics:\n  - name: bills", True),
        ("topic.yaml", "kind: KafkaTopic\nmetadata:\n  name: {{ .name }}", True),
        ("topic.yaml", "kind: KafkaTopic\nmetadata:\n  name: ${NAME}", True),
        ("topic.yaml", "kind: KafkaTpoic\nmetadata: {name: bills}", True),
        ("topic.yaml", "apiVersion: kafka.example.com/v1\nkind: KafkaTopic\nspec: {name: bills}", True),
        ("topic.json", json.dumps(resource("KafkaTopic", "bills")), True),
        ("patch.yaml", "- {op: replace, path: /spec/replicas, value: 1}", True),
    ],
)
def test_neighbours_are_skipped(name, text, might_list_topics):
    contents = {"git/orders.yaml": b"topics: {orders: }", f"git/{name}": text.encode()}
    files = read_files(contents, in_folders=contents)
    assert (list(files.topics), len(files.left_out)) == (["orders"], 1)
    assert (DeclaredKind.TOPIC in files.unread) is might_list_topics


@pytest.mark.parametrize(
    "text", ["topic: {a: }", "topics:\n\ta:", "kind: KafkaTopic\nspec: {}", "claims:\n  topics:\n    - !a.b"]
)
def test_own_mistakes_in_a_folder_are_errors(text):
    with pytest.raises(ClusterRefusedError, match="line"):
        read_files({"a.yaml": text.encode("utf-16")}, in_folders={"a.yaml"})


def test_resources_of_another_cluster_stay():
    topics = [resource("KafkaTopic", name, labels={"strimzi.io/cluster": name}) for name in ("east", "west")]
    contents = {"a.yaml": text_of({"claims": {"topics": "*"}}, *topics).encode()}
    for unclear in (None, "north"):
        with pytest.raises(ClusterRefusedError, match="east.*west"):
            read_files(contents, strimzi_cluster=unclear)
    files = read_files(contents, strimzi_cluster="east")
    assert (list(files.topics), files.claims(DeclaredKind.TOPIC, "west")) == (["east"], False)


def test_user_claims_both_its_names_and_the_wildcard_principal_no_other():
    files = read(text_of(resource("KafkaUser", "ann"), {"claims": {"principals": "User:*"}}))
    assert [name for name in ("ann", "CN=ann", "*", "bob") if files.claims(DeclaredKind.ACL, f"User:{name}")] == [
        "ann",
        "CN=ann",
        "*",
    ]


def test_exported_oddities_are_applied_as_they_are(admin):
    names = ["<<", "\u201cquoted", "a*", "*", "a,b", " a", "null", "1e+3", "a\x85b", "{{x}}", "${x}", "#"]
    acls = [
        AclEntry(ResourceType.TRANSACTIONAL_ID, name, pattern, f"User:{name}", "*", Operation.WRITE, Permission.ALLOW)
        for name in names
        for pattern in (Pattern.LITERAL, Pattern.PREFIXED)
    ]
    groups = {name: {"errors.deadletterqueue.topic.name": "1e+3"} for name in names}
    text = file_of(DeclaredState(acls=acls, groups=groups))
    assert (set(read(text).acls), read(text).groups) == (set(acls), groups)
    (admin._folder / "exported.yaml").write_text(file_of(DeclaredState(acls=acls)))
    plan(admin("apply", str(admin._folder), "--yes"))
    assert set(admin.state().acls) == set(acls)
