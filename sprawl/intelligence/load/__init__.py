"""Measures the load of partitions: each leader counts it and reports it once a minute, and the active controller
collects it.

`meter` converts counts to rates. `report` encodes one minute of a node as a record of `__sprawl_load`. `present`
combines the latest reports, and `costs` learns how full traffic makes a node. No I/O, no clock. `meter` and
`report.pack` do without numpy, so that only the controller imports it.
"""
