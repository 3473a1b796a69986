"""Decodes and encodes records in Avro, Protobuf and JSON Schema, by a registry that speaks Confluent's protocol.

Begin with `compiled.py`. `framing` finds the schema's id in a record, `registry` fetches the schema. `avro`, `protobuf`
and `json_schema` have one codec each. The settings are those of Confluent's clients.
"""
