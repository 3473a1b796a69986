"""Seeded property tests: no flow control stalls, starves a client or leaks its budget. Read `traffic.py` first."""
