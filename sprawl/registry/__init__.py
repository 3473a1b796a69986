"""The built-in schema registry, which serves Confluent's REST API and stores schemas in the compacted `_schemas` topic.

Start with `service.py`. `state.py` is the state that the topic's records produce, `changes.py` decides on new records,
and `rest.py` defines the operations. `formats.py` dispatches to the rules of Avro, JSON Schema and Protobuf. None of
these four does I/O.
"""
