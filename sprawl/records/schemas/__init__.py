"""Decodes and encodes records in Avro, Protobuf and JSON Schema, using a Confluent-compatible schema registry.

Start with `compiled.py`. `framing` finds the schema ID in a record, and `registry` fetches the schema. `avro`,
`protobuf` and `json_schema` have one codec each, and `connect` reads Kafka Connect's types. The settings are those of
Confluent's clients.
"""
