"""The types that brokers, HTTP routes, commands and the TUI exchange, with one module per subject.

Field names are part of the public interface. A field's default represents an older broker that does not send it. This
package imports nothing else from Sprawl.
"""
