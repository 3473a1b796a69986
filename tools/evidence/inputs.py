"""Finds the files on which a trial's result depends: the product, and the tools that the trial uses."""

from __future__ import annotations

import ast
import hashlib
import re
import subprocess
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

_PRODUCT: Final = ("sprawl/", "protocol/", "deploy/", "pyproject.toml")
_TEST_SUITES: Final = ("tests/", "compat_tests/", "tools/", ".ci/", "Makefile")
_OWN_FILES: Final = "tools/evidence/"
"""Contains the results and their explanations, which must not outdate themselves."""
_MODULE: Final = re.compile(r"tools(\.\w+)+")


class TrialInputs:
    """The inputs of one command, as they are in the working tree of the checkout `top`."""

    def __init__(self, top: Path, command: str) -> None:
        self._top = top
        self._command = command
        listed = self._git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
        self._all_files = {name for name in listed if _is_code(top / name) and not name.startswith(_OWN_FILES)}

        prefixes = _PRODUCT + _TEST_SUITES if command.startswith("make ") else _PRODUCT
        self.files = {name for name in self._all_files if name.startswith(prefixes)}
        if module := _MODULE.search(command):
            self.files |= self._tool_files(module[0])

    def fingerprint(self) -> str:
        digest = hashlib.sha256(self._command.encode())
        for name in sorted(self.files):
            digest.update(name.encode() + hashlib.sha256((self._top / name).read_bytes()).digest())
        return digest.hexdigest()[:16]

    def commit(self) -> str:
        """Returns the current commit, with `-dirty` if one of the inputs differs from it."""
        changed = self._git("diff", "-z", "--name-only", "HEAD") + self._git(
            "ls-files", "-z", "-o", "--exclude-standard"
        )
        is_dirty = any(name in self.files or name.startswith(_PRODUCT) for name in changed.split("\0"))
        return self._git("rev-parse", "--short", "HEAD").strip() + "-dirty" * is_dirty

    def _tool_files(self, module: str) -> set[str]:
        """Returns the program's own package, all tools that it imports or starts, and the data files beside them."""
        package = "/".join(module.split(".")[:2])
        pending = {name for name in self._all_files if name.startswith((f"{package}/", f"{package}."))}
        files: set[str] = set()
        while pending:
            name = pending.pop()
            files.add(name)
            if name.endswith(".py"):
                for used in _used_modules((self._top / name).read_text("utf-8")):
                    path = used.replace(".", "/")
                    pending |= {f"{path}.py", f"{path}/__init__.py", f"{path}/__main__.py"} & self._all_files - files

        directories = tuple({f"{Path(name).parent}/" for name in files} - {"tools/"})
        return files | {name for name in self._all_files if name.startswith(directories) and not name.endswith(".py")}

    def _git(self, *arguments: str) -> str:
        return subprocess.run(["git", *arguments], cwd=self._top, capture_output=True, text=True, check=True).stdout


def _is_code(path: Path) -> bool:
    """The console has symbolic links to pages of the manual, whose wording affects no trial."""
    return path.is_file() and not path.is_symlink()


@cache
def _used_modules(source: str) -> list[str]:
    return [name for node in ast.walk(ast.parse(source)) for name in _names_in(node) if _MODULE.fullmatch(name)]


def _names_in(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.Import():
            yield from (alias.name for alias in node.names)
        case ast.ImportFrom(module=str(module)):
            yield module
            yield from (f"{module}.{alias.name}" for alias in node.names)
        case ast.Constant(value=str(text)):
            yield text  # as in [sys.executable, "-m", "tools.chaos.switch"]
