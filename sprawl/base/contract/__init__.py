"""The types that nodes, HTTP routes, commands and screens exchange, with one module for each subject.

The names of fields are released. A field's default stands for an older node, which does not send the field.
This package imports nothing else of Sprawl.
"""
