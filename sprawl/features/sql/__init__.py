"""SQL on topics. DuckDB runs in a separate process, which receives only the records that a query needs.

Start with `service.py`. It resolves the topics of a query, reads them (`topic_records.py`), and passes the records to
the process (`query_process.py`). `statement.py` and `locked_database.py` enforce the limits of a query, and
`topic_report.py` reports what is missing from a result.
"""

from typing import Final

from sprawl.base.contract.manifests import CommandEntry, FeatureManifest, HelpSection

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:SqlFeature",
    requires=("sprawl.features.tables",),
    routes=(f"{__name__}.routes:SqlRoutes",),
    commands=(
        CommandEntry("sql", f"{__name__}.commands", HelpSection.DATA, "Query topics with SQL.", has_verbs=False),
    ),
)
