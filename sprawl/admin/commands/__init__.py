"""The commands of `sprawl-admin`, one module per noun.

They parse options and print results; the logic is in `sprawl.operations`.
"""
