"""The cluster secrets of one broker: normally one, and several during a rotation.

The invariant is that every running broker accepts the secret with which any other broker signs. A broker therefore:

1. accepts a secret as soon as it appears in its file;
2. signs with the newest secret that the files of all brokers contain;
3. drops a secret that was removed from its file, once no broker signs with it and no link password is encrypted with
   it.

Only the file is persistent. After a restart, a broker signs with the oldest secret until it has queried the others.
That works because the broker that accepts a connection selects the secret. This module has no clock and no I/O.
"""

from __future__ import annotations

import hmac
from collections.abc import Collection, Sequence

from sprawl.base.contract.secret_rotation import NodeSecrets


def fingerprint(secret: bytes) -> str:
    return hmac.digest(secret, b"sprawl secret fingerprint", "sha256")[:8].hex()


class ClusterSecrets:
    """The current secrets. Callers keep this object, and read `signing` and `accepted` on each use."""

    def __init__(self, *in_file: bytes) -> None:
        """The newest secret comes last."""
        self.in_file = in_file
        self.accepted = in_file
        self.signing = in_file[0]

    def take_file(self, in_file: tuple[bytes, ...]) -> None:
        self.in_file = in_file
        self.accepted = (*(secret for secret in self.accepted if secret not in in_file), *in_file)

    def begin_anew(self) -> None:
        """Resets the state to the file's secrets, as after a restart."""
        self.accepted = self.in_file
        if self.signing not in self.in_file:
            self.signing = self.in_file[0]

    def choose_signing(self, others: Sequence[NodeSecrets], *, all_answered: bool, active_answered: bool) -> None:
        """Selects the signing secret.

        An offline broker blocks the switch while the file has both secrets, because it could not rejoin afterwards.
        """
        if all_answered or (active_answered and self.signing not in self.in_file):
            usable = _known_to_all(self.in_file, [other.in_file for other in others])
        else:
            usable = []
        accepted_by_all = _known_to_all(self.accepted, [other.accepted for other in others])
        if not usable and self.signing not in accepted_by_all:
            usable = accepted_by_all
        if usable:
            self.signing = usable[-1]

    def forget_unused(self, in_use: Collection[str]) -> None:
        """Stops accepting secrets that are neither in the file nor in use.

        `in_use` has the fingerprints of the secrets that other brokers sign with, and that links are sealed with.
        """
        self.accepted = tuple(
            secret
            for secret in self.accepted
            if secret in (*self.in_file, self.signing) or fingerprint(secret) in in_use
        )


def _known_to_all(secrets: Sequence[bytes], of_others: Sequence[Collection[str]]) -> list[bytes]:
    return [secret for secret in secrets if all(fingerprint(secret) in known for known in of_others)]
