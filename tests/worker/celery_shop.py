"""A Celery application that names Sprawl only in its URL. Its tasks append to the file in `SHOP_LOG`."""

import os
import time
from pathlib import Path

from celery import Celery

app = Celery("shop", broker=os.environ["SHOP_URL"])
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
LOG = Path(os.environ["SHOP_LOG"])


def record(line: str) -> None:
    with LOG.open("a") as log:
        log.write(f"{line}\n")


@app.task(name="mail", bind=True)
def mail(task, name: str, failures: int = 0) -> None:
    if task.request.retries < failures:
        raise task.retry(countdown=0.1)
    record(name)


@app.task(name="video")
def video(name: str) -> None:
    """Runs until the test creates a file."""
    record(f"{name} started")
    while not LOG.with_name("go").exists():
        time.sleep(0.02)
    record(f"{name} finished")
