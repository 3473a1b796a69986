"""The Kafka wire protocol without I/O: messages, record batches and framing. It does not depend on Sprawl."""
