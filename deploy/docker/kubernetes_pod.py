# ruff: noqa: TID251, T201, S603, S606, S607
"""Runs in the pods of the Helm chart, and adds what the chart cannot know when it is rendered.

    python kubernetes_pod.py start              starts the pod's nodes
    python kubernetes_pod.py apply FILE FLAGS   applies a file, and tries again while the cluster starts or restarts
    python kubernetes_pod.py recover FLAGS      runs `sprawl recover-quorum` with the settings of the pod's nodes

All first write a profile, with which `sprawl-admin` in this pod reaches the cluster as its super user.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from entrypoint import DATA, escaped, with_kafkas_names
from entrypoint import settings as image_settings

from sprawl.admin.client_settings import Profiles, save
from sprawl.admin.target import profiles_path
from sprawl.base.config.access import principals_in
from sprawl.base.config.definitions import ConfigError
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.certificate_principals import subject_of
from sprawl.node.initial_users import read_users
from sprawl.operations.errors import USAGE
from sprawl.server.data_directory import MOVING
from sprawl.server.supervisor import nodes_for_cores

MOUNTS = Path("/etc/sprawl")
ID_STEP = 1000
"""The first node of a pod has the pod's number."""
APPLY_SECONDS = 240
"""Less than the five minutes for which Helm waits."""


def node_variables(env: Mapping[str, str], pods: int) -> dict[str, str]:
    """Returns the settings that follow from the pod's name and the cluster's size."""
    release, _, number = env["POD_NAME"].rpartition("-")
    domain = env["SPRAWL_PEER_HOST"].partition(".")[2]  # a node recognizes itself among the seeds by this name
    return {
        "KAFKA_NODE_ID": number,
        "SPRAWL_NODE_ID_STEP": str(ID_STEP),
        "SPRAWL_SEEDS": ",".join(f"{release}-{pod}.{domain}:9092" for pod in range(pods)),
        "SPRAWL_EXPECTED_NODES": str(pods),
        # A single replica is enough where a partition has no other. With two pods, one must be able to restart.
        "KAFKA_MIN_INSYNC_REPLICAS": "1" if pods == 2 else "2",
    }


def check_stored_defaults(env: Mapping[str, str]) -> None:
    """Exits if the volume has the defaults of chart 0.3, and today's would silently lock its clients out."""
    volume = Path(env.get("KAFKA_LOG_DIRS", DATA))
    stored = [file.read_text().strip() for where in ("", "node-*/") for file in volume.glob(f"{where}chart.defaults")]
    if "0.3" in stored and (unset := env.get("POD_UNSET_VALUES")):
        sys.exit(f"cannot start: this cluster has used the defaults of chart 0.3. To keep them, set {unset}")


def start_flags(env: Mapping[str, str]) -> list[str]:
    """Starts at least the nodes that have directories, because their partitions need them."""
    data_dir, first_id = env.get("KAFKA_LOG_DIRS", DATA), int(env["KAFKA_NODE_ID"])
    nodes = nodes_for_cores(data_dir, first_id, int(env["POD_NODES"]), ID_STEP)
    # Partitions of a topic `node` have directories with such names, too.
    has_moved = not Path(data_dir, "node.sqlite").exists() and Path(data_dir, f"node-{first_id}").exists()
    if nodes == 1 and not has_moved and not Path(data_dir, f"node-{first_id}{MOVING}").exists():
        return []
    return [f"--nodes={nodes}", "--restart"]


def tool_settings(env: Mapping[str, str], mounts: Path) -> dict[str, str]:
    """Returns a client's settings for the first listener. Raises `ConfigError`."""
    settings = {}
    tls, users = mounts / "tls", mounts / "users/users"
    has_tls = (tls / "tls.crt").exists()
    if has_tls:
        # Without an authority, the tool trusts the chain of the nodes' certificate.
        authorities = [file for file in (tls / "ca.crt", tls / "tls.crt") if file.exists()]
        settings["ssl.truststore.location"] = ",".join(map(str, authorities))
        settings["bootstrap.servers"] = env["KAFKA_ADVERTISED_LISTENERS"].split(",")[0].partition("://")[2]
    if users.exists():
        passwords = read_users(str(users), RealRuntime())
        super_users = principals_in(env.get("KAFKA_SUPER_USERS", ""))
        name = min(passwords, key=lambda name: f"User:{name}" not in super_users, default=None)
        if name is not None:
            mechanisms = env["KAFKA_SASL_ENABLED_MECHANISMS"]
            mechanism = "SCRAM-SHA-256" if "SCRAM-SHA-256" in mechanisms else "SCRAM-SHA-512"
            settings |= {"sasl.mechanism": mechanism, "sasl.username": name, "sasl.password": passwords[name]}
    elif has_tls and env.get("KAFKA_SSL_CLIENT_AUTH") == "required":
        settings["ssl.keystore.location"] = f"{tls}/tls.key,{tls}/tls.crt"
    protocol = ("SASL_" if users.exists() else "") + ("SSL" if has_tls else "PLAINTEXT")
    return {**settings, "security.protocol": protocol}


def principal_of(tool: Mapping[str, str], mounts: Path) -> str:
    """Returns the principal with which the tool logs in. Raises `ConfigError`."""
    if "sasl.username" in tool:
        return f"User:{tool['sasl.username']}"
    if "ssl.keystore.location" not in tool:
        raise ConfigError("users.existingSecret", None, "needs the key `users`, with NAME:PASSWORD of the super user.")
    certificate = x509.load_pem_x509_certificate((mounts / "tls/tls.crt").read_bytes())
    return f"User:{subject_of(certificate.public_bytes(Encoding.DER))}"


def retried(attempt: Callable[[], int], seconds: float, pause: float = 5) -> int:
    """Returns the exit code of the last attempt. A wrong file ends at once, but a refusal may pass with a restart."""
    deadline = time.monotonic() + seconds
    while (code := attempt()) not in (0, USAGE) and time.monotonic() < deadline:
        print(f"apply failed; retrying in {pause:g} s", file=sys.stderr)
        time.sleep(pause)
    return code


def main() -> None:
    action, *words = sys.argv[1:]
    env = with_kafkas_names(os.environ)
    tool = tool_settings(env, MOUNTS)
    save(Path(profiles_path()), Profiles("pod", {"pod": tool}))
    if action == "apply":
        command = ["sprawl-admin", "--profile=pod", "apply", "--yes", "--output=table", *words]
        sys.exit(retried(lambda: subprocess.call(command), APPLY_SECONDS))
    env = node_variables(env, int((MOUNTS / "size/replicas").read_text())) | env
    if action == "recover":
        os.execvpe("sprawl", ["sprawl", "recover-quorum", *words], image_settings(env))
    check_stored_defaults(env)
    if "POD_IDLE_CORES" in env:
        print(env["POD_IDLE_CORES"], file=sys.stderr)
    if "POD_FIRST_SUPER_USER" in env and not env.get("KAFKA_SUPER_USERS"):
        env["KAFKA_SUPER_USERS"] = escaped(principal_of(tool, MOUNTS))
    entrypoint = str(Path(__file__).with_name("entrypoint.py"))
    os.execve(sys.executable, [sys.executable, entrypoint, *start_flags(env), *words], env)


if __name__ == "__main__":
    try:
        main()
    except ConfigError as problem:
        sys.exit(f"cannot start: {problem}")
