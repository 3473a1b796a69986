"""The single path by which commands, the HTTP API, queues, SQL, tables and validation read users' records.

Start with `reader.py`. `batches.py` iterates over stored batches in small pieces, and `budget.py` limits memory.
`subjects.py` and `loaded_codecs.py` find a record's schema, and `wanted_key.py` recognizes a key in any schema.
`topic_mask.py` masks fields, and `quota.py` charges the user. A record that cannot be read is replaced by a `LeftOut`.
"""
