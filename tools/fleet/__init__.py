"""Trials with thousands of TLS clients: `python -m tools.fleet stalls|memory|restart`. They need Linux and Go."""
