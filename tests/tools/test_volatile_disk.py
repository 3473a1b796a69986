from random import Random

from tools.chaos.volatile_disk import VolatileImage

SECTORS = 64
SIZE = SECTORS * 4096


def test_a_power_failure_keeps_flushed_writes_and_a_part_of_the_others():
    versions = set()
    for seed in range(20):
        image = VolatileImage(SIZE, Random(seed))
        image.write(0, b"a" * SIZE)
        image.flush()
        image.flushes_left = 0
        image.write(0, b"b" * SIZE)
        image.write(0, b"c" * SIZE)
        image.flush()
        assert not image.has_power
        image.power_on((512, 4096))
        versions |= {image.data[start : start + 512] for start in range(0, SIZE, 512)}
    assert versions == {b"a" * 512, b"b" * 512, b"c" * 512}
