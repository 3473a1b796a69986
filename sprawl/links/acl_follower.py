"""Copies the ACL entries of the principals in `acls.include`. The active controller does this.

The id of a copied entry follows from the link's name and the entry. So the link removes only entries that it made.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import astuple
from typing import Final
from uuid import NAMESPACE_URL, UUID, uuid5

from sprawl.links.settings import LinkSettings
from sprawl.links.source import SourceCluster, keep_looking
from sprawl.quorum.controller import Controller
from sprawl.quorum.image import MetadataImage
from sprawl.quorum.records import MetadataRecord, RemoveAccessControlEntryRecord
from sprawl.quorum.security_changes import check_new_entry
from sprawl.quorum.security_image import acl_record
from sprawl.security.access import Operation, ResourceType
from sprawl.security.acl import AclEntry, Pattern, Permission
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import DescribeAclsRequest, DescribeAclsResponse

_EVERY: Final = 10.0
_AT_ONCE: Final = 200
"""Entries in one change of the metadata."""
_ALL: Final = DescribeAclsRequest(
    resource_type_filter=ResourceType.ANY,
    resource_name_filter=None,
    pattern_type_filter=Pattern.ANY,
    principal_filter=None,
    host_filter=None,
    operation=Operation.ANY,
    permission_type=Permission.ANY,
)


class AclFollower:
    def __init__(
        self, link: str, source: SourceCluster, controller: Controller, image: Callable[[], MetadataImage]
    ) -> None:
        self._link = link
        self._source = source
        self._controller = controller
        self._image = image
        self._wanted: Set[AclEntry] | None = None
        self._done: object = None
        """The entries here when nothing was left to do."""
        self.problem = ""

    async def run(self) -> None:
        """Copies until it is cancelled."""
        await keep_looking(self, _EVERY, f"link {self._link}: ACLs not copied")

    def without_login(self) -> list[str]:
        """Returns copied principals that have no SCRAM password here, because passwords cannot be copied."""
        users = {f"User:{name}" for name, _ in self._image().security.scram}
        return sorted({each.principal for each in self._wanted or ()} - users - {"User:*"})

    async def look(self) -> None:
        """Raises `ApiError`, `ClientError`."""
        news = await self._source.news("acls", _ALL, self._read)
        if news is not None:
            self._wanted, self._done = news, None
        wanted, settings = self._wanted, self._source.settings
        assert wanted is not None, "the first answer is news"
        while self._done is not (before := self._image().security.acls):
            await self._controller.commit(lambda ground: follow_acls(ground.image, self._link, settings, wanted))
            self._done = before

    def _read(self, answer: DescribeAclsResponse) -> Set[AclEntry]:
        """Raises `ApiError` rather than leave out an entry, which might forbid something."""
        if answer.error_code:
            error = ErrorCode(answer.error_code)
            raise ApiError(error, f"the source does not tell its ACLs: {answer.error_message or error.name}")
        try:
            found = {
                AclEntry(
                    ResourceType(resource.resource_type),
                    resource.resource_name,
                    Pattern(resource.pattern_type),
                    each.principal,
                    each.host,
                    Operation(each.operation),
                    Permission(each.permission_type),
                )
                for resource in answer.resources
                for each in resource.acls
                if self._source.settings.follows_acls(each.principal)
            }
        except ValueError as problem:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"the source has an unknown kind of ACL: {problem}") from None
        for entry in found:
            check_new_entry(entry)
        return found


def follow_acls(image: MetadataImage, link: str, settings: LinkSettings, wanted: Set[AclEntry]) -> list[MetadataRecord]:
    """Returns the next changes. Entries that forbid are created first and removed last."""
    present = image.security.acls
    missing = sorted(wanted - set(present.values()), key=lambda each: (each.permission, str(each)))
    gone = [
        (each.permission is Permission.DENY, id_)
        for id_, each in present.items()
        if each not in wanted and settings.follows_acls(each.principal) and id_ == _id_of(link, each)
    ]
    records: list[MetadataRecord] = [acl_record(_id_of(link, each), each) for each in missing[:_AT_ONCE]]
    return records + [RemoveAccessControlEntryRecord(id=id_) for _, id_ in sorted(gone)[: _AT_ONCE - len(records)]]


def _id_of(link: str, entry: AclEntry) -> UUID:
    return uuid5(NAMESPACE_URL, "\0".join(map(str, (link, *astuple(entry)))))
