"""Damages one object of a simulated cluster's bucket while all brokers run."""

from __future__ import annotations

import asyncio
import random
from dataclasses import replace
from typing import Final

from sprawl.tiers.catalog.segments import LOG, MANIFEST
from sprawl_protocol.errors import ErrorCode
from tools.corruption.cases import DamageCase, DamageMoment, FileAge
from tools.corruption.client import NotHealedError, WrongDataError, retried
from tools.corruption.damage import FileDamage, damaged
from tools.corruption.ledger import segments_in
from tools.corruption.site import VICTIM
from tools.corruption.trial import DamageTrial, RoundResult
from tools.corruption.workload import TIERED, base_offset_of
from tools.simulate.objects import Bucket

UPLOADED_SEGMENT: Final = "uploaded segment, also on a disk"
UPLOADED_MANIFEST: Final = "uploaded manifest"
LONE_SEGMENT: Final = "uploaded segment, in the bucket only"
"""It has no other copy, so its reads must fail, and all other records must remain available."""

BUCKET_CASES: Final = tuple(
    DamageCase(kind, age, damage, DamageMoment.RUNNING)
    for kind, age in (
        (UPLOADED_SEGMENT, FileAge.NEWEST),
        (UPLOADED_MANIFEST, FileAge.OLDEST),
        (LONE_SEGMENT, FileAge.OLDEST),
    )
    for damage in FileDamage
    if damage not in (FileDamage.STALE, FileDamage.UNREADABLE)  # objects never change, and have no sectors
)


async def damage_bucket(trial: DamageTrial, bucket: Bucket, case: DamageCase) -> RoundResult:
    """Runs a case of `BUCKET_CASES` on a prepared trial."""
    workload = trial.workload
    await workload.end_transactions()
    await workload.undelete_topic()

    # The leader must not serve the object from its caches.
    await trial.site.stop(VICTIM)
    trial.site.delete("tier-cache/")
    trial.site.start(VICTIM)
    await retried(trial.client.elect_victim)

    folder = workload.bucket_folders[TIERED]
    uploaded_end = max(workload.uploaded_records(TIERED)) + 1
    segments = segments_in(trial.site.bucket_listing(), folder)
    key = segments[-1 if case.age is FileAge.NEWEST else 0]
    if case.kind == UPLOADED_MANIFEST:
        key = key.removesuffix(LOG) + MANIFEST
    data, info = bucket.objects.pop(key)
    contents = damaged(case.damage, data, None, random.Random(f"{trial.seed} {case}"))
    if contents is not None:
        bucket.objects[key] = (contents, replace(info, size=len(contents)))

    async def check_repaired() -> None:
        await workload.check_bucket(uploaded_end)
        if key in bucket.objects and not bucket.is_sound(key):
            raise NotHealedError(f"{key} is still damaged")

    try:
        if case.kind == LONE_SEGMENT:
            await _check_rejected(trial, base_offset_of(segments[1]))
        else:
            await workload.check_records()
            await retried(check_repaired)
            await workload.check_records()
    except WrongDataError as error:
        return RoundResult((case,), wrong=str(error))
    except NotHealedError as error:
        return RoundResult((case,), unhealed=str(error))
    return RoundResult((case,))


async def _check_rejected(trial: DamageTrial, intact_from: int) -> None:
    trial.client.error_codes.clear()
    try:
        await asyncio.wait_for(trial.client.read(TIERED), 15)
    except TimeoutError:
        if ErrorCode.KAFKA_STORAGE_ERROR not in trial.client.error_codes:
            raise NotHealedError(f"a consumer of {TIERED} blocks without KAFKA_STORAGE_ERROR") from None
    else:
        raise WrongDataError(f"a consumer of {TIERED} passes a damaged segment without an error")

    ledger = replace(trial.workload.ledgers[TIERED], retained_from=intact_from)
    ledger.check_consumed(await trial.client.read(TIERED, offset=intact_from), has_other_writers=False)
