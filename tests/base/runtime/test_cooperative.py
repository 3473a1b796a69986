"""Long loops let other tasks run in between, and come to the same result."""

from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION, cooperatively, finish, finish_cooperatively
from tests.base.runtime.loop_iterations import turns_of


async def test_other_tasks_run_within_a_long_loop():
    async def items():
        return [each async for each in cooperatively(range(10 * ITEMS_PER_ITERATION))]

    assert await turns_of(items()) == (list(range(10 * ITEMS_PER_ITERATION)), 10)


async def test_a_generator_pauses_where_it_yields():
    def work():
        yield
        yield
        return "done"

    assert finish(work()) == "done"
    assert await turns_of(finish_cooperatively(work())) == ("done", 2)


async def test_metrics_of_thousands_of_partitions_are_rendered_in_turns():
    registry = Registry(max_series=10)
    registry.table("size", "Sizes.", ("topic",), lambda: (((str(n),), 1) for n in range(5010)))
    text, turns = await turns_of(registry.render_cooperatively())
    assert text == registry.render()
    assert 'size{topic="other"} 5000' in text
    assert turns >= 5
