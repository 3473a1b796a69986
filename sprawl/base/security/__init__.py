"""Authentication between nodes, and authorization. Pure checks, without I/O or clock."""
