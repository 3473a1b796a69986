"""Authorizes operations on a subject with the cluster's ACLs.

`orders-value` and `orders-key` belong to the topic `orders`, so a user who may produce to it may register their
schemas. Any other subject is treated as a topic of the same name. Global settings belong to the cluster resource.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Principal, Requester, Resource, topic, word
from sprawl.registry.refusals import RegistryRefusal
from sprawl.registry.subject_name import SubjectName

_PART: Final = re.compile("-(key|value)$")


@dataclass(frozen=True, slots=True)
class RegistryCaller:
    """The caller of a request, for the authorizer."""

    principal: Principal
    client_host: str = ""
    listener: str = ""


class SubjectAccess:
    def __init__(self, authorizer: Authorizer, requester: Requester) -> None:
        self._authorizer = authorizer
        self._requester = requester

    def allows(self, operation: Operation, subject: str) -> bool:
        """Returns whether the user is authorized for one item of a listing."""
        return self._authorizer.authorize(self._requester, operation, _resource(subject), quiet=True)

    def require(self, operation: Operation, subject: str | None) -> None:
        """Authorizes an operation on a subject, or on all subjects if it is None. Raises `RegistryRefusal`."""
        resource = _resource(subject)
        if not self._authorizer.authorize(self._requester, operation, resource):
            user = self._requester.principal
            raise RegistryRefusal(40301, f"{user} is denied {word(operation)} on {resource}")


def _resource(subject: str | None) -> Resource:
    name = "" if subject is None else SubjectName.of(subject).name
    return topic(_PART.sub("", name)) if name else CLUSTER
