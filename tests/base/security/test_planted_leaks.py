"""Each bug that exposes protected records fails the test that guards against it."""

import pytest

from tests.server.api import test_deleted_topics, test_keys
from tools.simulate.planting import Mutant, planted

FINDINGS = "sprawl.features.erasure.findings:KeyFindings"
SEARCH = test_keys.test_erasure_search_does_not_confirm_the_masked_key_of_a_dead_letter
LEAKS = [
    (Mutant("search-ignores-masks", f"{FINDINGS}._matches", "self._reader.hides_key_of(record)", "False"), SEARCH),
    (Mutant("warning-confirms-the-key", f"{FINDINGS}._must_read", "piece.may_have_dead_letters()", "False"), SEARCH),
    (
        Mutant(
            "new-name-drops-the-mask",
            "sprawl.broker.handlers.deleted_topic_orders:DeletedTopicOrders._protection_losses",
            "return mask_losses + acl_losses",
            "return acl_losses",
        ),
        test_deleted_topics.test_undeleting_takes_rights_on_both_names,
    ),
]


@pytest.mark.long
@pytest.mark.parametrize(("bug", "guard"), LEAKS, ids=[bug.name for bug, _ in LEAKS])
async def test_planted_leak_is_caught(bug, guard, tmp_path):
    with planted(bug), pytest.raises(AssertionError):
        await guard(tmp_path)
