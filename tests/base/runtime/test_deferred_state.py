import pytest

from sprawl.base.runtime.deferred_state import DeferredState
from tools.simulated_runtime import Simulation


def on_a_node(story):
    with Simulation(1) as world:
        node = world.node("broker")

        async def run():
            stored = node.runtime.open_state("/node.sqlite")
            await story(node.disk, stored, DeferredState(stored, node.runtime))

        async def on_node():
            await node.run(run())

        world.run(on_node())


def test_value_counts_at_once_and_is_stored_later():
    async def story(disk, stored, state):
        state["gone"] = state["vote"] = 1
        assert (state["vote"], dict(stored)) == (1, {})
        await state.until_stored()
        state["vote"] = 2
        state["vote"] = 3
        del state["gone"]
        await state.until_stored()
        assert dict(stored) == {"vote": 3}

    on_a_node(story)


def test_failed_write_is_never_taken_for_stored():
    async def story(disk, stored, state):
        disk.failing_syncs = 1
        for vote in (1, 2):
            state["vote"] = vote
            with pytest.raises(OSError, match="cannot store the broker's state"):
                await state.until_stored()
        assert "vote" in state.failed.result()

    on_a_node(story)
