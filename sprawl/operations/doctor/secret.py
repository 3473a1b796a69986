"""Reports the next step of a rotation of the cluster secret."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.base.contract.diagnosis import DoctorCheck, Finding, Level, Subject, brokers_named
from sprawl.base.contract.secret_rotation import NodeSecrets, SecretRotation
from sprawl.operations.doctor.kinds import ProblemKind, listed

_PAGE: Final = "how-to/rotation.md#the-clusters-secret"
SECRET_UNUSABLE: Final = ProblemKind(
    "secret-unusable", DoctorCheck.SETTINGS, Level.WARNING, _PAGE, "Secret file is unusable on {title}"
)
SECRET_TO_ADD: Final = ProblemKind(
    "secret-to-add", DoctorCheck.SETTINGS, Level.WARNING, _PAGE, "New cluster secret is missing on {title}"
)
SECRET_WAITING: Final = ProblemKind(
    "secret-waiting", DoctorCheck.SETTINGS, Level.WARNING, _PAGE, "Cluster secret rotation is in progress"
)
SECRET_TO_REMOVE: Final = ProblemKind(
    "secret-to-remove", DoctorCheck.SETTINGS, Level.WARNING, _PAGE, "Old cluster secret is still accepted on {title}"
)
SECRET_CHANGED: Final = ProblemKind(
    "secret-changed", DoctorCheck.SETTINGS, Level.OK, _PAGE, "Cluster secret was rotated"
)


def check_secret(rotation: SecretRotation | None) -> Iterator[Finding]:
    if rotation is None or not rotation.nodes:
        return
    nodes = rotation.nodes
    if unusable := [node for node in nodes if node.problem]:
        cause = f"the cluster secret file cannot be used: {unusable[0].problem}"
        yield SECRET_UNUSABLE.about(_subjects(unusable), cause, f"correct {_files(unusable)} before a restart")
    elif any(len(node.accepted) > 1 for node in nodes):
        yield _next_step(nodes, rotation.silent)
    elif rotation.is_recent and not rotation.silent:
        yield SECRET_CHANGED.about(
            [], f"the old secret is no longer accepted: all brokers accept only {nodes[0].signing}"
        )


def _next_step(nodes: Sequence[NodeSecrets], silent: Sequence[int]) -> Finding:
    foremost = max(nodes, key=lambda node: (len(node.in_file), len(node.accepted)))
    new = foremost.in_file[-1]
    if lacking := [node for node in nodes if node.in_file[-1] != new]:
        cause = (
            f"the new cluster secret {new} is missing, although broker {foremost.node} has it; the old secret is "
            "still accepted"
        )
        step = f"add the same secret to {_files(lacking)}, as a last line `next: SECRET`"
        if len(foremost.in_file) == 1:
            step += f". Do not restart broker {foremost.node} until then, because its file lacks the old secret"
            step += ". If you did not change that file, it is damaged: copy it from another broker instead"
        return SECRET_TO_ADD.about(_subjects(lacking), cause, step)
    is_in_use = all({node.signing, *node.sealing_links} == {new} for node in nodes)
    with_old = [node for node in nodes if len(node.in_file) > 1]
    if silent:
        cause = "not all brokers have confirmed the new cluster secret, so the old secret is still accepted"
        step = f"start {brokers_named(silent)} with both secrets, or unregister a lost broker"
        return SECRET_WAITING.about([Subject.broker(node) for node in silent], cause, step)
    if is_in_use and with_old:
        cause = f"all brokers use the new cluster secret {new}, but the old secret is still accepted"
        return SECRET_TO_REMOVE.about(_subjects(with_old), cause, f"remove the old secret from {_files(with_old)}")
    return SECRET_WAITING.about(
        [], f"the brokers are switching to the cluster secret {new}", "check again in ten seconds"
    )


def _subjects(nodes: Sequence[NodeSecrets]) -> list[Subject]:
    return [Subject.broker(node.node) for node in nodes]


def _files(nodes: Sequence[NodeSecrets]) -> str:
    return listed(sorted({node.file for node in nodes}))
