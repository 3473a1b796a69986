"""Parts of files go over real connections, in order with everything else."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import cast

import pytest

from sprawl.base.runtime import File
from sprawl.base.runtime.interface import FileTransport
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.runtime.real.file_parts import RealFilePart
from sprawl.base.runtime.real.files import RealFile
from sprawl.base.runtime.real.runtime import run

CONTENT = bytes(range(256)) * 64 * 1024
"""16 MB: more than the sockets between two ends hold."""


class Server(asyncio.Protocol):
    """Writes what `answers` says once the client is there."""

    def __init__(self, runtime: RealRuntime, answers: Callable[[Server], None]) -> None:
        self._runtime = runtime
        self._answers = answers
        self.paused = asyncio.Event()
        self.resumed = asyncio.Event()
        self.lost = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        files = self._runtime.network.zero_copy_transport(cast(asyncio.Transport, transport), self)
        assert files is not None
        self.files: FileTransport = files
        self.transport = cast(asyncio.Transport, files)
        self._answers(self)

    def pause_writing(self) -> None:
        self.paused.set()

    def resume_writing(self) -> None:
        self.resumed.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.files.on_connection_lost()
        self.lost.set()


def part(file: File, offset: int, size: int) -> RealFilePart:
    found = file.part(offset, size)
    if found is None:
        pytest.skip("this file system does not tell what is in memory")
    assert isinstance(found, RealFilePart)
    return found


def exchange(
    path: Path, answers: Callable[[Server, File], None], meanwhile: Callable[[Server, File], None] | None = None
) -> bytes:
    """Returns what a client gets that begins to read late. `meanwhile` is called while the socket is full."""

    async def main() -> bytes:
        runtime = RealRuntime()
        file = runtime.files.open(str(path / "log"), create=True)
        file.append([CONTENT])
        servers: list[Server] = []

        def serve() -> Server:
            servers.append(Server(runtime, lambda server: answers(server, file)))
            return servers[-1]

        listener = await runtime.network.listen(serve, "127.0.0.1", 0)
        reader, writer = await asyncio.open_connection("127.0.0.1", listener.port)
        try:
            async with asyncio.timeout(60):
                if meanwhile is not None:
                    while not servers:
                        await asyncio.sleep(0.001)
                    await servers[0].paused.wait()
                    meanwhile(servers[0], file)
                try:
                    got = await reader.read()
                except ConnectionError:
                    got = b""
                await servers[0].lost.wait()
        finally:
            writer.close()
            listener.close()
            file.close()
        return got

    return run(main())


def test_everything_arrives_in_order(tmp_path: Path) -> None:
    def answers(server: Server, file: File) -> None:
        parts = [b"head", part(file, 5, 3_000_000), b"between", part(file, 1000, len(CONTENT) - 1000), b"tail"]
        server.transport.writelines(parts)  # type: ignore[arg-type]
        server.transport.writelines([b"next"])
        server.transport.close()

    def meanwhile(server: Server, file: File) -> None:
        assert server.transport.get_write_buffer_size() > 0
        server.transport.writelines([part(file, 0, 10), b"last"])  # type: ignore[list-item]

    expected = b"head" + CONTENT[5:3_000_005] + b"between" + CONTENT[1000:] + b"tail" + b"next" + CONTENT[:10] + b"last"
    assert exchange(tmp_path, answers, meanwhile) == expected


def test_a_client_that_reads_gets_further_answers(tmp_path: Path) -> None:
    def answers(server: Server, file: File) -> None:
        server.transport.writelines([b"small"])
        server.transport.writelines([part(file, 0, len(CONTENT))])  # type: ignore[list-item]
        server.transport.close()

    seen: list[Server] = []
    assert exchange(tmp_path, answers, lambda server, _: seen.append(server)) == b"small" + CONTENT
    assert seen[0].resumed.is_set()


def test_bytes_that_left_the_page_cache_are_read_by_a_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cached = [True, True, False, True, False]  # the first two are asked when the part is made, and none for its start
    monkeypatch.setattr(RealFile, "is_cached", lambda *_: cached.pop(0) if cached else True)

    def answers(server: Server, file: File) -> None:
        server.transport.writelines([b"head", part(file, 0, len(CONTENT)), b"tail"])  # type: ignore[list-item]
        server.transport.close()

    assert exchange(tmp_path, answers) == b"head" + CONTENT + b"tail"
    assert not cached


def test_a_truncated_part_ends_the_connection(tmp_path: Path) -> None:
    def answers(server: Server, file: File) -> None:
        server.transport.writelines([part(file, 0, len(CONTENT))])  # type: ignore[list-item]

    def meanwhile(server: Server, file: File) -> None:
        file.truncate(len(CONTENT) // 2)
        file.append([bytes(len(CONTENT) // 2)])

    got = exchange(tmp_path, answers, meanwhile)
    assert len(got) < len(CONTENT)
    assert CONTENT.startswith(got), "nothing that was written later"


def test_a_part_keeps_a_closed_file_open(tmp_path: Path) -> None:
    async def main() -> None:
        file = RealRuntime().files.open(str(tmp_path / "log"), create=True)
        file.append([b"content"])
        assert isinstance(file, RealFile)
        descriptor = file._fd
        held = part(file, 3, 4)
        file.close()
        assert held.read() == b"tent"
        del held
        with pytest.raises(OSError):
            os.fstat(descriptor)

    run(main())
