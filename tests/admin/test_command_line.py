"""Commands import only what they need, and take the flags of Kafka's tools."""

from __future__ import annotations

import os
import subprocess
import sys
from importlib.util import find_spec

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.command_line import TopLevelGroup
from sprawl.admin.declarations import CommandSet
from sprawl.admin.errors import fail, fail_by
from sprawl.admin.kafka_flags import CommandShape, KafkaFlagError, other_command, translated, verb_first
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError

_NEVER = {"aiobotocore", "lightgbm", "numpy", "pydantic", "rocksdict", "textual"}
_LIST_MODULES = """
import atexit, sys
atexit.register(lambda: print("modules", *sys.modules))
{prepared}
from {module} import main
sys.argv = {words!r}
main()
"""


def imported(module: str, *words: str, prepared: str = "", **variables: str) -> set[str]:
    """Runs a command, after the statement `prepared`, and returns the modules that it has imported."""
    script = _LIST_MODULES.format(module=module, words=list(words), prepared=prepared)
    env = {name: value for name, value in os.environ.items() if not name.startswith("SPRAWL_")} | variables
    done = subprocess.run([sys.executable, "-c", script], env=env, capture_output=True, text=True, timeout=300)
    return set(done.stdout.rpartition("modules")[2].split())


def test_status_imports_no_heavy_library() -> None:
    found = imported("sprawl.server.cli", "sprawl", "status", "--http", "127.0.0.1:1")
    assert "sprawl.server.health_check" in found
    assert not found & _NEVER


@pytest.mark.long
def test_help_and_completion_import_no_commands() -> None:
    asked = {"_SPRAWL_ADMIN_COMPLETE": "bash_complete", "COMP_WORDS": "sprawl-admin topic ", "COMP_CWORD": "2"}
    for found in (
        imported("sprawl.admin.cli", "sprawl-admin", "--help"),
        imported("sprawl.admin.cli", "sprawl-admin", **asked),
    ):
        assert "sprawl.admin.cli" in found
        assert not found & {*_NEVER, "sprawl.admin.commands.cluster"}


def test_a_command_imports_its_own_module_only() -> None:
    found = imported("sprawl.admin.cli", "sprawl-admin", "topic", "list", "-b", "127.0.0.1:1")
    assert "sprawl.admin.session" in found
    assert not found & _NEVER
    commands = {name for name in found if name.startswith("sprawl.admin.commands.")}
    assert commands == {"sprawl.admin.commands.topic"}


@pytest.mark.long
def test_declaring_the_commands_imports_neither_raft_nor_the_storage_engine() -> None:
    """They would double the time in which a command starts."""
    found = imported("sprawl.admin.cli", "sprawl-admin", "--version", prepared="import tests.admin.command_tree")
    assert "sprawl.admin.commands.record" in found
    for package in ("sprawl.cluster.raft", "sprawl.storage"):
        assert find_spec(package) is not None
        assert package not in found


def test_a_noun_alone_prints_its_help() -> None:
    done = CliRunner().invoke(cli.app, ["topic"])
    assert (done.exit_code, done.stderr) == (2, "")
    assert "Show a topic's settings and partitions." in done.stdout


CREATE = CommandShape({"--partitions": True, "-p": True, "--replicas": True, "--set": True, "--yes": False}, ["name"])
DELETE = CommandShape({"--yes": False}, ["names"])
DESCRIBE = CommandShape({"--output": True}, ["topic", "partition"])
ALTER = CommandShape({"--set": True, "--unset": True}, ["kind", "name"])
LIST = CommandShape({"--internal": False}, [])
CONSUME = CommandShape({"--from": True, "--count": True, "-c": True, "--follow": False, "-F": False}, ["topic"])


@pytest.mark.parametrize(
    ("shape", "given", "means"),
    [
        (CREATE, "--topic a --partitions 3 --replication-factor 2", "a --partitions 3 --replicas 2"),
        (CREATE, "--topic=a --config=x=1 --config y=2", "a --set x=1 --set y=2"),
        (CREATE, "a -p 3 --yes", "a -p 3 --yes"),
        (CREATE, "--set --topic a", "a --set --topic"),
        (DELETE, "--topic a --yes --topic b", "a b --yes"),
        (DESCRIBE, "--partition 0 --topic a", "a 0"),
        (DESCRIBE, "a --partition 0", "a 0"),
        (DESCRIBE, "--topic a 0 --output json", "a 0 --output json"),
        (
            ALTER,
            "--entity-type topics --entity-name a --add-config p=[x,y],q=1 --delete-config r,s",
            "topic a --set p=x,y --set q=1 --unset r --unset s",
        ),
        (CONSUME, "--topic a --from-beginning --max-messages 5", "a --count 5"),
        (CONSUME, "a -- --topic", "a -- --topic"),
        (CONSUME, "-Fc 5 a", "a -Fc 5"),
        (LIST, "--exclude-internal", ""),
        (CONSUME, "-c5 a", "a -c5"),
        (CONSUME, "a --from-beginner", "a --from-beginner"),
        (CONSUME, "--topic", ""),
    ],
)
def test_kafka_tool_flags_are_translated_to_sprawl_admin_flags(shape: CommandShape, given: str, means: str) -> None:
    assert translated(given.split(), shape, "") == means.split()


@pytest.mark.parametrize(
    ("path", "shape", "given", "means"),
    [
        ("topic consume", CONSUME, "a -n 5", "a --count 5"),
        ("topic consume", CONSUME, "-t a -e -n5 --offset -3", "a --count=5 --from -3"),
        ("topic consume", CONSUME, "a --from -n", "a --from -n"),
        ("topic create", CREATE, "a -c x=1,2 --topic-config y=2", "a --set x=1,2 --set y=2"),
        ("topic delete", DELETE, "a -c", "a -c"),
    ],
)
def test_flags_of_rpk_and_kcat_are_translated(path: str, shape: CommandShape, given: str, means: str) -> None:
    assert translated(given.split(), shape, path) == means.split()


@pytest.mark.parametrize(
    "words", ["cluster doctor", "topic describe", "group describe", "broker drain", "debug bundle"]
)
def test_commands_that_ask_over_http_take_its_address(words: str) -> None:
    assert "--http HOST:PORT" in CliRunner().invoke(cli.app, [*words.split(), "--help"]).stdout


def test_settings_may_have_blanks_behind_their_commas() -> None:
    given = ["topic", "a", "--add-config", "p=[x,y], q = 1", "--delete-config", "r, s"]
    changes = ["--set", "p=x,y", "--set", "q=1", "--unset", "r", "--unset", "s"]
    assert translated(given, ALTER, "") == ["topic", "a", *changes]


def test_kafkas_actions_become_verbs() -> None:
    verbs = ("create", "list", "seek")
    assert verb_first(["--topic", "a", "--create"], lambda: verbs) == ["create", "--topic", "a"]
    assert verb_first(["--reset-offsets", "--group", "a"], lambda: verbs) == ["seek", "--group", "a"]
    assert verb_first(["list", "--create"], lambda: verbs) == ["list", "--create"]
    assert verb_first(["--help"], lambda: verbs) == ["--help"]


def test_a_flag_of_another_command_is_answered_with_that_command() -> None:
    with pytest.raises(KafkaFlagError, match="config alter topic a --set retention.ms=1"):
        translated(["--topic", "a", "--config", "retention.ms=1"], CREATE, "topic alter")
    done = CliRunner().invoke(cli.app, ["topic", "--alter", "--topic", "a", "--config", "b=1"])
    assert done.exit_code == 2
    assert "sprawl-admin config alter topic a --set b=1" in " ".join(done.stderr.split())


def test_a_property_of_kafkas_lines_is_answered_with_the_format() -> None:
    done = CliRunner().invoke(cli.app, ["topic", "consume", "a", "-b", "a:1", "--property", "print.key=true"])
    assert done.exit_code == 2
    assert "print.key: use --format keyed" in done.stderr


@pytest.mark.parametrize("words", ["topic describe -weird", "topic produce -weird --value a"])
def test_usage_error_explains_names_with_leading_dash(words: str) -> None:
    done = CliRunner().invoke(cli.app, words.split())
    assert done.exit_code == 2
    assert "put the name last, after two dashes: -- -weird" in " ".join(done.stderr.split())


@pytest.mark.parametrize(
    "words",
    [
        "topics list -h",
        "consumer-groups --list -h",
        "acls list --help",
        "kafka-topics.sh --list -h",
        "console-consumer --topic a --from-beginning -h",
        "kafka-leader-election -h",
    ],
)
def test_names_of_kafka_tools_lead_to_sprawl_admin_command(words: str) -> None:
    done = CliRunner().invoke(cli.app, words.split())
    assert done.exit_code == 0
    assert "--bootstrap-server" in done.stdout


def test_command_line_argument_must_be_utf_8() -> None:
    """Python has the byte 0xFF of a command line as a lone surrogate."""
    done = CliRunner().invoke(cli.app, ["topic", "create", "caf\udcff"])
    assert done.exit_code == 2
    assert r"b'caf\xff' is not UTF-8" in done.stderr


@pytest.fixture
def app() -> TopLevelGroup:
    """Commands that fail as those of `topic` do."""
    made = CommandSet()

    @made.command("create")
    def create(name: str, count: int = 1) -> None:
        fail(f"{name}: there is one", CONFLICT)

    @made.command("delete")
    def delete(names: list[str]) -> None:
        refused = [ClusterRefusedError(name, NOT_FOUND) for name in names if name != "there"]
        fail_by(ClusterRefusedError.of_several(refused, len(names)))

    return TopLevelGroup("program", made, version="1")


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("create a", CONFLICT),
        ("create a --if-not-exists", 0),
        ("create a --if-exists", 2),
        ("create a --count many", 2),
        ("create", 2),
        ("delete a", NOT_FOUND),
        ("delete a --if-exists", 0),
        ("delete there a --if-exists", 0),
        ("delete there a", 8),
    ],
)
def test_if_exists_flags_change_exit_code(app: TopLevelGroup, words: str, code: int) -> None:
    assert CliRunner().invoke(app, words.split()).exit_code == code


@pytest.mark.parametrize(
    ("noun", "words", "means"),
    [
        (
            "acl",
            "--add --allow-principal User:ann --operation Read --operation Describe --topic orders --group billing",
            "acl create User:ann read,describe --topic orders --group billing",
        ),
        (
            "acl",
            "--add --deny-principal User:ann --producer --topic a --resource-pattern-type prefixed",
            "acl create User:ann write,describe,create --topic a --prefixed --deny",
        ),
        (
            "acl",
            "--remove --allow-principal User:a --topic=b",
            "acl delete --principal User:a --operation all --topic b",
        ),
        (
            "acl",
            "--add --allow-principal User:a --allow-principal User:b --deny-principal User:c --topic d",
            "acl create User:a all --topic d && sprawl-admin acl create User:b all --topic d && "
            "sprawl-admin acl create User:c all --topic d --deny",
        ),
        ("acl", "--list --topic orders", ""),
        (
            "config",
            "--alter --entity-type users --entity-name ann --add-config producer_byte_rate=1,consumer_byte_rate=2",
            "quota alter --user ann --set=producer_byte_rate=1 --set=consumer_byte_rate=2",
        ),
        (
            "config",
            "--alter --entity-type users --entity-name ann --add-config SCRAM-SHA-256=[password=x]",
            "user create ann",
        ),
        ("config", "--describe --entity-type users --entity-default", "quota list --user '*'"),
        ("config", "--describe --entity-type users", "quota list"),
        ("config", "--describe --entity-type client-metrics", "client-metrics"),
        ("config", "--alter --user ann --client c --delete-config a", "quota alter --user ann --client c --unset=a"),
        ("config", "--describe --entity-type topics --entity-name a", ""),
    ],
)
def test_flags_of_other_commands_name_the_command_to_type(noun: str, words: str, means: str) -> None:
    assert other_command(noun, words.split()) == means


def test_kafkas_way_to_add_an_acl_is_refused_with_the_right_command() -> None:
    done = CliRunner().invoke(cli.app, "acls --add --allow-principal User:ann --operation Read --topic orders".split())
    assert done.exit_code == 2
    assert "sprawl-admin acl create User:ann read --topic orders" in " ".join(done.stderr.split())


def test_commands_of_groups_import_neither_storage_nor_rich() -> None:
    """Each of them would add a tenth to the time of a start."""
    program = "import sys, sprawl.admin.commands.group; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert {"sprawl.storage", "rich"}.isdisjoint(modules)
