"""Optional features: cluster links, Iceberg tables, SQL, delay topics, key erasure and schema validation.

Each folder holds all of a feature: `feature.py` connects it to a broker, and `routes.py`, `commands.py`, `alerts.py`
and `metrics.py` are its front ends. The `MANIFEST` in its `__init__.py` lists them. The core never imports a feature,
and a feature imports most of its own code on first use (docs/inside/runtime.md#late-imports).
"""
