#!/opt/sprawl/bin/python
# ruff: noqa: PTH119, TID251, T201, S108, PTH110, PTH113, PTH123, PTH207, S603, S606, S607
"""Starts a broker in a container, configured by the variables of Apache Kafka's image or Bitnami's (`KAFKA_CFG_*`).

It reads the environment and any mounted `server.properties`, adds the defaults of those images, formats the data
directory, and then replaces itself with `sprawl start`.

As in other images, a command after the image name runs instead of the broker. `/etc/kafka/docker/run`,
`/etc/confluent/docker/launch`, `kafka-server-start.sh`, `kafka-storage.sh` and `zookeeper-server-start.sh` are links to
this program.

Sprawl has no dedicated controllers. A container with `KAFKA_PROCESS_ROLES=controller` runs a broker without partitions
on the controller's address, where the other containers expect it.
"""

from __future__ import annotations

import argparse
import base64
import glob
import hashlib
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import uuid
from collections.abc import Mapping, Sequence
from typing import NoReturn
from urllib.parse import unquote, urlsplit

from sprawl.base.config.jaas import JaasEntry, JaasError, format_jaas, parse_jaas_file

DATA = "/var/lib/sprawl"
CLUSTER_ID = "5L6g3nShT-eMCtK--X86sw"
"""The default of Kafka's image, so that the cluster ID is stable across restarts."""
MOUNTED = ("/mnt/shared/config/server.properties", "/bitnami/kafka/config/server.properties")
"""Where Kafka's image and Bitnami's look for settings."""
SECRETS = "/etc/kafka/secrets"
"""Directory of key stores and of the files with their passwords, as in Kafka's image."""
OWN_NAMES = ("run", "launch", "kafka-server-start.sh", "kafka-server-start", "kafka-storage.sh", "kafka-storage")
NO_ZONE = (
    "This pod has no zone, so broker.rack is not set, and all replicas of a partition may be in one zone. If the "
    "Kubernetes nodes have zones, set the chart's zones.readNodes=true"
)
RUNNING = "Transitioning from RECOVERY to RUNNING"
"""Kafka's broker writes these words when it serves clients, and Testcontainers waits for them."""
STARTED = "[KafkaServer id={}] started\nKafka Server started"
"""Testcontainers waits for one of these lines where it expects Confluent's image."""
CONFLUENT_SETTINGS = "/etc/kafka/kafka.properties"
"""Confluent's image writes its variables to this file. This image does not have it."""
TEMPORARY = os.environ.get("TMPDIR", "/tmp")
FIRST_USERS = f"{TEMPORARY}/first.users"
"""Names and passwords for SCRAM, which the node reads when it creates the cluster."""
OPEN_TO_STRANGERS = (
    "cannot start: several brokers with authentication need a cluster secret, or anyone could join as a broker. Set "
    "the same SPRAWL_CLUSTER_SECRET on all containers; generate it with `openssl rand -base64 32`"
)
DERIVED_FROM_ID = (
    "cannot start: the secret in {path} is derived from the cluster ID, so anyone could join as a broker and bypass "
    "authentication. Generate a NEW secret with `openssl rand -base64 32`, and restart each container with "
    'SPRAWL_CLUSTER_SECRET="{secret} next: NEW", and then again with NEW alone. If this is the only broker, you can '
    "delete the file instead, and set the passwords of any links again"
)
NEEDS_SEEDS = (
    "cannot start: {directory} is empty, and with SPRAWL_CLUSTER_SECRET but no seeds, this broker could create a "
    "second cluster. Mount its volume, or list all brokers in SPRAWL_SEEDS on every container. If this is the only "
    "broker, remove SPRAWL_CLUSTER_SECRET"
)
_SCRAM_USER = re.compile(r"(?=.*\bname=([^,\]]+))(?=.*\bpassword=([^,\]]+))")
_JAAS_PROPERTY = "java.security.auth.login.config"
_SPELLED = {".": "_", "_": "__", "-": "___"}


def settings(given: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment for `sprawl start`."""
    env = with_kafkas_names(given)
    for name in ("KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"):
        if env.get(name):
            env.setdefault("CLUSTER_ID", env[name])
    env.setdefault("KAFKA_LOG_DIRS", DATA)
    env.setdefault("KAFKA_NODE_ID", env.get("KAFKA_BROKER_ID", "1"))
    env.setdefault("KAFKA_AUTO_CREATE_TOPICS_ENABLE", "true")
    env.setdefault("SPRAWL_HTTP_LISTENER", "0.0.0.0:9644")
    env.setdefault("SPRAWL_INSECURE", "true")
    for name in ("KAFKA_LISTENERS", "KAFKA_ADVERTISED_LISTENERS"):
        if listeners := listed(env.pop(name, "")):  # Testcontainers for .NET ends its list with a comma
            env[name] = ",".join(listeners)
    if "KAFKA_LISTENERS" not in env:
        advertised = env.setdefault("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:9092")
        env["KAFKA_LISTENERS"] = ",".join(map(anywhere, listed(advertised)))
    env = with_key_stores(with_users(env))
    seeds = other_nodes(env)
    if roles(env) == {"controller"}:
        env |= node_without_partitions(env)
    env["KAFKA_LISTENERS"] = ",".join(ordered(env))
    if seeds:
        env.setdefault("SPRAWL_SEEDS", ",".join(seeds))
    return env


def with_kafkas_names(given: Mapping[str, str]) -> dict[str, str]:
    """`KAFKA_CFG_X` is `KAFKA_X`, unless that is set as well."""
    own = {name.replace("_CFG", "", 1): value for name, value in given.items() if name.startswith("KAFKA_CFG_")}
    return {**own, **{name: value for name, value in given.items() if not name.startswith("KAFKA_CFG_")}}


def with_key_stores(given: Mapping[str, str]) -> dict[str, str]:
    """Kafka's image names key stores and files with passwords below `SECRETS`. The node itself reads the passwords."""
    env = dict(given)
    for store in ("KEYSTORE", "TRUSTSTORE"):
        if name := env.pop(f"KAFKA_SSL_{store}_FILENAME", ""):
            env.setdefault(f"KAFKA_SSL_{store}_LOCATION", f"{SECRETS}/{name}")
    for what in ("KEYSTORE", "TRUSTSTORE", "KEY"):
        if name := env.pop(f"KAFKA_SSL_{what}_CREDENTIALS", ""):
            env.setdefault(f"KAFKA_SSL_{what}_PASSWORD", f"${{directory:{SECRETS}:{name}}}")
    return env


def with_users(given: Mapping[str, str]) -> dict[str, str]:
    """Takes PLAIN passwords from the JAAS file that KAFKA_OPTS names, or else from Bitnami's variables, which hold the
    passwords for SCRAM, too."""
    env = dict(given)
    properties = system_properties(env.get("KAFKA_OPTS", ""))
    users = bitnami_users(env)
    for name in list(env):
        if re.fullmatch(r"KAFKA_(CLIENT|INTER_BROKER|CONTROLLER)_(USERS?|PASSWORDS?)", name):
            del env[name]
    if _JAAS_PROPERTY in properties:
        env = jaas_variables(properties) | env
    elif users:
        enabled = env.setdefault("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")  # as there
        if "PLAIN" in enabled:
            options = {f"user_{name}": password for name, password in users.items()}
            module = "org.apache.kafka.common.security.plain.PlainLoginModule"
            env.setdefault("KAFKA_SASL_JAAS_CONFIG", escaped(format_jaas([JaasEntry(module, options)])))
        if "SCRAM" in enabled and "SPRAWL_INITIAL_USERS_FILE" not in env:
            write_first_users(users)
    if os.path.exists(FIRST_USERS):
        env.setdefault("SPRAWL_INITIAL_USERS_FILE", FIRST_USERS)
    return env


def system_properties(java_options: str) -> dict[str, str]:
    """Returns the properties that `-DNAME=VALUE` sets. As in Java, the last value of a name counts."""
    definitions = [word[2:].partition("=") for word in shlex.split(java_options) if word.startswith("-D")]
    return {name: value for name, _, value in definitions}


def jaas_variables(properties: Mapping[str, str]) -> dict[str, str]:
    """Converts the JAAS file's sections `KafkaServer` and `LISTENER.KafkaServer` to settings, or exits."""
    path = properties[_JAAS_PROPERTY].removeprefix("=")  # with `==`, Java ignores its default files
    if path.startswith("file:"):
        path = unquote(urlsplit(path).path)

    try:
        with open(path, encoding="utf-8", errors="replace", newline="") as file:
            sections = parse_jaas_file(file.read(), properties)
    except OSError as error:
        sys.exit(f"{path} (from KAFKA_OPTS) cannot be read: {error.strerror}")
    except JaasError as error:
        sys.exit(f"{path} (from KAFKA_OPTS) is not a valid JAAS file: {error}")

    variables = {}
    for name, entries in sections.items():
        listener, separator, context = name.rpartition(".")
        if context != "KafkaServer":
            continue
        if listener != listener.lower():
            print(f"{path}: section {name} is ignored, as in Kafka. Write the listener in lower case", file=sys.stderr)
            continue
        prefix = f"listener.name.{listener}." if separator else ""
        variables[variable(f"{prefix}sasl.jaas.config")] = escaped(format_jaas(entries))

    if not variables:
        sys.exit(f"{path} (from KAFKA_OPTS) has no section KafkaServer {{ ... }};")
    return variables


def write_first_users(users: Mapping[str, str]) -> None:
    private_file(FIRST_USERS, "".join(f"{name}:{password}\n" for name, password in users.items()))


def private_file(path: str, text: str) -> str:
    """Writes a file that others cannot read. Returns its path."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w", encoding="utf-8") as file:
        file.write(text)
    return path


def bitnami_users(env: Mapping[str, str]) -> dict[str, str]:
    names, passwords = listed(env.get("KAFKA_CLIENT_USERS", "")), listed(env.get("KAFKA_CLIENT_PASSWORDS", ""))
    if len(names) != len(passwords):
        sys.exit(f"KAFKA_CLIENT_USERS has {len(names)} names, KAFKA_CLIENT_PASSWORDS {len(passwords)} passwords")
    users = dict(zip(names, passwords, strict=True))
    for role in ("INTER_BROKER", "CONTROLLER"):
        if env.get(f"KAFKA_{role}_PASSWORD"):
            users[env.get(f"KAFKA_{role}_USER") or "user"] = env[f"KAFKA_{role}_PASSWORD"]
    return users


def escaped(text: str) -> str:
    """A value as the node reads it from a variable of Kafka's: like a line of a properties file."""
    return text.replace("\\", "\\\\")


def listed(text: str) -> list[str]:
    return [each.strip() for each in text.split(",") if each.strip()]


def anywhere(listener: str) -> str:
    """Returns the listener, bound to all addresses of the container."""
    return f"{listener.partition('://')[0]}://0.0.0.0:{listener.rpartition(':')[2]}"


def roles(env: Mapping[str, str]) -> set[str]:
    return set(listed(env.get("KAFKA_PROCESS_ROLES", ""))) or {"broker", "controller"}


def controllers(env: Mapping[str, str]) -> dict[str, str]:
    """Maps the addresses of Kafka's controllers to their node IDs, which may be empty."""
    named = env.get("KAFKA_CONTROLLER_QUORUM_VOTERS") or env.get("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "")
    return {each.rpartition("@")[2]: each.rpartition("@")[0] for each in listed(named)}


def node_without_partitions(env: Mapping[str, str]) -> dict[str, str]:
    """Returns the variables that turn a dedicated controller into a broker without partitions, at the same address."""
    listeners = listed(env["KAFKA_LISTENERS"])
    names = [each.partition("://")[0] for each in listeners]
    found = {
        "KAFKA_LISTENERS": ",".join(each.replace("://0.0.0.0:", "://:") for each in listeners),
        "KAFKA_CONTROLLER_LISTENER_NAMES": "",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": env.get("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP")
        or ",".join(f"{name}:PLAINTEXT" for name in names),
        "SPRAWL_WEIGHT": env.get("SPRAWL_WEIGHT", "0"),
    }
    address = next((at for at, number in controllers(env).items() if number == env["KAFKA_NODE_ID"]), None)
    if address is not None and "KAFKA_ADVERTISED_LISTENERS" not in env:
        found["KAFKA_ADVERTISED_LISTENERS"] = f"{names[0]}://{address}"
    return found


def ordered(env: Mapping[str, str]) -> list[str]:
    """Returns the listeners with the inter-broker listener first, as Sprawl requires."""
    listeners = listed(env["KAFKA_LISTENERS"])
    between = env.get("KAFKA_INTER_BROKER_LISTENER_NAME", "")
    return sorted(listeners, key=lambda each: each.partition("://")[0] != between) if between else listeners


def other_nodes(env: Mapping[str, str]) -> list[str]:
    """Returns the seeds. A dedicated controller is reachable at its own address, and a combined one at its broker
    listener. A broker cannot distinguish them, so it tries both."""
    named, own = list(controllers(env)), roles(env)
    if not named or (len(named) < 2 and "controller" in own):
        return []
    hidden = set(listed(env.get("KAFKA_CONTROLLER_LISTENER_NAMES", "")))
    ports = [each.rpartition(":")[2] for each in ordered(env) if each.partition("://")[0] not in hidden]
    as_brokers = [f"{each.rpartition(':')[0]}:{ports[0] if ports else 9092}" for each in named]
    return [*(named if len(own) == 1 else ()), *(as_brokers if "broker" in own else ())]


def from_file(path: str) -> dict[str, str]:
    """A file of settings as variables."""
    from sprawl.base.config.loading import parse_file
    from sprawl.server.options import read

    return {variable(each.key): written(each.key, each.value) for each in parse_file(path, read(path))}


def variable(key: str) -> str:
    """Returns the name of the environment variable for a setting."""
    spelled = "".join(_SPELLED.get(char, char.upper()) for char in key)
    return spelled if key.startswith("sprawl.") else f"KAFKA_{spelled}"


def written(key: str, value: str) -> str:
    return value if key.startswith("sprawl.") else escaped(value)


def public_secret(env: Mapping[str, str]) -> str:
    """Returns the secret of several brokers without authentication. Anyone can derive it from the cluster ID."""
    made = hashlib.sha256(b"sprawl container " + env.get("CLUSTER_ID", CLUSTER_ID).encode()).digest()
    return base64.b64encode(made).decode()


def checks_clients(env: Mapping[str, str]) -> bool:
    """Returns True if clients of any listener log in or need permissions."""
    endings = ("_SASL_ENABLED_MECHANISMS", "_SSL_CLIENT_AUTH", "_AUTHORIZER_CLASS_NAME", "_OPENID_ISSUER")
    return any(name.endswith(endings) and value.strip().lower() not in ("", "none") for name, value in env.items())


def flag_variables(flags: Sequence[str]) -> dict[str, str]:
    """Returns the settings in the flags of `sprawl start` that concern the secret, as variables."""
    parser = argparse.ArgumentParser(prog="sprawl start", add_help=False, allow_abbrev=False)
    parser.add_argument("-s", "--set", action="append", default=[])
    parser.add_argument("-c", "--config")
    parser.add_argument("--seeds", dest="SPRAWL_SEEDS")
    parser.add_argument("--secret-file", dest="SPRAWL_CLUSTER_SECRET_FILE")
    given = vars(parser.parse_known_args(flags)[0])
    path = given.pop("config")
    pairs = {variable(key.strip()): value for key, _, value in (pair.partition("=") for pair in given.pop("set"))}
    options = {name: value for name, value in given.items() if value}
    return (from_file(path) if path and os.path.isfile(path) else {}) | options | pairs


def node_directories(top: str) -> list[str]:
    """Returns the directories that hold a broker's identity. `--nodes` puts them one level down."""
    patterns = ("node.sqlite*", "node-*/node.sqlite*")
    files = (file for pattern in patterns for file in glob.glob(f"{glob.escape(top)}/{pattern}"))
    return sorted(set(map(os.path.dirname, files)))


def shared_secret(env: Mapping[str, str]) -> str | None:
    """Returns the secret to store, or None if the broker keeps its own or creates a random one.

    Exits if a secret that anyone can derive would let strangers bypass authentication.
    """
    if given := env.get("SPRAWL_CLUSTER_SECRET"):
        return given
    if "SPRAWL_CLUSTER_SECRET_FILE" in env:
        return None

    directories = node_directories(env["KAFKA_LOG_DIRS"])
    has_peers = bool(env.get("SPRAWL_SEEDS")) or (roles(env) == {"controller"} and not directories)
    if not checks_clients(env):
        return public_secret(env) if has_peers else None
    for directory in directories:
        if os.path.isfile(path := f"{directory}/cluster.secret"):
            with open(path, "rb") as file:
                if public_secret(env).encode() in file.read():
                    sys.exit(DERIVED_FROM_ID.format(path=path, secret=public_secret(env)))
    if has_peers:
        sys.exit(OPEN_TO_STRANGERS)
    return None


def zone(env: Mapping[str, str]) -> str:
    """Returns the zone of a pod, by the variables that the Helm chart sets; empty elsewhere."""
    known = env.get("POD_ZONE", "")
    if "POD_ZONE_LABEL" in env:
        from kubernetes_secret import in_this_pod, zone_of

        try:
            known = zone_of(in_this_pod(kind="nodes"), env["POD_MACHINE"], env["POD_ZONE_LABEL"])
        except OSError as problem:
            sys.exit(f"cannot read the zone of node {env['POD_MACHINE']}: {problem}. Check the chart's `zones`")
    if not known and ("POD_ZONE" in env or "POD_ZONE_LABEL" in env):
        print(NO_ZONE, file=sys.stderr)
    return known


def start_flags(name: str, words: Sequence[str]) -> tuple[str | None, list[str]]:
    """The file of settings that the words name, and flags of `sprawl start`.

    `kafka-server-start.sh [-daemon] FILE --override KEY=VALUE ...`, or flags of `sprawl start` itself.
    """
    if not name.startswith("kafka-server-start"):
        return None, list(words)
    left = [word for word in words if word != "-daemon"]
    file = left.pop(0) if left and not left[0].startswith("-") else None
    return file, ["--set" if word == "--override" else word for word in left]


def main() -> None:
    name, words = os.path.basename(sys.argv[0]), sys.argv[1:]
    if name.startswith("zookeeper-server-start"):
        hold_zookeeper_port(words)
    if name == "run":  # Kafka's takes variables
        os.environ.update(word.split("=", 1) for word in words if "=" in word)
        words = []
    elif name not in OWN_NAMES and words and not words[0].startswith("-"):
        os.execvp(words[0], words)
    if name.startswith("kafka-storage"):
        format_storage(words)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    named, flags = start_flags(name, words)
    path = next((each for each in ((named,) if named else MOUNTED) if os.path.isfile(each)), None)
    if named and path is None and not named.startswith("/opt/kafka/config/"):  # those come with Kafka's image
        sys.exit(f"{named} does not exist")
    mounted = from_file(path) if path else {}
    env = settings({**mounted, **with_kafkas_names(os.environ)})
    if "KAFKA_BROKER_RACK" not in env and (rack := zone(env)):
        env["KAFKA_BROKER_RACK"] = rack
    prepare(env, flags)
    env = {name: value for name, value in without_secret(env).items() if mounted.get(name) != value}
    if "KUBERNETES_SERVICE_HOST" not in env:  # there, the kubelet restarts containers
        env.setdefault("SPRAWL_START_COMMAND", f"docker start {socket.gethostname()}")
    # Keep signals pending until `sprawl start` installs its handlers, because process 1 ignores unhandled signals.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGINT})
    announce_running(env, f"{RUNNING}\n{STARTED.format(env['KAFKA_NODE_ID'])}" if name == "launch" else RUNNING)
    os.execvpe("sprawl", ["sprawl", "start", *(["--config", path] if path else []), *flags], env)


def hold_zookeeper_port(words: Sequence[str]) -> NoReturn:
    """Runs `zookeeper-server-start FILE`: it only accepts connections, because Testcontainers waits for that port."""
    if not words or not os.path.isfile(words[-1]):
        sys.exit("usage: zookeeper-server-start FILE")
    with open(words[-1], encoding="utf-8") as file:
        port = re.search(r"^clientPort=(\d+)", file.read(), re.MULTILINE)
    with socket.create_server(("", int(port[1]) if port else 2181)) as server:
        print("Sprawl needs no ZooKeeper: this process only keeps its port open", file=sys.stderr)
        while True:
            server.accept()[0].close()


def format_storage(words: Sequence[str]) -> NoReturn:
    """Runs `kafka-storage.sh random-uuid`, or `kafka-storage.sh format --cluster-id ID --release-version X ...`."""
    if words[:1] == ["random-uuid"]:
        while (made := base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")).startswith("-"):
            continue  # `--cluster-id` would take it for another flag
        print(made)
        sys.exit()
    flags = argparse.ArgumentParser(prog="kafka-storage.sh format")
    flags.add_argument("-t", "--cluster-id", required=True)
    flags.add_argument("-c", "--config")
    flags.add_argument("-S", "--add-scram", action="append", default=[])
    flags.add_argument("-r", "--release-version")
    flags.add_argument("-f", "--feature", action="append", default=[])
    given, _ = flags.parse_known_args(words[1:])
    users = [_SCRAM_USER.match(each) for each in given.add_scram]
    if None in users:
        sys.exit("--add-scram needs a name and a password: 'SCRAM-SHA-512=[name=admin,password=SECRET]'")
    if users:
        write_first_users({found[1]: found[2] for found in users if found})
    if given.config == CONFLUENT_SETTINGS and not os.path.isfile(given.config):
        sys.exit()  # `launch` follows, and formats the directory with CLUSTER_ID and the secret of all nodes
    file = ["--config", given.config] if given.config and os.path.isfile(given.config) else []
    levels = [f"--feature={each}" for each in given.feature]
    if given.release_version:
        levels.append(f"--release-version={given.release_version}")
    command = ["sprawl", "format", "--cluster-id", given.cluster_id, *levels, *file]
    if secret := os.environ.get("SPRAWL_CLUSTER_SECRET"):
        command.append(secret_option(secret))
    os.execvpe("sprawl", command, without_secret(os.environ if file else {"KAFKA_LOG_DIRS": DATA, **os.environ}))


def announce_running(env: dict[str, str], lines: str) -> None:
    """Leaves a process behind that waits until the node is ready, and then writes `lines`."""
    if env.get("NOTIFY_SOCKET"):
        return
    notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notices.bind("")  # Linux chooses a free name
    env["NOTIFY_SOCKET"] = "@" + notices.getsockname()[1:].decode()
    if os.fork():
        notices.close()
        return
    while b"READY=1" not in notices.recv(4096):
        pass
    print(lines, flush=True)
    os._exit(0)


def secret_option(secret: str) -> str:
    return "--secret-file=" + private_file(f"{TEMPORARY}/cluster.secret", secret + "\n")


def without_secret(env: Mapping[str, str]) -> dict[str, str]:
    """Removes SPRAWL_CLUSTER_SECRET, which is no setting of the broker."""
    return {name: value for name, value in env.items() if name != "SPRAWL_CLUSTER_SECRET"}


def prepare(env: Mapping[str, str], flags: Sequence[str]) -> None:
    """Formats the data directory with the cluster ID and, if other brokers may join, the shared secret."""
    effective = {**env, **flag_variables(flags)}
    secret, top = shared_secret(effective), env["KAFKA_LOG_DIRS"]
    is_new = not node_directories(top)
    is_diskless = effective.get("SPRAWL_DISKLESS_NODE", "").lower() == "true"
    if is_new and not effective.get("SPRAWL_SEEDS") and not is_diskless:
        if "SPRAWL_CLUSTER_SECRET_FILE" in effective:
            return  # the start explains how to join or create a cluster
        if env.get("SPRAWL_CLUSTER_SECRET"):
            sys.exit(NEEDS_SEEDS.format(directory=top))

    command = ["sprawl", "format"]
    if "CLUSTER_ID" in env or "SPRAWL_SEEDS" in env or (is_new and controllers(env)):
        command += ["--cluster-id", env.get("CLUSTER_ID", CLUSTER_ID)]
    elif is_diskless or effective.get("SPRAWL_SEEDS"):
        return  # the bucket or a seed has the cluster ID
    elif secret is None and not (is_new and env["SPRAWL_INSECURE"].lower() != "true"):
        return  # the start needs no preparation
    if any(flag.partition("=")[0] == "--nodes" for flag in flags) and not os.path.exists(f"{top}/node.sqlite"):
        command.append("--nodes=1")  # the start prepares the other nodes like the first
    if secret is not None and "SPRAWL_CLUSTER_SECRET_FILE" not in env:
        command.append(secret_option(secret))
    if glob.glob("node-*.moving", root_dir=top):
        return  # the start completes the interrupted move of a single node
    done = subprocess.run(command, env=without_secret(env), stdout=subprocess.DEVNULL)
    if done.returncode:
        sys.exit(done.returncode)


if __name__ == "__main__":
    main()
