"""A real Apache Kafka on this machine, to compare with: found by Maven, kept in `.cache/kafka/<version>/`, run as a
child process.

In: a port (or none: a free one is taken) and settings in Kafka's own names. Out: a running combined-mode broker (KRaft,
one node) and its process id. It knows nothing of Sprawl, and names no host to download from: Maven's own configuration
decides.

"Newest complete set" means the newest version of `kafka-tools`, which Kafka publishes last; the broker of the same
version is taken with it. Run as a program, it starts a broker and waits:

    python -m tools.bench.kafka_dist --port 9092
"""

from __future__ import annotations

import argparse
import contextlib
import re
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tools.harness.built_once import built_once
from tools.harness.ports import leased_port
from tools.harness.server import Server, UnavailableError

CACHE = Path(__file__).resolve().parents[2] / ".cache" / "kafka"
NEWEST = "[4.0.0,4.9999]"
LOG4J = "[2.24.0,2.9999]"
#: Defaults of Kafka's own start script.
JVM_OPTIONS = (
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
)
_QUICK = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
#: A tool that makes a producer, a consumer and an admin client, and gives up soon, as nobody answers on port 1.
_ALL_CLIENTS = (
    "org.apache.kafka.tools.EndToEndLatency",
    *("--bootstrap-server", "127.0.0.1:1", "--topic", "none", "--num-records", "1", "--producer-acks", "1"),
    *("--record-size", "1", "--command-config"),
)
_API_VERSIONS_V0 = struct.pack(">ihhih", 10, 18, 0, 1, -1)

_POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>local</groupId><artifactId>kafka-dist</artifactId><version>1</version><packaging>pom</packaging>
  <dependencies>{dependencies}</dependencies>
</project>
"""
_LOG4J2 = """Configuration:
  Appenders:
    Console: {name: STDOUT, PatternLayout: {pattern: "[%d] %p %m (%c)%n"}}
  Loggers:
    Root: {level: WARN, AppenderRef: {ref: STDOUT}}
"""


class CompilationError(Exception):
    """A Java program of this project does not compile; the message has the compiler's output."""


class KafkaUnavailableError(UnavailableError):
    """Apache Kafka can't be had here; the message says why (no Java, no Maven, nothing resolved, it does not start)."""


@dataclass(frozen=True, slots=True)
class KafkaDist:
    """The jars of one Kafka version and how to call a class in them."""

    version: str
    home: Path
    java: str

    @property
    def classpath(self) -> str:
        return f"{self.home / 'libs'}/*"

    @property
    def short_lived(self) -> tuple[str, ...]:
        """Options for tools and clients that end after some seconds, most of which would go into the reading of classes
        and the making of faster code. The JVM does without the archive where it is missing or does not fit."""
        return (*_QUICK, f"-XX:SharedArchiveFile={self._classes}", "-Xlog:disable")

    @property
    def _classes(self) -> Path:
        return self.home / "classes.jsa"

    def command(self, main_class: str, *arguments: str, heap: str = "256M", options: tuple[str, ...] = ()) -> list[str]:
        log4j = f"-Dlog4j2.configurationFile={self.home / 'log4j2.yaml'}"
        memory = (f"-Xmx{heap}", f"-Xms{heap}")
        return [self.java, *memory, *options, log4j, "-cp", self.classpath, main_class, *arguments]

    def compiled(self, *sources: Path, classpath: str = "") -> Path:
        """Compiles Java programs against Kafka's jars, or `classpath`. Returns the directory with their classes."""
        classpath = classpath or self.classpath
        return built_once(
            self.home / "compiled", sources, lambda classes: _compile(sources, classpath, classes), about=classpath
        )

    def archive_classes(self) -> None:
        """Keep the classes of Kafka's clients as a JVM has them in memory: to read them is half of what a tool does."""
        impatient = self.home / "impatient.properties"
        impatient.write_text("default.api.timeout.ms=1000\nrequest.timeout.ms=900\n")
        options = (*_QUICK, f"-XX:ArchiveClassesAtExit={self._classes}", "-Xlog:disable")
        subprocess.run(
            self.command(*_ALL_CLIENTS, str(impatient), options=options), capture_output=True, timeout=300, check=False
        )


def obtain(version: str | None = None) -> KafkaDist:
    """The newest complete Kafka 4.x (or `version`); from the cache if it is there, through Maven otherwise."""
    java = shutil.which("java")
    if java is None:
        raise KafkaUnavailableError("java is not installed")
    if version is None:
        version = _newest_cached() or _newest_published()
    dist = KafkaDist(version, CACHE / version, java)
    if not (dist.home / "complete").exists():
        _download(dist.home, version)
        dist.archive_classes()
        (dist.home / "complete").touch()
    return dist


def obtain_streams(dist: KafkaDist) -> str:
    """The classpath of Kafka Streams and its smoke test; from the cache if they are there, through Maven otherwise."""
    home = dist.home / "streams"
    if not (home / "complete").exists():
        home.mkdir(parents=True, exist_ok=True)
        wanted = {
            "org.apache.kafka:kafka-streams": dist.version,
            "org.apache.kafka:kafka-streams:test-fixtures": dist.version,
            "org.apache.kafka:kafka-clients:test-fixtures": dist.version,
        }
        with tempfile.TemporaryDirectory(dir=home) as scratch:
            for jar in copy_dependencies(Path(scratch), wanted, transitive=True):
                if not (dist.home / "libs" / jar.name).exists():
                    jar.replace(home / jar.name)
        (home / "complete").touch()
    return f"{dist.classpath}:{home}/*"


def answers_kafka(port: int) -> bool:
    """True once a broker on this port of the loopback answers an ApiVersions request."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1.0) as connection:
        connection.settimeout(2.0)
        connection.sendall(_API_VERSIONS_V0)
        return len(connection.recv(4)) > 0
    return False


class KafkaServer(Server):
    """One Kafka broker; `short_lived` is one for a test, which is to start soon, and never gets fast."""

    start_seconds = 300.0
    unavailable = KafkaUnavailableError

    def __init__(
        self,
        dist: KafkaDist,
        directory: Path,
        *,
        port: int | None = None,
        settings: dict[str, str] | None = None,
        heap: str = "1G",
        short_lived: bool = False,
    ) -> None:
        super().__init__(directory, port)
        self.dist = dist
        self.controller_port = leased_port()
        self.heap = heap
        self.options = dist.short_lived if short_lived else JVM_OPTIONS
        self.settings = {**self._defaults(), **(settings or {})}

    def format(self) -> None:
        """Prepare the data directory, once."""
        if (self.data_directory / "meta.properties").exists():
            return
        self.directory.mkdir(parents=True, exist_ok=True)
        self._write_properties()
        arguments = ("format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(self._properties_path))
        command = self.dist.command("kafka.tools.StorageTool", *arguments, options=self.dist.short_lived)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise KafkaUnavailableError(f"formatting the data directory failed: {done.stdout}{done.stderr}")

    def start(self, *, wait: bool = True) -> None:
        self.format()
        self._write_properties()
        super().start(wait=wait)

    def command(self) -> list[str]:
        return self.dist.command("kafka.Kafka", str(self._properties_path), heap=self.heap, options=self.options)

    def ready(self) -> bool:
        return answers_kafka(self.port)

    @property
    def _properties_path(self) -> Path:
        return self.directory / "server.properties"

    def _defaults(self) -> dict[str, str]:
        return {
            "process.roles": "broker,controller",
            "node.id": "1",
            "controller.quorum.voters": f"1@127.0.0.1:{self.controller_port}",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.controller_port}",
            "controller.listener.names": "CONTROLLER",
            "log.dirs": str(self.data_directory),
            "offsets.topic.replication.factor": "1",
            "offsets.topic.num.partitions": "8",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "transaction.state.log.num.partitions": "4",
            "share.coordinator.state.topic.replication.factor": "1",
            "share.coordinator.state.topic.min.isr": "1",
            "group.initial.rebalance.delay.ms": "0",
            "auto.create.topics.enable": "false",
        }

    def _write_properties(self) -> None:
        self._properties_path.write_text("".join(f"{name}={value}\n" for name, value in self.settings.items()))


def _compile(sources: Sequence[Path], classpath: str, classes: Path) -> None:
    options = [*(f"-J{each}" for each in _QUICK), "-nowarn", "-proc:none", "-cp", classpath, "-d", str(classes)]
    done = subprocess.run(["javac", *options, *map(str, sources)], capture_output=True, text=True, check=False)
    if done.returncode:
        raise CompilationError(f"{sources[0].name}: {done.stderr}")


def _newest_cached() -> str | None:
    complete = [mark.parent.name for mark in CACHE.glob("*/complete")]
    return max(complete, key=_version_key, default=None)


def _version_key(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in re.findall(r"\d+", version))


def _newest_published() -> str:
    with tempfile.TemporaryDirectory() as scratch:
        jars = copy_dependencies(Path(scratch), {"org.apache.kafka:kafka-tools": NEWEST}, transitive=False)
        for jar in jars:
            if found := re.fullmatch(r"kafka-tools-(.+)\.jar", jar.name):
                return found.group(1)
    raise KafkaUnavailableError("Maven found no Kafka 4.x")


def _download(home: Path, version: str) -> None:
    wanted = {
        "org.apache.kafka:kafka_2.13": version,
        "org.apache.kafka:kafka-tools": version,
        "org.apache.kafka:kafka-clients": version,
        "org.apache.logging.log4j:log4j-slf4j-impl": LOG4J,
    }
    home.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=home) as scratch:
        copy_dependencies(Path(scratch), wanted, transitive=True)
        shutil.rmtree(home / "libs", ignore_errors=True)
        (Path(scratch) / "libs").rename(home / "libs")
    (home / "log4j2.yaml").write_text(_LOG4J2)


def project_file(wanted: dict[str, str]) -> str:
    """Returns a Maven project that depends on `wanted`: versions by `group:artifact` or `group:artifact:classifier`."""
    dependencies = []
    for name, version in wanted.items():
        # Maven copies nothing for a dependency with an empty classifier, and reports success.
        parts = zip(("groupId", "artifactId", "classifier"), name.split(":"), strict=False)
        fields = "".join(f"<{tag}>{text}</{tag}>" for tag, text in (*parts, ("version", version)))
        dependencies.append(f"<dependency>{fields}</dependency>")
    return _POM.format(dependencies="".join(dependencies))


def copy_dependencies(scratch: Path, wanted: dict[str, str], *, transitive: bool) -> list[Path]:
    """Returns the jars that Maven finds for `wanted` (see `project_file`)."""
    maven = shutil.which("mvn")
    if maven is None:
        raise KafkaUnavailableError("mvn (Maven) is not installed, and no Kafka is in the cache")
    (scratch / "pom.xml").write_text(project_file(wanted))
    command = [
        maven,
        "-q",
        "-B",
        "dependency:copy-dependencies",
        f"-DoutputDirectory={scratch / 'libs'}",
        "-DincludeScope=runtime",
    ]
    if not transitive:
        command.append("-DexcludeTransitive=true")
    done = subprocess.run(command, cwd=scratch, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise KafkaUnavailableError(f"Maven could not resolve Apache Kafka: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    return sorted((scratch / "libs").glob("*.jar"))


def main() -> None:
    parser = argparse.ArgumentParser(description="Start a real Apache Kafka until interrupted.")
    parser.add_argument("--port", type=int, default=9092)
    parser.add_argument("--version", help="a 4.x version (default: the newest complete one)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a broker setting")
    parser.add_argument("--fetch", action="store_true", help="only fetch it into .cache/kafka, if Maven is here")
    arguments = parser.parse_args()
    if arguments.fetch:
        try:
            dist = obtain(arguments.version)
            obtain_streams(dist)
            print(f"Apache Kafka {dist.version} is in .cache/kafka")
        except KafkaUnavailableError as problem:
            print(f"No Apache Kafka here, so what needs it is skipped: {problem}")
        return
    settings = dict(item.split("=", 1) for item in arguments.set)
    with tempfile.TemporaryDirectory(prefix="kafka-") as directory:
        server = KafkaServer(obtain(arguments.version), Path(directory), port=arguments.port, settings=settings)
        with server:
            print(
                f"Apache Kafka {server.dist.version} answers on {server.bootstrap} (pid {server.pid}); Ctrl-C ends it"
            )
            signal.signal(signal.SIGTERM, signal.default_int_handler)
            with contextlib.suppress(KeyboardInterrupt):
                signal.pause()


if __name__ == "__main__":
    main()
