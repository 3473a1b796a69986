"""The entry point of `sprawl-admin`. The command tree is in `application.py`."""

from __future__ import annotations

import sys

from sprawl.admin.application import app as app
from sprawl.admin.output import accept_all_characters
from sprawl.base.runtime import collector


def main() -> None:
    collector.tune_for_command()
    accept_all_characters()
    try:
        app()
    except OSError as problem:  # the disk under standard output is full
        sys.stdout = None  # or Python would flush it once more, and complain
        sys.exit(f"Error: {problem}")


if __name__ == "__main__":
    main()
