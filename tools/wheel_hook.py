"""Adds the compiled data path to a wheel, where a C compiler is present. Hatchling loads this file by its path."""

from __future__ import annotations

import subprocess
import sys
import tomllib
from importlib.metadata import files
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class CompilingHook(BuildHookInterface):
    def dependencies(self) -> list[str]:
        """Returns the compiler's packages, which an installer then adds to the environment of the build."""
        command = [sys.executable, "-c", "from tools.compiled import obstacle; raise SystemExit(bool(obstacle()))"]
        can_compile = subprocess.run(command, cwd=self.root, check=False).returncode == 0
        project = tomllib.loads(Path(self.root, "pyproject.toml").read_text(encoding="utf-8"))["project"]
        return project["optional-dependencies"]["compile"] if can_compile else []

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":  # runs the checkout, so that every edit counts
            return
        command = [sys.executable, "-m", "tools.compiled"]
        build = subprocess.run(command, cwd=self.root, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()
        if not build:  # the tool has printed the reason, and the plain wheel works
            return
        for extension in sorted(Path(build).rglob("*.so")):
            build_data["force_include"][str(extension)] = extension.relative_to(build).as_posix()
        # The extension modules contain mypyc's runtime.
        (notice,) = [file for file in files("mypy") or () if file.match("*.dist-info/licenses/LICENSE")]
        build_data["extra_metadata"][str(notice.locate())] = "mypyc.LICENSE"
        build_data["pure_python"] = False
        build_data["infer_tag"] = True
