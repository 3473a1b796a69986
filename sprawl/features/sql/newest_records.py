"""Finds the latest record of each key for `latest()`.

Keys are compared by decoded value, across schema versions and even if they are masked for the query's user. This
therefore runs before the query, in a database that the query cannot access.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import duckdb
import pyarrow as pa

from sprawl.base.schemas.compiled import SchemaCodec
from sprawl.base.schemas.errors import SchemaError
from sprawl.base.schemas.framing import Framed, RecordPart, SchemaId, unframe
from sprawl.broker.reading.key_identities import KeyIdentities
from sprawl.broker.reading.loaded_codecs import LoadedCodecs, is_undecided
from sprawl.features.sql.locked_database import open_connection, rows_of

HIDDEN_KEYS: Final = pa.schema([("p", pa.int32()), ("o", pa.int64()), ("k", pa.binary()), ("h", pa.binary())])
"""Partition, offset, key, and the header that names the key's schema, which may be empty."""
_IDENTITIES: Final = pa.schema([("k", pa.binary()), ("h", pa.binary()), ("identity", pa.binary())])
_KEYS: Final = """
    CREATE VIEW keys AS SELECT *, CASE
        WHEN h <> '' THEN h
        WHEN k < '\\x01'::BLOB AND octet_length(k) > 5 THEN k[1:5]
        WHEN k >= '\\x01'::BLOB AND k < '\\x02'::BLOB AND octet_length(k) > 17 THEN k[1:17]
        ELSE ''::BLOB END AS naming
    FROM (
        SELECT r.p, r.o, r.t, coalesce(hidden.k, r.k) AS k, coalesce(hidden.h, r.h, ''::BLOB) AS h FROM (
            SELECT kafka.partition AS p, kafka.offset AS o, kafka.timestamp AS t, kafka.key AS k, [
                header['value'] FOR header IN kafka.headers IF header['name'] = '{header}' AND header['value'] <> ''
            ][-1] AS h FROM ({rows})
        ) AS r LEFT JOIN hidden USING (p, o)
    )
"""
"""`naming` has the bytes that name the key's schema, as `sprawl/base/schemas/framing.py` describes them."""
_NEWEST: Final = """
    SELECT arg_max(p, (t, p, o)) AS p, arg_max(o, (t, p, o)) AS o FROM (
        SELECT coalesce(identity, k) AS key, p, max(o) AS o, arg_max(t, o) AS t
        FROM keys LEFT JOIN identities USING (k, h) WHERE k IS NOT NULL GROUP BY ALL
    ) GROUP BY key
"""
"""The rule of `broker/reading/key_order.py`."""
_AS_WRITTEN: Final = (
    "SET disabled_optimizers = 'join_order,build_side_probe_side'; SET preserve_insertion_order = false"
)
"""DuckDB does not know the sizes of Arrow's tables, and would keep all records in memory to join them with no rows."""
_ROWS_AT_ONCE: Final = 10_000


@dataclass(frozen=True, slots=True)
class NewestRecords:
    places: pa.Table
    """Partition `p` and offset `o` of each key's newest record."""
    without_key: int
    problem: str
    """Reason why one key may count as several."""


class KeyVersions:
    def __init__(self, files: Sequence[str], rows: pa.Table, hidden: pa.Table, memory_bytes: int) -> None:
        """Loads the records' keys into DuckDB. `hidden` has the columns of `HIDDEN_KEYS`. Raises `duckdb.Error`."""
        self._connection = open_connection(memory_bytes)
        self._connection.execute(_AS_WRITTEN)
        self._connection.register("records", rows)
        self._connection.register("hidden", hidden)
        self._connection.execute(_KEYS.format(rows=rows_of("records", files), header=RecordPart.KEY.header))
        namings = self._connection.execute("SELECT DISTINCT naming FROM keys WHERE k IS NOT NULL ORDER BY 1").fetchall()
        self._namings: list[bytes] = [naming for (naming,) in namings if naming] if len(namings) > 1 else []
        """Empty if all keys are of one kind, so that their bytes tell them apart."""

    def newest(self, codecs: LoadedCodecs) -> NewestRecords:
        """Finds the latest record of each key. Raises `SchemaNeeded`, `duckdb.Error`."""
        known: dict[SchemaId, SchemaCodec] = {}
        namings = []
        problem = ""
        for naming in self._namings:
            try:
                schema = _framed(b"", naming).schema
                known[schema] = codecs.codec(RecordPart.KEY, schema)
                namings.append(naming)
            except SchemaError as failure:
                problem = str(failure) if is_undecided(failure) else problem
        identities = KeyIdentities(known)
        if identities.has_unmatched_fields:
            problem = "some versions of the key schema lack fields that have no default"
        self._connection.register("identities", self._identities(identities, namings))
        places = self._connection.sql(_NEWEST).to_arrow_table()
        [(without_key,)] = self._connection.execute("SELECT count(*) FROM keys WHERE k IS NULL").fetchall()
        return NewestRecords(places, without_key, problem)

    def _identities(self, identities: KeyIdentities, namings: Sequence[bytes]) -> pa.Table:
        batches = []
        if namings:
            keys: duckdb.DuckDBPyConnection = self._connection.execute(
                "SELECT DISTINCT k, h FROM keys WHERE k IS NOT NULL AND list_contains($1, naming)", [namings]
            )
            while some := keys.fetchmany(_ROWS_AT_ONCE):
                rows = []
                for key, header in some:
                    with suppress(SchemaError):  # the key only begins like one with a schema
                        rows.append({"k": key, "h": header, "identity": identities.of(_framed(key, header))})
                batches.append(pa.RecordBatch.from_pylist(rows, _IDENTITIES))
        return pa.Table.from_batches(batches, _IDENTITIES)

    def close(self) -> None:
        self._connection.close()


def _framed(key: bytes, header: bytes) -> Framed:
    """Splits a key into its schema ID and its payload. Raises `NotFramed`."""
    return unframe(RecordPart.KEY, key, [(RecordPart.KEY.header, header)])
