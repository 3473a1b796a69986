"""The `sprawl` commands: start a broker, format its data directory, inspect settings, and check its status.

Exit codes are 0 for success, 1 for failure, and 2 for invalid usage or settings. `sprawl status` exits with 0 if ready,
5 if unreachable, and 7 if not ready. Commands import the broker lazily, because containers run `sprawl status` every
few seconds.
"""

from __future__ import annotations

import enum
import os  # noqa: TID251 - a temporary cluster takes the place of this process
import sys
from collections.abc import Iterator
from pathlib import Path
from shutil import which  # noqa: TID251 - only for the summary
from typing import TYPE_CHECKING, Annotated, Final, Literal, NoReturn

import click

from sprawl import __version__
from sprawl.admin.command_line import CommandGroup, TopLevelGroup
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import INTERRUPTED, CommandExit, fail, wrong_usage
from sprawl.admin.output import print_json, print_table
from sprawl.base.config.broker import BROKER_DEFINITIONS
from sprawl.base.config.definitions import ConfigError, text_of
from sprawl.base.config.ignored_settings import inert_definitions
from sprawl.base.config.loading import Loaded, check_file, load, parse_pair
from sprawl.base.config.members import members_of
from sprawl.base.config.pitfalls import pitfalls
from sprawl.base.runtime.build import IS_COMPILED
from sprawl.cluster.metadata.features import initial_levels
from sprawl.cluster.metadata.image import INTERNAL_TOPICS
from sprawl.server import health_check
from sprawl.server.data_directory import (
    accept_losses,
    has_single_node,
    node_directories,
    prepare,
    prepare_all,
    read_secret,
)
from sprawl.server.options import (
    HTTP_ADDRESS,
    HTTP_VARIABLE,
    STATUS_TIMEOUT,
    USAGE,
    load_start,
    placeholders,
    read,
)
from sprawl.server.start_summary import start_summary
from sprawl.tiers.objects.urls import typed_url

if TYPE_CHECKING:
    from sprawl.storage.salvage import LogLoss

FAILED: Final = 1
_BUILD: Final = "compiled" if IS_COMPILED else "not compiled"
_VERSION: Final = f"sprawl {__version__} (Python {sys.version.split()[0]}), {_BUILD}"

commands = CommandSet()
config_commands = CommandSet()

ConfigFile = Annotated[
    Path | None,
    Option("--config", "-c", help="`sprawl.toml`, or Kafka's `server.properties`.", metavar="FILE"),
]
SetOption = Annotated[
    list[str] | None, Option("--set", "-s", help="Override a setting; may be repeated.", metavar="KEY=VALUE")
]
NodeId = Annotated[int | None, Option(help="Node ID of the broker, or of the first broker with --nodes.", metavar="N")]
NodeHttp = Annotated[
    str, Option("--http", envvar=HTTP_VARIABLE, help="The broker's HTTP address.", metavar="HOST:PORT")
]
DataDir = Annotated[Path | None, Option("--data-dir", "-d", help="Directory for the broker's data.", metavar="DIR")]


class OutputFormat(enum.StrEnum):
    TABLE = "table"
    JSON = "json"


@commands.command("start")
def start(
    data_dir: DataDir = None,
    listeners: Annotated[
        list[str] | None,
        Option(help="Addresses for Kafka clients; may be repeated.", metavar="NAME://HOST:PORT[,...]"),
    ] = None,
    http: Annotated[
        str | None,
        Option(
            help=(
                "Address for the console, HTTP API, schema registry and metrics; an empty value disables them. "
                "Default: 127.0.0.1 with the first listener's port plus 552 (9644 for 9092), if that port is free."
            ),
            metavar="HOST:PORT",
        ),
    ] = None,
    config: ConfigFile = None,
    set_: SetOption = None,
    node_id: NodeId = None,
    seeds: Annotated[
        list[str] | None,
        Option(help="Addresses of other brokers of the cluster; may be repeated.", metavar="HOST:PORT[,...]"),
    ] = None,
    secret_file: Annotated[
        Path | None, Option(help="File with the cluster secret, which must be the same on all hosts.", metavar="FILE")
    ] = None,
    bucket: Annotated[
        str | None,
        Option(
            help="Enable tiered storage for new topics and back up the cluster to s3://, gs://, az:// or a directory.",
            metavar="URL|DIR",
        ),
    ] = None,
    follow: Annotated[
        str | None,
        Option(
            help="Bootstrap servers of a Kafka cluster whose topics are all mirrored. Applies only at the first start.",
            metavar="HOST:PORT[,...]",
        ),
    ] = None,
    follow_config: Annotated[
        Path | None,
        Option(help="Client properties file with the TLS and SASL settings for the --follow cluster.", metavar="FILE"),
    ] = None,
    nodes: Annotated[
        str | None,
        Option(
            help="Run N brokers as separate processes on consecutive ports; `auto` runs one per core.", metavar="N|auto"
        ),
    ] = None,
    restart: Annotated[bool, Option("--restart", help="With --nodes: restart brokers that crash.")] = False,
    temporary: Annotated[
        bool,
        Option(
            "--temporary",
            help=(
                "For tests: use free ports and a temporary directory, print the addresses as JSON, enable fault "
                "injection over HTTP, and exit with the parent process."
            ),
        ),
    ] = False,
    insecure: Annotated[
        bool, Option("--insecure", help="Allow listeners that other hosts can reach without TLS and authentication.")
    ] = False,
    summary: Annotated[
        bool,
        Option(
            "--summary", help="Print the addresses and the data directory at startup. Enabled by default on a terminal."
        ),
    ] = False,
) -> None:
    """Start one or more brokers, and serve until SIGTERM or Ctrl-C.

    Example: `sprawl start --data-dir /var/lib/sprawl --listeners PLAINTEXT://127.0.0.1:9092 --http 127.0.0.1:9644`

    Start a cluster on this host: `sprawl start --nodes 3 --data-dir /var/lib/sprawl` runs brokers on ports 9092, 9093
    and 9094, with their data in /var/lib/sprawl/node-1 and so on. `--nodes auto` runs one for each core, and restarts
    dead ones.

    Join a cluster, which assigns the IDs of the new brokers:
    `sprawl start --nodes auto --data-dir /var/lib/sprawl --seeds 192.0.2.7:9092 --secret-file cluster.secret`
    """
    if temporary:
        others = (data_dir, listeners, http, node_id, seeds, secret_file, bucket, follow, follow_config)
        if restart or insecure or any(option is not None for option in others):
            fail(
                "--temporary can only be combined with --nodes, --set and --config, because it chooses its own ports "
                "and directories.",
                USAGE,
            )
        _run_temporary(nodes or "1", config, set_ or [])
    if restart and nodes is None:
        fail("--restart requires --nodes. Use a service manager to restart a single broker.", USAGE)
    loaded = _load(
        config,
        set_,
        data_dir=_text(data_dir),
        listeners=",".join(listeners) if listeners else None,
        http=http,
        node_id=_text(node_id),
        seeds=",".join(seeds) if seeds else None,
        secret_file=_text(secret_file),
        bucket=typed_url(bucket) if bucket else None,
        follow=follow,
        follow_config=_text(follow_config),
        insecure="true" if insecure else None,
    )
    if summary or (sys.stdout and sys.stdout.isatty()):
        directory = str(Path(loaded.config.data_dir).absolute())
        click.echo(start_summary(loaded.config, data_directory=directory, admin_program=_admin_program()))
    if nodes == "auto" and has_single_node(loaded.config):
        click.echo(
            f"Warning: {loaded.config.data_dir} holds the data of a single broker, so only that broker starts. To "
            "use all cores, start it once with --nodes N, where N is the number of cores.",
            err=True,
        )
        nodes = None
    if nodes is None:
        from sprawl.server.process import run

        raise CommandExit(run(loaded))
    from sprawl.server import supervisor

    with wrong_usage(ConfigError):
        raise CommandExit(supervisor.run(loaded, _node_count(nodes), restart=restart))


def _node_count(nodes: str) -> int | Literal["auto"]:
    """Parses `--nodes`. Exits with a message if it is invalid."""
    if nodes == "auto":
        return "auto"
    if not (nodes.isdecimal() and int(nodes) > 0):
        fail(f"--nodes {nodes}: must be a positive integer or `auto`.", USAGE)
    return int(nodes)


def _admin_program() -> str:
    """Returns the shortest way to run the `sprawl-admin` of this installation."""
    program = Path(sys.argv[0]).absolute().with_name("sprawl-admin")
    if not program.exists() or which(program.name) == str(program):
        return program.name
    return min(str(program), f"./{os.path.relpath(program)}", key=len)


def _run_temporary(nodes: str, file: Path | None, pairs: list[str]) -> NoReturn:
    """Replaces this process with a test cluster, because `sprawl.testing` lies above this package."""
    if not (nodes.isdecimal() and int(nodes) > 0):
        fail(f"--nodes {nodes}: must be a positive integer with --temporary.", USAGE)
    program = [sys.executable, "-P", "-m", "sprawl.testing.temporary"]
    os.execv(sys.executable, [*program, str(os.getppid()), nodes, _text(file) or "", *pairs])  # noqa: S606


@commands.command("demo")
def demo(
    port: Annotated[
        int,
        Option(
            help="First of four consecutive ports for Kafka clients. The HTTP ports are 552 higher.", min=1, max=64_000
        ),
    ] = 9092,
    keep: Annotated[bool, Option("--keep", help="Keep the cluster running at the end, until Ctrl-C.")] = False,
) -> None:
    """Run a narrated three-broker demo with a shop's traffic. Takes up to ten minutes.

    Shows the storage tiers, a hot key, a predicted hotspot, a leader move, a broker that joins, and a failover. Press
    Enter to watch in the terminal UI. The data directory is temporary, and is removed at the end or after Ctrl-C.

    Example: `sprawl demo`
    """
    from sprawl.operations.errors import ClusterRefusedError
    from sprawl.server.demo.running import run_demo
    from sprawl.server.demo.story import DemoError

    try:
        is_complete = run_demo(port, click.echo, keep=keep)
    except (DemoError, ClusterRefusedError, ConfigError, OSError) as problem:
        fail(f"the demo has failed: {problem}", FAILED)
    click.echo("\nStopped the brokers and removed their data. Run `sprawl start` for a broker of your own.")
    raise CommandExit(0 if is_complete else INTERRUPTED)


@commands.command("format")
def format_(
    data_dir: DataDir = None,
    node_id: NodeId = None,
    cluster_id: Annotated[
        str, Option(help="ID of an existing cluster to join. Default: create a new cluster.", metavar="ID")
    ] = "",
    secret_file: Annotated[
        Path | None,
        Option(help="File with the cluster secret: a copy of another broker's `cluster.secret`.", metavar="FILE"),
    ] = None,
    nodes: Annotated[str | None, Option(help="Prepare for `sprawl start` with this --nodes.", metavar="N|auto")] = None,
    release_version: Annotated[
        str, Option(help="Use the feature levels of this Kafka release.", metavar="VERSION")
    ] = "",
    feature: Annotated[
        list[str] | None, Option(help="Initial level of a feature; may be repeated.", metavar="NAME=LEVEL")
    ] = None,
    config: ConfigFile = None,
    set_: SetOption = None,
) -> None:
    """Initialize a data directory with its IDs and the cluster secret.

    `sprawl start` does this automatically, except to create a cluster with --secret-file or with a secured listener
    for other hosts. Running it again changes nothing.

    Example: `sprawl format --data-dir /var/lib/sprawl --node-id 1`

    Prepare a broker that joins a cluster on other hosts:
    `sprawl format --data-dir /var/lib/sprawl --node-id 4 --cluster-id ID --secret-file cluster.secret`

    Create a cluster with the features of Kafka 3.9, until `sprawl-admin feature alter` raises their levels:
    `sprawl format --data-dir /var/lib/sprawl --release-version 3.9`
    """
    from sprawl.admin.options import levels_in

    loaded = _load(config, set_, data_dir=_text(data_dir), node_id=_text(node_id))

    base = loaded.config
    try:
        levels = initial_levels(release_version, levels_in(feature or ())) if release_version or feature else None
        secret = None if secret_file is None else read_secret(str(secret_file))
        if nodes is None:
            prepared = [(base, prepare(base, cluster_id, secret, levels))]
        else:
            count = _node_count(nodes)
            members = members_of(base, 1 if count == "auto" else count, "")  # the start adds the other cores' brokers
            prepared = list(zip(members, prepare_all(base, members, cluster_id, secret, levels), strict=True))
    except (ConfigError, OSError) as problem:
        fail(str(problem), FAILED)
    for one, identity in prepared:
        click.echo(
            f"{one.data_dir}: cluster {identity.cluster_id}, node {identity.node_id}, directory {identity.directory_id}"
        )


@commands.command("accept-loss")
def accept_loss(
    data_dir: DataDir = None,
    yes: Annotated[
        bool, Option("--yes", "-y", help="Apply the change. Without this flag, only show which records would be lost.")
    ] = False,
    config: ConfigFile = None,
    set_: SetOption = None,
) -> None:
    """Give up the records that no replica has any longer, so that their partitions accept writes again.

    Stop the broker first. Intact records keep their offsets. A transaction whose outcome was lost is aborted.

    Example: `sprawl accept-loss --data-dir /var/lib/sprawl --yes`
    """
    settings = _load(config, set_, data_dir=_text(data_dir)).config
    try:
        losses = accept_losses(settings, dry_run=not yes)
    except (ConfigError, OSError) as problem:
        fail(str(problem), FAILED)
    for loss in losses:
        click.echo("\n  ".join(_describe_loss(loss)))
    if not losses:
        click.echo(
            "The broker has reported no loss to accept. If a partition is damaged, start the broker, and wait until "
            "`sprawl-admin cluster doctor` shows this command: the broker first collects the surviving records."
        )
    elif yes:
        click.echo("The loss was accepted. You can now start the broker.")
    else:
        click.echo("Nothing was changed. Add --yes to discard these records.")


def _describe_loss(loss: LogLoss) -> Iterator[str]:
    parts = [f"offsets {offsets[0]} to {offsets[-1]} are lost" for offsets in loss.lost]
    if loss.new_start is not None:
        parts.append(f"the log start offset advances to {loss.new_start}")
    if loss.may_lack_end:
        parts.append(
            f"records from offset {loss.end_offset} onward may be lost, and new records will reuse their offsets"
        )
    yield f"{loss.directory.topic}-{loss.directory.partition}: {'; '.join(parts) or 'no record is lost'}"

    if loss.unasked is None:
        yield "other replicas, if there are any, were not asked for these records: start this broker once to ask them"
    for broker in loss.unasked or ():
        yield f"broker {broker} could not be asked, and may have these records: start it, and then this broker"
    if loss.is_bucket_unread:
        yield "the cloud tier could not be read, and may have these records: restore it, and then start this broker"
    if loss.is_skipped:
        yield "skipped for that reason. To accept this loss too, repeat the command after the other losses are accepted"
    if loss.directory.topic in INTERNAL_TOPICS:
        yield "this internal topic has state such as committed offsets: prefer to restore its files"
    for span in loss.in_doubt:
        yield (
            f"the records of producer {span.producer_id} at offsets {span.offsets[0]} to {span.offsets[-1]} are "
            "aborted, because the outcome of their transaction is unknown"
        )
    for path in loss.set_aside:
        yield f"the removed files are in {path}"


@commands.command("recover-quorum")
def recover_quorum(
    data_dir: DataDir = None,
    yes: Annotated[
        bool, Option("--yes", "-y", help="Apply the recovery. Without this flag, only show the plan.")
    ] = False,
    keep: Annotated[
        str, Option(help="IDs of surviving brokers on other hosts, which keep their records.", metavar="ID[,...]")
    ] = "",
    accept_loss: Annotated[
        bool, Option("--accept-loss", help="Proceed even if the bucket has newer data that the recovery cannot use.")
    ] = False,
    force: Annotated[
        bool, Option("--force", help="Take over the bucket without checking that the other brokers have stopped.")
    ] = False,
    secret_file: Annotated[
        Path | None,
        Option(
            help="File with the cluster secret, used to check that no lost broker is still running.", metavar="FILE"
        ),
    ] = None,
    config: ConfigFile = None,
    set_: SetOption = None,
) -> None:
    """Form a cluster from this host's brokers, after permanently losing a majority of the voters.

    Stop the brokers first. All other brokers are excluded, and can rejoin only with empty data directories.

    Example: `sprawl recover-quorum --data-dir /var/lib/sprawl --yes`
    """
    from sprawl.server.recover_quorum import recover_quorum as run
    from sprawl.server.recovery.stopped_nodes import RecoveryRefusedError
    from sprawl_protocol.errors import ApiError

    kept = [node.strip() for node in keep.split(",") if node.strip()]
    if not all(node.isdecimal() for node in kept):
        fail(f"--keep {keep}: must be a list of broker IDs, such as 101,102.", USAGE)
    settings = _load(config, set_, data_dir=_text(data_dir), secret_file=_text(secret_file)).config
    try:
        run(settings, set(map(int, kept)), click.echo, execute=yes, accept_loss=accept_loss, force=force)
    except (RecoveryRefusedError, ConfigError, OSError, ApiError) as problem:
        fail(str(problem), FAILED)


@commands.command("status")
def status(
    address: NodeHttp = HTTP_ADDRESS,
    timeout: Annotated[float, Option(help="Seconds to wait for a response.", metavar="SECONDS")] = STATUS_TIMEOUT,
) -> None:
    """Check whether a broker is ready. Exits with code 0 if it is, 7 if it is not, and 5 if it does not respond.

    Example: `sprawl status --http 127.0.0.1:9644`
    """

    raise CommandExit(health_check.status(address, timeout))


@commands.command("prepare-stop")
def prepare_stop(
    address: NodeHttp = HTTP_ADDRESS,
    wait: Annotated[float, Option(min=0, help="Maximum number of seconds to wait.", metavar="SECONDS")] = 900,
    leave: Annotated[
        bool, Option("--leave", help="Drain the host first. Its brokers are unregistered after they stop.")
    ] = False,
    data_dir: DataDir = None,
) -> None:
    """Wait until this host or pod can stop safely. Exits with code 0 if it can, 7 if not yet, and 5 without a response.

    The controller allows one host at a time to stop, so stop it within a minute. No authentication is needed. Problems
    that waiting cannot prevent, such as a topic with one replica going offline, are only reported.

    Example: `sprawl prepare-stop --wait 600`

    Leave the cluster permanently, unless the brokers restart: `sprawl prepare-stop --leave --data-dir /var/lib/sprawl`
    """
    if not leave:
        raise CommandExit(health_check.prepare_stop(address, wait))
    if data_dir is None:
        fail("--leave needs the --data-dir of `sprawl start`.", USAGE)
    try:
        directories = node_directories(str(data_dir))
        raise CommandExit(health_check.prepare_departure(address, wait, directories))
    except (ConfigError, OSError) as problem:
        fail(str(problem), FAILED)


@commands.command("version")
def version() -> None:
    """Print the version. Example: `sprawl version`"""
    click.echo(_VERSION)


@config_commands.command("list")
def config_list(
    pattern: Annotated[str, Argument(help="Show only keys that contain this text.")] = "",
    everything: Annotated[bool, Option("--all", help="Include Kafka settings that have no effect in Sprawl.")] = False,
    output: Annotated[OutputFormat, Option("--output", "-o")] = OutputFormat.TABLE,
) -> None:
    """List a broker's settings with their type, default and meaning.

    Example: `sprawl config list retention`
    """

    known = [*BROKER_DEFINITIONS.values(), *(inert_definitions().values() if everything else ())]
    rows = [
        {
            "key": one.name,
            "type": one.type.name.lower(),
            "default": text_of(one.default),
            "allowed": one.range,
            "meaning": f"No effect: {one.inert}." if one.inert else one.doc,
        }
        for one in known
        if pattern in one.name and (everything or one.acts)
    ]
    _print_rows(rows, output)


@config_commands.command("show")
def config_show(
    pattern: Annotated[str, Argument(help="Show only keys that contain this text.")] = "",
    config: ConfigFile = None,
    set_: SetOption = None,
    output: Annotated[OutputFormat, Option("--output", "-o")] = OutputFormat.TABLE,
) -> None:
    """Show the effective settings for the same file, variables and options, with the source of each.

    Example: `sprawl config show --config server.properties`
    """

    loaded = _load(config, set_)
    settings = loaded.config
    rows = [
        {
            "key": one.name,
            "value": "(hidden)" if one.sensitive else text_of(settings.value_of(one.name)),
            "from": settings.sources.get(one.name, "default"),
        }
        for one in BROKER_DEFINITIONS.values()
        if pattern in one.name and one.acts
    ]
    _print_rows(rows, output)
    if loaded.warning:
        click.echo(f"Warning: {loaded.warning}", err=True)


@config_commands.command("check")
def config_check(
    file: Annotated[Path, Argument(help="`sprawl.toml` or `server.properties`.")],
    insecure: Annotated[
        bool,
        Option("--insecure", help="Validate as for `start --insecure`, which allows unprotected listeners."),
    ] = False,
) -> None:
    """Check a settings file, and list all errors and ineffective keys. Exits with code 1 if it is unusable.

    Example: `sprawl config check /etc/kafka/server.properties`
    """
    from sprawl.server.start_problems import start_problems

    try:
        path, text = str(file), read(str(file))
        found = check_file(path, text, insecure=insecure, placeholders=placeholders())
        errors = list(found.errors)
        if not errors:
            arguments = [parse_pair("sprawl.insecure=true")] if insecure else []
            config = load(file=(path, text), arguments=arguments, placeholders=placeholders()).config
            errors = start_problems(config)
            for pitfall in pitfalls(config):
                click.echo(f"Warning: {pitfall}", err=True)
    except ConfigError as problem:
        fail(str(problem), FAILED)
    for notice in found.notices:
        click.echo(f"no effect: {notice}")
    for error in errors:
        click.echo(f"Error: {error}", err=True)
    counts = f"{found.acting} settings are effective, {len(found.notices)} have no effect"
    if errors:
        fail(f"{file} is not usable: {len(errors)} invalid, {counts}", FAILED)
    click.echo(f"{file}: usable; {counts}")


app = TopLevelGroup(
    "sprawl",
    commands,
    version=_VERSION,
    help="A Kafka-compatible broker. Run `sprawl start`, and point any Kafka client at 127.0.0.1:9092. "
    "`sprawl-admin` manages topics, groups and the running cluster.",
)
app.add_command(
    CommandGroup(
        "config", config_commands, help="Inspect settings: available keys, effective values, errors in a file."
    )
)


def _load(file: Path | None, pairs: list[str] | None, **options: str | None) -> Loaded:
    """Loads the settings from all sources. Exits with a message if one is invalid."""

    with wrong_usage(ConfigError):
        return load_start(None if file is None else str(file), pairs or (), options)


def _text(value: object) -> str | None:
    return None if value is None else str(value)


def _print_rows(rows: list[dict[str, str | None]], output: OutputFormat) -> None:

    if output is OutputFormat.JSON:
        print_json(rows)
    else:
        print_table(rows)
