"""Measures partition load. Each leader reports it once a minute, and the active controller aggregates it.

`meter` converts counters to rates. `report` encodes one minute of a broker's load as a `__sprawl_load` record.
`present` combines the latest reports, and `costs` learns how traffic translates into utilization. The package has no
I/O and no clock. `meter` and `report.pack` avoid NumPy, so that only the controller imports it.
"""
