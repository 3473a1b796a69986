"""Compiles the data path with mypyc, and prints the directory of the build: `python -m tools.compiled`.

A build is a copy of both packages in `build/compiled`, with an extension module beside each compiled source. Programs
use it through `PYTHONPATH`. Its name is a hash of all files in the copy, so an edit leads to another build, and the
checkout itself never holds a compiled file. Nothing is printed if there is no C compiler, or with `SPRAWL_COMPILE=0`.
With `SPRAWL_COMPILE=trained`, GCC compiles twice, and optimizes by a profile of `tools.bench.lockstep`.
See docs/inside/runtime.md#the-compiled-data-path.
"""

from __future__ import annotations

import argparse
import compileall
import contextlib
import hashlib
import io
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.harness.built_once import built_once, place_of

if TYPE_CHECKING:
    from setuptools import Extension

MODULES: Final = """
    sprawl.broker.any_node.fetch
    sprawl.broker.any_node.fetch_turns
    sprawl.broker.any_node.former_leader
    sprawl.broker.any_node.leader_sessions
    sprawl.broker.any_node.produce
    sprawl.broker.any_node.relay
    sprawl.node.collectors.traffic
    sprawl.base.config.append_rules
    sprawl.tiers.diskless.replica
    sprawl.broker.handlers.boundary_offsets
    sprawl.broker.handlers.fetch
    sprawl.broker.handlers.offsets
    sprawl.broker.handlers.produce
    sprawl.broker.partitions.append
    sprawl.broker.partitions.fetch_requests
    sprawl.broker.partitions.fetch_sessions
    sprawl.broker.partitions.fetcher
    sprawl.broker.partitions.followed
    sprawl.broker.partitions.insync
    sprawl.broker.partitions.leader_moves
    sprawl.broker.partitions.open_partitions
    sprawl.broker.partitions.partition
    sprawl.broker.partitions.rejected_batches
    sprawl.broker.partitions.replica
    sprawl.broker.partitions.throttle
    sprawl.broker.partitions.topic_traffic
    sprawl.broker.partitions.waiting
    sprawl.broker.partitions.watchers
    sprawl.broker.pending.pending_fetch
    sprawl.broker.pending.produce_answer
    sprawl.broker.pending.read_scheduler
    sprawl.broker.pending.request_timeouts
    sprawl.broker.pending.slow_reads
    sprawl.cluster.raft.idle_fetch
    sprawl.base.reporting.consumer_traffic
    sprawl.base.reporting.producer_traffic
    sprawl.base.runtime.build
    sprawl.base.runtime.sync_meter
    sprawl.records.schemas.avro_binary
    sprawl.storage.log.checkpoints
    sprawl.storage.files.epochs
    sprawl.storage.log.flusher
    sprawl.storage.wal.generation
    sprawl.storage.log.log
    sprawl.storage.log.log_core
    sprawl.storage.files.producer_state
    sprawl.storage.files.producers
    sprawl.storage.log.recent_places
    sprawl.storage.log.round
    sprawl.storage.files.segment
    sprawl.storage.files.segments
    sprawl.storage.log.syncing
    sprawl.storage.log.tail
    sprawl.storage.files.transactions
    sprawl.storage.log.write_ahead
    sprawl.storage.wal.write_ahead_frames
    sprawl.storage.log.writing
    sprawl.base.wire.connection
    sprawl.base.wire.dispatch
    sprawl.base.wire.fair_queue
    sprawl.base.wire.flow_control
    sprawl.base.wire.memory
    sprawl.base.wire.pacing
    sprawl.base.wire.pipeline
    sprawl.base.wire.produce_window
    sprawl.base.wire.scheduler
    sprawl.base.wire.tls_channel
    sprawl_protocol.asking
    sprawl_protocol.batches
    sprawl_protocol.buffers
    sprawl_protocol.contents
    sprawl_protocol.field_io
    sprawl_protocol.framing
    sprawl_protocol.produced
    sprawl_protocol.produced_compression
    sprawl_protocol.record_parser
    sprawl_protocol.rows.base
    sprawl_protocol.rows.classes
    sprawl_protocol.rows.codec
    sprawl_protocol.topic_rules
    sprawl_protocol.work_limit
""".split()  # noqa: SIM905
"""The modules that every batch passes, those that inherit from their classes, and the byte loops of all readers.

`python -m tools.bench.lockstep --compiled --by module` shows what is left to the interpreter."""

SWITCH: Final = "SPRAWL_COMPILE"
TRAINED: Final = "trained"
_TOP: Final = Path(__file__).resolve().parents[1]
_CACHE: Final = "build/compiled"
_PACKAGES: Final = {"sprawl": "sprawl", "sprawl_protocol": "protocol/sprawl_protocol"}
_MYPY_OPTIONS: Final = (
    "--config-file=",
    "--follow-imports=silent",
    # Libraries count as untyped, so that the C code is the same wherever it is made.
    "--no-site-packages",
    "--ignore-missing-imports",
)
_RECORDING: Final = ("-fprofile-generate",)
_USING_PROFILE: Final = (
    "-fprofile-use",
    "-fprofile-correction",  # threads count without locks
    "-fprofile-partial-training",  # functions that the training has not run are still optimized for speed
    "-flto=auto",
    "-fno-plt",
)


class CompilerError(Exception):
    """mypyc or the C compiler has refused the source."""


def _c_compiler() -> list[str]:
    command = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    return [*command, f"-I{sysconfig.get_path('include')}"]


def obstacle() -> str | None:
    """Returns the reason why nothing is compiled here, or None."""
    if os.environ.get(SWITCH) == "0":
        return f"{SWITCH} is 0"
    compiler = _c_compiler()
    trial = [*compiler, "-fsyntax-only", "-x", "c", "-"]
    try:
        tried = subprocess.run(trial, input=b"#include <Python.h>\n", capture_output=True, check=False)
    except OSError:
        return f"there is no C compiler '{compiler[0]}' (on Debian and Ubuntu, install gcc and python3-dev)"
    if tried.returncode:
        return f"'{compiler[0]}' cannot read Python's headers (on Debian and Ubuntu, install python3-dev)"
    return None


def existing_build() -> Path | None:
    """Returns the build that `main` would print, if it is already complete. Runs no compiler."""
    try:
        toolchain = _toolchain("2", trained=os.environ.get(SWITCH) == TRAINED)
    except CompilerError:
        return None
    build = place_of(_TOP / _CACHE, [Path(__file__)], _identity(_sources(_TOP), toolchain))
    return build if build.exists() else None


def compiled_build(top: Path = _TOP, optimization: str = "2", *, trained: bool = False) -> Path:
    """Returns the build of the sources below `top` as they are now; a new one is made. Raises `CompilerError`."""
    cache = top / _CACHE
    toolchain = _toolchain(optimization, trained=trained)
    sources = _sources(top)  # read once, so that an edit during the build cannot get into it

    def build(tree: Path) -> None:
        print("Compiling the data path, which takes a few minutes. SPRAWL_COMPILE=0 turns this off.", file=sys.stderr)
        for name, content in sources.items():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            (tree / name).write_bytes(content)
        compile_c = partial(_compile_trained, tree) if trained else _compile_c
        extensions = _extensions(tree, cache / "extensions", optimization, toolchain, compile_c)
        shutil.copytree(extensions, tree, dirs_exist_ok=True)
        compileall.compile_dir(tree, quiet=1)  # otherwise the first start with this build takes seconds longer

    return built_once(cache, [Path(__file__)], build, _identity(sources, toolchain))


def _toolchain(optimization: str, *, trained: bool) -> str:
    try:
        return f"{sys.version} {sysconfig.get_platform()} mypy {version('mypy')} -O{optimization} {trained=}"
    except PackageNotFoundError:
        raise CompilerError("mypy is not installed: install Sprawl with the extra 'compile'") from None


def _sources(top: Path) -> dict[Path, bytes]:
    return {
        Path(package, path.relative_to(top / folder)): path.read_bytes()
        for package, folder in _PACKAGES.items()
        for path in sorted((top / folder).rglob("*"))
        if "__pycache__" not in path.parts and path.is_file()
    }


def _identity(sources: Mapping[Path, bytes], toolchain: str) -> str:
    digests = [f"{name} {hashlib.sha256(content).hexdigest()}" for name, content in sources.items()]
    return f"{toolchain} {MODULES} {digests}"


def _extensions(
    tree: Path, cache: Path, optimization: str, toolchain: str, compile_c: Callable[[list[Extension], Path], None]
) -> Path:
    """Returns a directory with the extension modules. The C compiler only runs if an edit has changed the C code."""
    from mypyc.build import mypycify

    paths = [module.replace(".", "/") + ".py" for module in MODULES]
    with tempfile.TemporaryDirectory(dir=tree.parent) as scratch, contextlib.chdir(tree):
        try:
            with contextlib.redirect_stdout(io.StringIO()) as messages:
                extensions = mypycify(
                    [*_MYPY_OPTIONS, f"--cache-dir={os.devnull}", *paths],
                    opt_level=optimization,
                    debug_level="0",
                    multi_file=True,
                    target_dir=scratch,
                    group_name="sprawl_protocol.data_path",
                )
        except SystemExit:
            raise CompilerError(f"mypyc has refused the source\n{messages.getvalue()}") from None
        sources = [Path(__file__), *sorted(Path(scratch).rglob("*.[ch]"))]
        return built_once(cache, sources, partial(compile_c, extensions), toolchain)


def _compile_trained(tree: Path, extensions: list[Extension], out: Path) -> None:
    """The training runs real nodes, so it needs Sprawl's libraries and psutil."""
    with tempfile.TemporaryDirectory() as scratch:
        recording = shutil.copytree(tree, Path(scratch, "recording"))
        _compile_c(extensions, recording, _RECORDING)
        training = [sys.executable, "-m", "tools.bench.lockstep", "--beside=none", "--turns=1", f"--tree={recording}"]
        environment = os.environ | {"PYTHONPATH": str(_TOP / "protocol")}
        done = subprocess.run(training, cwd=_TOP, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CompilerError(f"the training has failed\n{done.stderr}")
    if not any(Path(f"{source}.gcda").exists() for extension in extensions for source in extension.sources):
        raise CompilerError(f"the training has left no profile: {SWITCH}={TRAINED} needs GCC")
    _compile_c(extensions, out, _USING_PROFILE)


def _compile_c(extensions: list[Extension], out: Path, options: Sequence[str] = ()) -> None:
    """Uses all cores. setuptools would compile the files of one extension in turn."""
    compiler = [*_c_compiler(), *shlex.split(sysconfig.get_config_var("CCSHARED")), *options]
    compiler += ["-c", "-DNDEBUG", "-fwrapv", "-w"]  # a newer compiler's warning is no error
    compiler += ["-fvisibility=hidden"]  # the modules call each other directly, not through the linker's table
    linker = [*_c_compiler(), *shlex.split(sysconfig.get_config_var("LDSHARED"))[1:], *options]
    compilations, links = [], []
    for extension in extensions:
        folders = [*extension.include_dirs, *sorted({Path(source).parent for source in extension.sources})]
        flags = [*extension.extra_compile_args, *(f"-I{folder}" for folder in folders)]
        compilations += [[*compiler, *flags, source, "-o", f"{source}.o"] for source in extension.sources]
        library = out / (extension.name.replace(".", "/") + sysconfig.get_config_var("EXT_SUFFIX"))
        library.parent.mkdir(parents=True, exist_ok=True)
        links.append([*linker, *(f"{source}.o" for source in extension.sources), "-o", str(library)])
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for commands in (compilations, links):
            for done in pool.map(partial(subprocess.run, capture_output=True, text=True), commands):
                if done.returncode:
                    pool.shutdown(cancel_futures=True)
                    raise CompilerError(f"{shlex.join(done.args)}\n{done.stderr}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.compiled", description=__doc__)
    parser.add_argument("-O", choices="012", default="2", help="optimization of the C code")
    optimization = parser.parse_args().O
    if reason := obstacle():
        print(f"The data path is not compiled, because {reason}. Sprawl works, with more CPU time.", file=sys.stderr)
        return 0
    try:
        print(compiled_build(optimization=optimization, trained=os.environ.get(SWITCH) == TRAINED))
    except CompilerError as error:
        print(f"The data path could not be compiled: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
