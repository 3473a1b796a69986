"""The compiled build: it behaves as its source does, and reaches users through wheels."""
