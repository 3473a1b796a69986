"""Copies the ACLs of the principals in `acls.include`. It runs on the active controller.

The ID of a copied ACL is derived from the link's name and the entry, so a link only removes ACLs that it created.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import astuple
from functools import partial
from typing import Final
from uuid import NAMESPACE_URL, UUID, uuid5

from sprawl.base.client.topic_client import error_code
from sprawl.base.security.access import Operation, ResourceType
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.security_changes import check_new_entry
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import LinkSettings
from sprawl.cluster.metadata.records import MetadataRecord, RemoveAccessControlEntryRecord
from sprawl.cluster.metadata.security_image import acl_record
from sprawl.features.links.source import SourceCluster, keep_polling
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import DescribeAclsRequest, DescribeAclsResponse

_POLL_SECONDS: Final = 10.0
_MAX_ACLS_PER_CHANGE: Final = 200
"""Maximum number of ACLs per metadata change."""
ALL_ACLS: Final = DescribeAclsRequest(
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
        self._synced_acls: object = None
        """The local ACLs at the time when they were last in sync."""
        self.problem = ""

    async def run(self) -> None:
        """Copies until it is cancelled."""
        await keep_polling(self, _POLL_SECONDS, f"link {self._link}: ACLs not copied")

    def without_login(self) -> list[str]:
        """Returns copied principals that have no SCRAM password here, because passwords cannot be copied."""
        users = {f"User:{name}" for name, _ in self._image().security.scram}
        return sorted({entry.principal for entry in self._wanted or ()} - users - {"User:*"})

    async def poll(self) -> None:
        """Copies the source's ACLs to this cluster. Raises `ApiError`, `ClientError`."""
        news = await self._source.news("acls", ALL_ACLS, partial(read_acls, self._source.settings.follows_acls))
        if news is not None:
            self._wanted = news
            self._synced_acls = None
        wanted = self._wanted
        settings = self._source.settings
        assert wanted is not None, "the first answer is news"
        while self._synced_acls is not (before := self._image().security.acls):
            await self._controller.commit(lambda context: follow_acls(context.image, self._link, settings, wanted))
            self._synced_acls = before


def read_acls(follows: Callable[[str], bool], answer: DescribeAclsResponse) -> Set[AclEntry]:
    """Returns the ACLs of the included principals. Raises `ApiError` rather than omit one, which might be a DENY."""
    if answer.error_code:
        error = error_code(answer.error_code)
        raise ApiError(error, f"the source did not return its ACLs: {answer.error_message or error.name}")
    try:
        entries = {
            AclEntry(
                ResourceType(resource.resource_type),
                resource.resource_name,
                Pattern(resource.pattern_type),
                acl.principal,
                acl.host,
                Operation(acl.operation),
                Permission(acl.permission_type),
            )
            for resource in answer.resources
            for acl in resource.acls
            if follows(acl.principal)
        }
    except ValueError as problem:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"the source has an unknown kind of ACL: {problem}") from None
    for entry in entries:
        check_new_entry(entry)
    return entries


def follow_acls(image: MetadataImage, link: str, settings: LinkSettings, wanted: Set[AclEntry]) -> list[MetadataRecord]:
    """Returns the next changes. DENY entries are created first and removed last."""
    present = image.security.acls
    missing = sorted(wanted - set(present.values()), key=lambda entry: (entry.permission, str(entry)))
    gone = [
        (entry.permission is Permission.DENY, id_)
        for id_, entry in present.items()
        if entry not in wanted and settings.follows_acls(entry.principal) and id_ == _id_of(link, entry)
    ]
    records: list[MetadataRecord] = [acl_record(_id_of(link, entry), entry) for entry in missing[:_MAX_ACLS_PER_CHANGE]]
    return records + [
        RemoveAccessControlEntryRecord(id=id_) for _, id_ in sorted(gone)[: _MAX_ACLS_PER_CHANGE - len(records)]
    ]


def _id_of(link: str, entry: AclEntry) -> UUID:
    return uuid5(NAMESPACE_URL, "\0".join(map(str, (link, *astuple(entry)))))
