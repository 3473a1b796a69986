"""Compression codecs, checked against independent libraries and malformed input."""

from __future__ import annotations

import gzip
import random
import resource
import struct
import subprocess
import sys
import zlib
from collections.abc import Callable

import lz4.frame
import pytest
import snappy
import zstandard
from hypothesis import given, settings
from hypothesis import strategies as st
from kafka.codec import lz4_decode, snappy_decode, snappy_encode

from sprawl_protocol import compression
from sprawl_protocol.compression import MAX_DECOMPRESSED, Codec, TooLargeError, compress, decompress
from sprawl_protocol.errors import ErrorCode, ProtocolError
from tests.api_errors import raises_code

MIB = 1024 * 1024


def unsnapped(block: bytes) -> bytes:
    """A raw snappy block by the format's description: Python's snappy packages all go through cramjam."""
    size = shift = pos = 0
    while True:
        byte, pos = block[pos], pos + 1
        size |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    out = bytearray()
    while pos < len(block):
        tag, pos = block[pos], pos + 1
        length = (tag >> 2) + 1
        if tag & 3 == 0:
            if length > 60:
                extra = length - 60
                length = int.from_bytes(block[pos : pos + extra], "little") + 1
                pos += extra
            out += block[pos : pos + length]
            pos += length
            continue
        if tag & 3 == 1:
            length = (tag >> 2 & 7) + 4
            offset = tag >> 5 << 8 | block[pos]
            pos += 1
        else:
            width = 2 if tag & 3 == 2 else 4
            offset = int.from_bytes(block[pos : pos + width], "little")
            pos += width
        for _ in range(length):
            out.append(out[-offset])
    assert len(out) == size
    return bytes(out)


def unframed(data: bytes, read_block: Callable[[bytes], bytes]) -> bytes:
    """Java's framing of snappy blocks."""
    assert data[:16] == b"\x82SNAPPY\x00" + struct.pack(">ii", 1, 1)
    out, pos = b"", 16
    while pos < len(data):
        (size,) = struct.unpack_from(">i", data, pos)
        out += read_block(data[pos + 4 : pos + 4 + size])
        pos += 4 + size
    return out


CODECS = [Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD]
JUDGES: dict[Codec, Callable[[bytes], bytes]] = {
    Codec.GZIP: gzip.decompress,
    Codec.SNAPPY: lambda data: unframed(data, unsnapped),
    Codec.LZ4: lz4.frame.decompress,
    Codec.ZSTD: lambda data: zstandard.ZstdDecompressor().decompressobj().decompress(data),
}
SAMPLES = {
    "nothing": b"",
    "a byte": b"x",
    "words": b"the quick brown fox jumps over the lazy dog " * 700,
    "zeros": bytes(300_000),
    "noise": random.Random(7).randbytes(200_000),
    "a block and a byte": b"ab" * 32768 + b"!",
}
texts = st.one_of(
    st.binary(max_size=5000), st.builds(lambda unit, n: unit * n, st.binary(max_size=40), st.integers(0, 4000))
)


@pytest.mark.parametrize("codec", list(Codec))
@given(data=texts)
@settings(max_examples=40)
def test_compressed_data_is_decompressed_unchanged(codec: Codec, data: bytes) -> None:
    assert decompress(codec, compress(codec, data)) == data


@pytest.mark.parametrize("name", SAMPLES)
@pytest.mark.parametrize("codec", CODECS)
def test_other_libraries_decompress_our_data(codec: Codec, name: str) -> None:
    assert JUDGES[codec](bytes(compress(codec, SAMPLES[name]))) == SAMPLES[name]


@pytest.mark.parametrize("name", SAMPLES)
@pytest.mark.parametrize(
    ("codec", "write"),
    [
        (Codec.GZIP, gzip.compress),
        (Codec.SNAPPY, snappy.compress),
        (Codec.SNAPPY, lambda data: snappy_encode(data, xerial_compatible=True)),
        (Codec.SNAPPY, lambda data: snappy_encode(data, xerial_compatible=False)),
        (Codec.LZ4, lz4.frame.compress),
        (Codec.LZ4, lambda data: lz4.frame.compress(data, block_linked=False, store_size=False)),
        (Codec.LZ4, lambda data: lz4.frame.compress(data, block_checksum=True, content_checksum=True)),
        (Codec.ZSTD, zstandard.ZstdCompressor().compress),
        (Codec.ZSTD, zstandard.ZstdCompressor(write_content_size=False, write_checksum=True).compress),
    ],
    ids=[
        "gzip",
        "snappy raw, as librdkafka",
        "snappy framed, as Java",
        "snappy raw, as kafka-python",
        "lz4 linked",
        "lz4 as librdkafka",
        "lz4 with checksums",
        "zstd",
        "zstd without size",
    ],
)
def test_data_compressed_by_other_libraries_is_decompressed(
    codec: Codec, write: Callable[[bytes], bytes], name: str
) -> None:
    assert decompress(codec, write(SAMPLES[name])) == SAMPLES[name]


def test_codecs_accept_any_buffer_type() -> None:
    data = SAMPLES["words"]
    for codec in CODECS:
        packed = bytes(compress(codec, memoryview(bytearray(data))))
        for wrapped in (packed, bytearray(packed), memoryview(b"--" + packed)[2:], memoryview(bytearray(packed))):
            assert decompress(codec, wrapped) == data


def test_lz4_blocks_are_independent_for_java_compatibility() -> None:
    for level in (None, 1, 12):
        packed = bytes(compress(Codec.LZ4, SAMPLES["words"] * 10, level))
        info = lz4.frame.get_frame_info(packed)
        assert not info["block_linked"]
        assert info["block_size"] == 64 * 1024
        assert lz4_decode(packed) == SAMPLES["words"] * 10


def test_snappy_is_written_as_java_does() -> None:
    packed = bytes(compress(Codec.SNAPPY, bytes(100_000)))
    blocks: list[bytes] = []
    unframed(packed, lambda block: blocks.append(unsnapped(block)) or b"")
    assert [len(block) for block in blocks] == [32768, 32768, 32768, 1696]
    assert snappy_decode(packed) == bytes(100_000)


@pytest.mark.parametrize("level", [None, 1, 9, 12, 17])
def test_lz4_frames_of_many_blocks_are_written_whole_at_every_level(level: int | None) -> None:
    data = SAMPLES["words"] * 10 + SAMPLES["noise"]
    assert lz4.frame.decompress(bytes(compress(Codec.LZ4, data, level))) == data


@pytest.mark.parametrize("codec", CODECS)
def test_truncated_compressor_output_is_detected(codec: Codec, monkeypatch: pytest.MonkeyPatch) -> None:
    half = bytes(compress(codec, SAMPLES["words"][:15_000]))
    monkeypatch.setattr(compression, "_compressed", lambda *_: half)
    with raises_code(ErrorCode.UNKNOWN_SERVER_ERROR, codec.name.lower(), "cramjam"):
        compress(codec, SAMPLES["words"])


@pytest.mark.parametrize(("codec", "low", "high"), [(Codec.GZIP, 1, 9), (Codec.LZ4, 9, 12), (Codec.ZSTD, -5, 19)])
def test_higher_compression_level_gives_smaller_output(codec: Codec, low: int, high: int) -> None:
    rng = random.Random(3)
    data = " ".join(f"user-{rng.randrange(500)} saw /page/{rng.randrange(90)}" for _ in range(4000)).encode()
    fast, small = compress(codec, data, low), compress(codec, data, high)
    assert len(small) < len(fast)
    assert decompress(codec, fast) == decompress(codec, small) == data


def test_gzip_level_minus_one_is_the_default() -> None:
    assert bytes(compress(Codec.GZIP, SAMPLES["words"], -1)) == bytes(compress(Codec.GZIP, SAMPLES["words"]))


# -- limits ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("codec", CODECS)
def test_highly_compressible_data_round_trips(codec: Codec) -> None:
    for data in (b"a" * 4 * MIB, b'{"level":"INFO","took":0}\n' * 200_000):
        packed = compress(codec, data)
        assert bytearray(decompress(codec, packed)) == data


@pytest.mark.parametrize("codec", CODECS)
def test_output_may_be_as_large_as_the_limit_and_not_larger(codec: Codec) -> None:
    for size in (1000, 100_000, 5 * MIB):
        packed = compress(codec, bytes(size))
        assert decompress(codec, packed, size) == bytes(size)
        with pytest.raises(TooLargeError, match=f"limit (of|is) {size - 1}"):
            decompress(codec, packed, size - 1)


def test_cve_2023_34455_snappy_block_declaring_four_gigabytes_is_rejected() -> None:
    with pytest.raises(TooLargeError, match="4294967295"):
        decompress(Codec.SNAPPY, b"\xff\xff\xff\xff\x0f" + b"\x00a")


BOMB = """
import resource, sys
from sprawl_protocol.compression import Codec, TooLargeError, decompress
data = sys.stdin.buffer.read()
before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
try:
    decompress(Codec(int(sys.argv[1])), data)
except TooLargeError:
    print((resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before) // 1024)
"""


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.ZSTD])
def test_cve_2023_34455_decompression_bomb_uses_bounded_memory(codec: Codec) -> None:
    """A gibibyte in one member or frame, measured in a separate process without other allocations."""
    packed = _gibibyte_of_zeros(codec)
    result = subprocess.run(
        [sys.executable, "-c", BOMB, str(int(codec))], input=packed, capture_output=True, check=True
    )
    assert int(result.stdout) <= MAX_DECOMPRESSED // MIB // 4


def _gibibyte_of_zeros(codec: Codec) -> bytes:
    piece = bytes(16 * MIB)
    if codec == Codec.ZSTD:
        zstd = zstandard.ZstdCompressor(level=1).compressobj()
        return b"".join(zstd.compress(piece) for _ in range(64)) + zstd.flush()
    gzip_ = zlib.compressobj(1, wbits=31)
    first, again = (gzip_.compress(piece) + gzip_.flush(zlib.Z_FULL_FLUSH) for _ in range(2))
    return first + 63 * again  # equal pieces are equal bytes behind a full flush; nobody gets as far as the checksum


# -- damage ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("codec", CODECS)
def test_decompress_rejects_truncated_input(codec: Codec) -> None:
    packed = bytes(compress(codec, SAMPLES["words"]))
    for length in (1, 5, 9, 15, 17, len(packed) // 2, len(packed) - 1):
        with pytest.raises(ProtocolError):
            decompress(codec, packed[:length])


@pytest.mark.parametrize("codec", [codec for codec in CODECS if codec != Codec.GZIP])
def test_decompress_rejects_trailing_bytes(codec: Codec) -> None:
    with pytest.raises(ProtocolError):
        decompress(codec, bytes(compress(codec, SAMPLES["words"])) + b"\0\0\0")


@pytest.mark.parametrize("codec", CODECS)
def test_decompress_rejects_empty_input(codec: Codec) -> None:
    with pytest.raises(ProtocolError):
        decompress(codec, b"")


@pytest.mark.parametrize("size", [-1, 0, 1000])
def test_decompress_rejects_an_invalid_snappy_block_length(size: int) -> None:
    with pytest.raises(ProtocolError, match=f"block declares {size}"):
        decompress(Codec.SNAPPY, b"\x82SNAPPY\x00" + struct.pack(">iii", 1, 1, size) + b"abc")


@pytest.mark.parametrize("codec", CODECS)
def test_fuzzed_input_decompresses_within_the_limit_or_raises_protocol_error(codec: Codec) -> None:
    """Mutated and made-up data: what comes out is right, or a `ProtocolError`, and never too large."""
    rng = random.Random(1)
    whole = [bytes(compress(codec, sample)) for sample in SAMPLES.values()]
    for _ in range(2000):
        data = bytearray(rng.choice(whole)) if rng.random() < 0.9 else bytearray(rng.randbytes(rng.randrange(60)))
        for _ in range(rng.randrange(4)):
            if data:
                data[rng.randrange(min(len(data), rng.choice([8, 30, 10**6])))] = rng.randrange(256)
        data = data[: rng.randrange(len(data) + 1)] if rng.random() < 0.2 else data
        try:
            assert len(decompress(codec, data, 500_000)) <= 500_000
        except ProtocolError as error:
            assert str(error)
        except BaseException:
            print(f"{codec.name} {data.hex()}")
            raise
    assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss < 2**31
