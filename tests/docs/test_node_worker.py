"""The Node worker of the page on work queues, with a `fetch` that answers from a script."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "work-queue.md"
SCRIPTED = """
const statuses = [200, 503, 504, 409];
globalThis.setTimeout = (goOn) => goOn();
globalThis.fetch = async (address, { body }) => {
  console.log(address.split("/").pop(), JSON.parse(body).accept?.[0] ?? "-");
  if (!statuses.length) process.exit();
  return Response.json({ records: [{ key: "ada", value: "first", receipt: "r1" }] }, { status: statuses.shift() });
};
"""


@pytest.mark.needs("node")
def test_the_worker_sends_a_receipt_again_after_503_and_504_but_not_after_409():
    (source,) = re.findall(r"```js\n(.*?)```", PAGE.read_text(), re.DOTALL)
    command = ["node", "--input-type=module"]
    worker = subprocess.run(command, input=SCRIPTED + source, capture_output=True, text=True, check=True, timeout=60)
    assert worker.stdout.splitlines() == ["receive -", "ada first", *["acknowledge r1"] * 3, "receive -"]
