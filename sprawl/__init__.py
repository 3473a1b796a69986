"""Sprawl: a Kafka-compatible broker.

From the bottom up, the packages are `base`, `storage`, `cluster`, `broker`, `node`, `admin`, `features` and
`intelligence`, `server` and `testing`. Each imports only those below it. `docs/architecture.md` describes them.
"""

__version__ = "0.10.0"

__path__.append(f"{__path__[0]}/_former_names")  # aliases of moved modules, such as `sprawl.alerts.rule` (decision 70)
