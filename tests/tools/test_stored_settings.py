"""The lint rule that keeps the text of settings with its owners."""

from collections import defaultdict

import pytest

from tools.lint.stored_settings import trespasses


@pytest.mark.parametrize(
    "source",
    [
        'image.config(ConfigKind.TOPIC, name).get("diskless.enable") == "true"',
        "image.configs.get(\n    ConfigKind.LINK\n)",
        'own.stored_text["cleanup.policy"]',
        "ConfigRecord(resource_type=kind)",
        "setting_records(ConfigKind.TOPIC, name, changes)",
        "await self._bucket.store.delete(key)",
        "await place.delete_many(keys)",
    ],
)
def test_only_an_owner_may(source):
    owners = defaultdict(lambda: ["sprawl/cluster/metadata/*"])
    assert not list(trespasses("sprawl/cluster/metadata/metadata_map.py", source, owners))
    [line] = trespasses("sprawl/server/api/topics.py", f"\n{source}", owners)
    assert line.startswith("sprawl/server/api/topics.py:2 ")
