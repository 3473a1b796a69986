"""The project's own contracts for import-linter, which `make lint` runs. `pyproject.toml` configures them."""
