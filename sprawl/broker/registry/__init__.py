"""The schema registry of the cluster: Confluent's REST API, with its schemas in the compacted topic `_schemas`.

Begin with `service.py`. `state.py` is what the topic's records say, `changes.py` decides on new ones, and `rest.py`
names the operations. `formats.py` leads to the rules of Avro, JSON Schema and Protobuf. None of these four does I/O.
"""
