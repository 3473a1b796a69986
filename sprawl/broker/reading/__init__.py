"""The one way to read users' records, for commands, the HTTP API, queues, SQL, tables and validation.

Read `reader.py` first. `batches.py` walks stored batches in small pieces, and `budget.py` has the limits of memory.
`subjects.py` and `loaded_codecs.py` find a record's schema, and `wanted_key.py` finds a key in any schema.
`topic_mask.py` hides fields, and `quota.py` charges the user. A record that cannot be read becomes a `LeftOut`.
"""
