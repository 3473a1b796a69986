"""Optional features: cluster links, Iceberg tables, SQL, delay topics, key erasure and schema validation.

The core packages (`broker` and below) never import them. `sprawl.node.wiring` connects each feature to a broker, and
imports most of its code on first use (decision 36).
"""
