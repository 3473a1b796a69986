"""Runs commands against a secured broker with exactly the permissions that the manual lists for them."""

import base64
import json
import shlex
import urllib.request
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest
from celery import Celery
from click.testing import CliRunner
from confluent_kafka import Consumer

from sprawl.admin import cli
from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.errors import DENIED, REFUSED
from sprawl.testing import Cluster
from sprawl.tiers.bucket.trash import SegmentTrash
from sprawl.tiers.objects.deletion import without_history
from tests.admin.kafka_files import batch, kafka
from tests.admin.tier import Place
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until

pytestmark = pytest.mark.long
DOCS = Path(__file__).parents[2] / "docs"
PASSWORD = "an-invented-password"


class SecuredBroker(SprawlServer):
    """Has the super user `admin`, and the user `tested` with the permissions of the last `permit`."""

    def __init__(self, directory):
        users = directory / "users"
        users.write_text(f"admin:{PASSWORD}\ntested:{PASSWORD}\n")
        users.chmod(0o600)
        settings = {
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "sprawl.initial.users.file": str(users),
            "authorizer.class.name": "StandardAuthorizer",
            "super.users": "User:admin",
            "group.initial.rebalance.delay.ms": "0",
            "offsets.topic.num.partitions": "1",
        }
        super().__init__(directory, settings=settings)

    def address_options(self):
        return ["--listeners", f"SASL_PLAINTEXT://{self.bootstrap}", "--http", f"127.0.0.1:{self.http_port}"]

    def client_settings(self, user):
        login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": PASSWORD}
        return {"bootstrap.servers": self.bootstrap, "security.protocol": "SASL_PLAINTEXT", **login}

    def properties(self, user):
        path = self.directory / f"{user}.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in self.client_settings(user).items()))
        path.chmod(0o600)
        return path

    def run(self, user, command):
        command = command.replace("--http", f"--http http://127.0.0.1:{self.http_port}")
        words = [*shlex.split(command), "-b", self.bootstrap, "--command-config", str(self.properties(user))]
        return CliRunner().invoke(cli.app, [*words, "--timeout", "60"], input=f"{PASSWORD}\n")

    def must_run(self, user, *commands):
        for command in commands:
            result = self.run(user, command)
            assert result.exit_code == 0, f"{command}: {result.output}"

    def permit(self, *permissions):
        self.run("admin", "acl delete --principal User:tested --yes")
        self.must_run("admin", *(f"acl create User:tested {permission}" for permission in permissions))

    def request(self, user, method, path, body=None):
        login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{self.http_port}{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with SecuredBroker(tmp_path_factory.mktemp("secured")) as running:
        yield running


def assert_documented(page, words):
    assert words in " ".join((DOCS / page).read_text().split()), f"{page} no longer lists these permissions"


@dataclass(frozen=True)
class Minimum:
    page: str
    words: str
    permissions: tuple[str, ...]
    commands: tuple[str, ...]
    set_up: tuple[str, ...] = ("topic create {name}",)


COMPACTED = ("topic create {name} --set cleanup.policy=compact", "topic produce {name} --key k --value v")
DELETED = ("topic create {name}", "topic delete {name} --yes")
MINIMA = {
    "erase-check": Minimum(
        "erasure.md",
        "`topic erase` requires READ and DESCRIBE_CONFIGS on the topic",
        ("read,describe-configs --topic {name}",),
        ("topic erase {name} --key k --http", "topic erase {name} --key other --check --http"),
        COMPACTED,
    ),
    "erase": Minimum(
        "erasure.md",
        "plus WRITE if you pass `--yes`",
        ("read,describe-configs,write --topic {name}",),
        ("topic erase {name} --key k --yes --http",),
        COMPACTED,
    ),
    "produce": Minimum(
        "security.md",
        "producer, with or without idempotence | WRITE on the topic",
        ("write --topic {name}",),
        ("topic produce {name} --key k --value v",),
    ),
    "create": Minimum(
        "security.md", "CREATE on the topic, or on", ("create --topic {name}",), ("topic create {name}",), ()
    ),
    "create-any": Minimum(
        "security.md", "or on the cluster for all", ("create --cluster",), ("topic create {name}",), ()
    ),
    "manage": Minimum(
        "security.md",
        "manages ACLs, users or brokers | ALTER on the cluster",
        ("alter --cluster",),
        ("user create {name}", "acl create User:{name} read --topic t", "user delete {name} --yes"),
    ),
    "list": Minimum(
        "security.md", "or DESCRIBE to read only", ("describe --cluster",), ("acl list", "user list", "broker list")
    ),
    "describe-settings": Minimum(
        "security.md",
        "DESCRIBE_CONFIGS or ALTER_CONFIGS on the topic or group",
        ("describe-configs --topic {name} --group {name}",),
        ("config describe topic {name}", "config describe group {name}"),
    ),
    "alter-settings": Minimum(
        "security.md",
        "or on the cluster for settings of brokers",
        ("alter-configs --topic {name} --cluster",),
        ("config alter topic {name} --set segment.ms=999999", "config alter broker '' --set log.roll.ms=99999999"),
    ),
    "undelete": Minimum(
        "undo.md",
        "Undeleting needs the permissions `Read` and `Create`",
        ("read,create --topic {name}",),
        ("topic undelete {name} --yes --http",),
        DELETED,
    ),
    "undelete-as": Minimum(
        "undo.md",
        "`Read` and `Delete` on the former name, and `Create` and `Write` on the new one",
        ("read,delete --topic {name}", "create,write --topic {name}-new"),
        ("topic undelete {name} --as {name}-new --yes --http",),
        DELETED,
    ),
    "purge": Minimum(
        "undo.md",
        "a purge needs `Delete`",
        ("delete --topic {name}",),
        ("topic delete {name} --purge --yes --http",),
    ),
    "delay": Minimum(
        "share-groups.md",
        "Creating a delay topic needs `WRITE` on the target",
        ("write --topic {name}", "create --topic {name}.later"),
        ("topic create {name}.later --set sprawl.deliver.to={name}",),
    ),
    "hotspots": Minimum(
        "hotspots.md", "`Describe` permission on the cluster", ("describe --cluster",), ("hotspots --http",), ()
    ),
    "import": Minimum(
        "import.md",
        "`WRITE` on the topic and `ALTER` on the cluster. A new topic also requires `CREATE`, an existing one "
        "`DESCRIBE_CONFIGS`, and a log that starts above offset 0 requires `DELETE`",
        ("write,create,delete --topic {name}", "alter --cluster"),
        ("topic import --kafka-log-dir {log_dir} --yes",),
        (),
    ),
}


@pytest.mark.parametrize("name", MINIMA)
def test_command_works_with_the_documented_permissions(broker, name, tmp_path):
    minimum, log_dir = MINIMA[name], kafka(tmp_path / f"{name}-0", s5=batch(5, "a"))

    def filled(templates):
        return [template.format(name=name, log_dir=log_dir) for template in templates]

    broker.must_run("admin", *filled(minimum.set_up))
    broker.permit(*filled(minimum.permissions))
    broker.must_run("tested", *filled(minimum.commands))
    assert_documented(minimum.page, minimum.words)


SCHEMA = {"schema": '"string"'}


@pytest.mark.parametrize(
    ("words", "permission", "method", "path", "body"),
    [
        ("compatibility | `Describe`", "describe --topic s", "GET", "/subjects/s-value/versions/latest", None),
        ("register a schema | `Write`", "write --topic s", "POST", "/subjects/s-key/versions", SCHEMA),
        ("a version | `Delete`", "delete --topic s", "DELETE", "/subjects/s-value", None),
        ("subject | `AlterConfigs`", "alter-configs --topic s", "PUT", "/config/s-value", {"compatibility": "NONE"}),
        ("subjects | `AlterConfigs`", "alter-configs --cluster", "PUT", "/config", {"compatibility": "NONE"}),
    ],
)
def test_registry_request_works_with_the_documented_permission(broker, words, permission, method, path, body):
    broker.request("admin", "POST", "/subjects/s-value/versions", SCHEMA)
    broker.permit(permission)
    assert broker.request("tested", method, path, body)
    assert_documented("schema-registry.md", words)


def test_consuming_by_schema_works_with_the_documented_permissions(broker):
    broker.request("admin", "POST", "/subjects/typed-value/versions", SCHEMA)
    broker.must_run("admin", "topic create typed", "topic produce typed --value-schema topic --value '\"decoded\"'")
    broker.permit("read --topic typed --topic _schemas")
    assert broker.run("tested", "topic consume typed --offset earliest --count 1").stdout == "decoded\n"
    assert_documented("admin.md", "The user needs `Read` on the topic `_schemas`")


def test_pause_and_live_seek_work_with_the_documented_permissions(broker):
    broker.must_run("admin", "topic create paused", "topic produce paused --value v")
    settings = {**broker.client_settings("admin"), "group.id": "paused", "auto.offset.reset": "earliest"}
    with closing(Consumer(settings)) as consumer:
        consumer.subscribe(["paused"])
        until("a record", lambda: consumer.poll(0.1) is not None, 60)
    broker.permit("describe,alter-configs --group paused")
    broker.must_run("tested", "group pause paused --http", "group resume paused --http")
    broker.permit("describe,alter-configs,read --group paused", "read --topic paused")
    broker.must_run("tested", "group seek paused --to-earliest --live --yes --http")
    assert_documented("how-to/pause-a-group.md", "need `describe` and `alter-configs` on the group")


def test_link_follows_and_verifies_with_the_documented_permissions(broker):
    broker.must_run("admin", "topic create linked", "topic produce linked --value v")
    broker.permit("read,describe-configs --topic '*'", "describe --group '*'", "describe,describe-configs --cluster")
    with Cluster(1, console=True) as target:

        def run(*words):
            return CliRunner().invoke(cli.app, ["link", *words, "-b", target.bootstrap_servers, "-o", "json"])

        created = run("create", "source", "--from", str(broker.properties("tested")), "--topics", "linked", "--yes")
        assert created.exit_code == 0, created.output
        until("the copy", lambda: "linked" in target.topics() and target.records("linked"), 60, pause=0.2)
        assert "AUTHORIZATION_FAILED" not in run("verify", "source").output
    assert_documented("how-to/from-kafka.md", "| topics | `READ`, `DESCRIBE_CONFIGS` |")
    assert_documented("how-to/from-kafka.md", "| all groups | `DESCRIBE` |")


def advice_in(result):
    prefix = "    sprawl-admin "
    return [line.removeprefix(prefix) for line in result.stderr.splitlines() if line.startswith(prefix)]


def test_tier_undelete_stops_until_its_advice_has_protected_the_new_name(broker, tmp_path):
    place = Place(tmp_path / "bucket")
    place.fill()
    trash = lambda store: SegmentTrash(store, RealRuntime(), without_history, 1, lambda: 1000)  # noqa: E731
    place.do(lambda store: trash(store).discard(place.name(0, ""), TrashReason.RETENTION))
    undelete = f"tier undelete orders --from {place.url} --yes"
    broker.must_run(
        "admin",
        "config alter broker '' --append sprawl.masked.fields=orders:value",
        "acl create User:intern read --topic orders --deny",
    )
    broker.permit("write,create --topic orders-undeleted", "alter --cluster")
    assert broker.run("tested", undelete).exit_code == DENIED, "unknown masks are not the same as no masks"

    broker.permit("write,create --topic orders-undeleted", "alter,describe-configs --cluster")
    stopped = broker.run("tested", undelete)
    assert stopped.exit_code == REFUSED
    assert "orders-undeleted" not in broker.run("admin", "topic list").output
    assert len(advice_in(stopped)) == 2
    broker.must_run("admin", *advice_in(stopped))
    broker.must_run("tested", undelete)

    broker.permit("read --topic orders-undeleted")
    page = broker.request("tested", "GET", "/v1/topics/orders-undeleted/partitions/0/records?offset=earliest")
    assert {record["value"] for record in page["records"]} == {"•••"}


def test_import_under_another_name_stops_at_a_lost_deny(broker, tmp_path):
    broker.must_run("admin", "acl create User:intern read --topic salaries --deny")
    command = f"topic import --kafka-log-dir {kafka(tmp_path / 'salaries-0', s0=batch(0, 'a'))} --to copy --yes"
    assert broker.run("admin", command).exit_code == REFUSED
    accepted = broker.run("admin", f"{command} --drop-protection")
    assert (accepted.exit_code, "warning: the ACL" in accepted.stderr) == (0, True)


def test_redrive_into_another_topic_stops_at_a_lost_mask(broker):
    broker.must_run(
        "admin",
        "config alter broker '' --append sprawl.masked.fields=cards:value",
        "topic create cards.failed",
        "topic create retries",
        "topic produce cards.failed --value 4000 --header __connect.errors.topic=cards "
        "--header __connect.errors.partition=0 --header __connect.errors.offset=0",
    )
    stopped = broker.run("admin", "topic redrive cards.failed --into retries --yes")
    assert (stopped.exit_code, "the mask of value" in stopped.stderr) == (REFUSED, True)
    assert broker.run("admin", "topic consume retries").stdout == ""


def test_advice_of_two_errors_can_be_followed_in_any_order(broker, tmp_path):
    broker.must_run("admin", "config alter broker '' --append sprawl.masked.fields=patients:key")
    log_dir = kafka(tmp_path / "patients-0", s0=batch(0, "a"))
    imports = [f"topic import --kafka-log-dir {log_dir} --to {name}" for name in ("first", "second")]
    for error in [broker.run("admin", command) for command in imports]:
        broker.must_run("admin", *advice_in(error))
    broker.must_run("admin", *imports)


def test_redrive_needs_its_group_and_its_transactional_id(broker):
    origin = "--header __connect.errors.topic=bills --header __connect.errors.partition=0"
    broker.must_run(
        "admin",
        "topic create bills",
        "topic create bills.failed",
        f"topic produce bills.failed --value late {origin} --header __connect.errors.offset=0",
    )
    permissions = ["read --topic bills.failed --group sprawl-redrive-bills.failed", "write --topic bills"]
    broker.permit(*permissions)
    assert broker.run("tested", "topic redrive bills.failed --yes").exit_code == DENIED
    broker.permit(*permissions, "write --transactional-id sprawl-redrive-bills.failed")
    broker.must_run("tested", "topic redrive bills.failed", "topic redrive bills.failed --yes")
    assert_documented("share-groups.md", "`Read` on the group and `Write` on the transactional ID")


def test_celery_uses_an_existing_queue_without_permission_to_create_it(broker):
    broker.must_run("admin", "queue create tasks")
    broker.permit("write --topic tasks --topic tasks.later", "read --topic tasks --group tasks")
    app = Celery(broker=f"sprawl://tested:{PASSWORD}@127.0.0.1:{broker.http_port}", set_as_current=False)
    with app.connection(transport_options={"timeout": 120}) as connection:
        app.send_task("mail", queue="tasks", connection=connection, countdown=3600)
        app.send_task("mail", queue="tasks", connection=connection)
        until("a task", lambda: connection.default_channel.basic_get("tasks", no_ack=True))
    assert_documented("how-to/work-queue.md", "`Read` on the topic and the group")


def test_a_command_without_credentials_names_them(broker):
    result = CliRunner().invoke(cli.app, ["topic", "list", "-b", broker.bootstrap, "--timeout", "5"])
    assert result.exit_code != 0
    assert "If the listener requires SASL, add credentials" in " ".join(result.output.split())


def test_silences_are_listed_while_their_alert_does_not_fire(broker):
    broker.must_run("admin", "alert silence SprawlDiskFull --subject node")

    def listed():
        return [(row["name"], row["subject"]) for row in json.loads(broker.run("admin", "alert silences").stdout)]

    assert until("the silence is listed", listed) == [("SprawlDiskFull", "node")]
