"""Trials with thousands of TLS clients: `python -m tools.fleet stalls|restart`. They need Linux and Go."""
