"""Evaluates the console's JavaScript modules with Node.js."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import sprawl.server.console

STATIC = Path(sprawl.server.console.__file__).with_name("static")


def computed(expression: str, value: Any, module: str = "views/sql_result.mjs") -> Any:
    script = f"""
        globalThis.window = {{ matchMedia: () => ({{}}) }};
        const module = await import(process.argv[1]);
        const value = JSON.parse(process.argv[2]);
        const result = module.{expression};
        console.log(JSON.stringify(result instanceof Map ? [...result] : result));
    """
    command = ["node", "--input-type=module", "--eval", script, (STATIC / module).as_uri(), json.dumps(value)]
    return json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
