"""Owns the processes, ports and waits of tests and tools. Read `sprawl_server.py` first; `plugin.py` serves pytest."""
