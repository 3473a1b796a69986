"""Emulates Kafka's command-line tools, with their flags and output, for existing scripts.

Their names are only installed by `sprawl-admin shims install DIR`.
"""
