"""Reads and writes the contents of users' records, for brokers and commands.

`schemas` decodes and encodes Avro, Protobuf and JSON Schema, and `reading` applies them to stored batches, within
limits and with masks. Start with `reading/reader.py`.
"""
