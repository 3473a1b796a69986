"""The examples for contributors work as they are written."""

import re

from tests.server.api.asked import asked
from tools.docs import DOCS


async def test_the_example_alert_works_in_the_core_and_in_each_optional_feature(tmp_path):
    section = (DOCS.parent / "CONTRIBUTING.md").read_text("utf-8").partition("## Adding an alert")[2]
    example = re.search(r"```python\n(.*?)```", section, re.DOTALL)[1]
    module = {}
    exec(example.replace("> 1000", "> 0"), module)
    condition = module["topic_wide"].new_condition()

    async with asked(tmp_path) as api:
        await api.world.create("orders")
        watch = api.world.watch
        assert watch.services.optional
        for watched in [watch, *watch.services.optional.values()]:
            assert "orders" in [active.subject.name for active in condition(watched)]
