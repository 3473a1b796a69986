"""Names that clients choose cannot steer the terminal."""

import asyncio

from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.testing import Cluster
from tests.admin.tui.pilot import screens


def test_an_escape_in_the_name_of_a_group_is_not_drawn():
    async def drawn(address):
        async with screens(address, first="groups") as hands:
            await hands.until(lambda: hands.keys, "the group is listed")
            await hands.pilot.pause()
            return hands.app.export_screenshot()

    with Cluster(1, in_memory=True) as cluster:
        cluster.create_topic("orders")
        words = ["group", "seek", "a\x1b[2Jb", "--topic", "orders", "--to-earliest", "--yes"]
        assert CliRunner().invoke(cli.app, [*words, "-b", cluster.bootstrap_servers]).exit_code == 0
        screen = asyncio.run(drawn(cluster.bootstrap_servers))
    assert "\x1b" not in screen
    assert "[2Jb" in screen
