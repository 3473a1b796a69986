"""A relay that lets a broker announce only the API versions of Redpanda. Batches and errors stay the broker's."""

from __future__ import annotations

import socket
import socketserver
import struct
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

from sprawl_protocol.api import ApiKey
from sprawl_protocol.messages import ApiVersionsResponse

WITHOUT_TOPIC_IDS = {
    ApiKey.PRODUCE: 7,
    ApiKey.FETCH: 11,
    ApiKey.LIST_OFFSETS: 4,
    ApiKey.METADATA: 8,
    ApiKey.OFFSET_COMMIT: 8,
    ApiKey.OFFSET_FETCH: 7,
    ApiKey.FIND_COORDINATOR: 3,
    ApiKey.JOIN_GROUP: 6,
    ApiKey.HEARTBEAT: 4,
    ApiKey.LEAVE_GROUP: 4,
    ApiKey.SYNC_GROUP: 4,
    ApiKey.DESCRIBE_GROUPS: 5,
    ApiKey.LIST_GROUPS: 4,
    ApiKey.API_VERSIONS: 3,
    ApiKey.CREATE_TOPICS: 6,
    ApiKey.DELETE_TOPICS: 4,
    ApiKey.DELETE_RECORDS: 2,
    ApiKey.INIT_PRODUCER_ID: 3,
    ApiKey.OFFSET_FOR_LEADER_EPOCH: 4,
    ApiKey.DESCRIBE_ACLS: 1,
    ApiKey.DESCRIBE_CONFIGS: 4,
    ApiKey.DESCRIBE_LOG_DIRS: 2,
    ApiKey.CREATE_PARTITIONS: 3,
    ApiKey.DELETE_GROUPS: 2,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: 1,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: 0,
    ApiKey.OFFSET_DELETE: 0,
    ApiKey.DESCRIBE_CLIENT_QUOTAS: 1,
    ApiKey.DESCRIBE_PRODUCERS: 0,
    ApiKey.DESCRIBE_TRANSACTIONS: 0,
    ApiKey.LIST_TRANSACTIONS: 0,
}
"""The highest versions of Redpanda 24.3."""
WITH_TOPIC_IDS = {**WITHOUT_TOPIC_IDS, ApiKey.FETCH: 13, ApiKey.METADATA: 12, ApiKey.DESCRIBE_CLUSTER: 0}


class RedpandaRelay(socketserver.ThreadingTCPServer):
    daemon_threads = True
    broker = ""
    """Address of the broker, which must advertise the relay's `address`."""
    versions: Mapping[ApiKey, int] = WITH_TOPIC_IDS

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.server_address[1]}"


class _RelayedConnection(socketserver.BaseRequestHandler):
    server: RedpandaRelay

    def handle(self) -> None:
        self.asked_versions: dict[bytes, int] = {}
        """Versions of ApiVersions requests, by their correlation ids."""
        with (
            suppress(OSError),
            socket.create_connection(("127.0.0.1", int(self.server.broker.split(":")[1]))) as broker,
        ):
            threading.Thread(target=self.pass_requests, args=(broker,), daemon=True).start()
            for frame in _frames(broker):
                answer = self.lowered(frame) if frame[:4] in self.asked_versions else frame
                self.request.sendall(struct.pack(">i", len(answer)) + answer)

    def pass_requests(self, broker: socket.socket) -> None:
        with suppress(OSError):
            for frame in _frames(self.request):
                key, version = struct.unpack_from(">hh", frame)
                if key == ApiKey.API_VERSIONS:
                    self.asked_versions[frame[4:8]] = version
                elif version > self.server.versions.get(key, -1):
                    break  # as a broker does
                broker.sendall(struct.pack(">i", len(frame)) + frame)
            broker.shutdown(socket.SHUT_RDWR)

    def lowered(self, frame: bytes) -> bytes:
        version = self.asked_versions.pop(frame[:4])
        offered = ApiVersionsResponse.parse(memoryview(frame)[4:], version).api_keys
        kept = [api for api in offered if api.api_key in self.server.versions]
        for api in kept:
            api.max_version = min(api.max_version, self.server.versions[api.api_key])
        return frame[:4] + bytes(ApiVersionsResponse(api_keys=kept).encode(version))


def _frames(connection: socket.socket) -> Iterator[bytes]:
    with connection.makefile("rb") as stream:
        while len(size := stream.read(4)) == 4:
            yield stream.read(int.from_bytes(size))


@contextmanager
def redpanda_relay() -> Iterator[RedpandaRelay]:
    with RedpandaRelay(("127.0.0.1", 0), _RelayedConnection) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.05,)).start()
        try:
            yield relay
        finally:
            relay.shutdown()
