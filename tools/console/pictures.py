"""Takes the pictures of the console for the docs: `python -m tools.console.pictures docs/screens`."""

from __future__ import annotations

import argparse
import time
from pathlib import Path
from typing import Final
from urllib.parse import quote

from tools.console.browser import browser
from tools.console.pretended_cluster import PretendedCluster, served

SIZE: Final = 1280, 800
_COLUMNS: Final = quote('["value.order","value.items.article","value.total","value.currency"]')
PICTURES: Final = (
    ("console-overview", "#/", "kafka-1.example.com", False),
    ("console-messages", f"#/topics/orders.placed?columns={_COLUMNS}", "customer-1000", False),
    ("console-balancer", "#/balancer", "Busiest partitions", True),
)
"""Name, view, words that it shows once it is complete, and whether it is dark."""


def main() -> None:
    arguments = argparse.ArgumentParser(description=(__doc__ or "").partition(":")[0])
    arguments.add_argument("into", type=Path)
    directory = arguments.parse_args().into
    with served(PretendedCluster(now_ms=int(time.time() * 1000))) as url, browser() as page:
        for name, view, words, dark in PICTURES:
            page.resize(*SIZE, dark=dark)
            page.open(f"{url}/console/{view}")
            page.shows(words)
            if name == "console-messages":
                page.click(".records li:nth-child(4) .record")
                page.shows("Headers")
            page.picture(directory / f"{name}.png")


if __name__ == "__main__":
    main()
