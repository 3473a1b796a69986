"""Writes topics as Apache Iceberg tables: Parquet files and metadata in a bucket or a directory.

`writer` consumes a topic, `converter` turns its records into Parquet files in a separate process, and `iceberg` commits
the files. Start with `writer/table_writer.py`, and with `writer/upserts.py` for tables of current rows.
"""

from typing import Final

from sprawl.base.contract.manifests import CommandEntry, FeatureManifest, HelpSection

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:TablesFeature",
    routes=(f"{__name__}.routes:TableRoutes",),
    http_services=(f"{__name__}.catalog_http:TablesHttp",),
    alerts=f"{__name__}.alerts",
    commands=(
        CommandEntry("table", f"{__name__}.commands", HelpSection.DATA, "Write a topic as an Apache Iceberg table."),
    ),
)
