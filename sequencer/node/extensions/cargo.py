"""Compile the EVM engine and the prover on first use, and keep the results in the user's cache.

The cache names each result after its sources, so all clones and installations of one version share it.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import sysconfig
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeAlias

from sequencer.api.durable_files import move_file, sync_path
from sequencer.api.file_lookups import exists
from sequencer.protocol import native
from sequencer.protocol.directories import get_cache_directory
from sequencer.protocol.errors import LocalError, MissingEngineError

Report: TypeAlias = Callable[[str], None]
"""Shows one line of progress to the user."""

NO_BUILD_VARIABLE = "SEQUENCER_NO_BUILD"
"""While this environment variable is set, a command that lacks the engine fails instead of compiling it."""
PROGRESS_SECONDS = 10
MAX_ERROR_LINES = 12


class BuildError(LocalError):
    """A compiler is missing or has failed."""

    reason = "build_failed"


@dataclass(frozen=True, kw_only=True)
class _Build:
    """How to compile one crate, and where the result goes."""

    crate: Path
    target_name: str
    """The directory in the cache that holds cargo's intermediate files."""
    artifact_name: str
    """The file that cargo produces."""
    result: Path
    rustc_flags: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)


def print_progress(line: str) -> None:
    """Print a line to standard error."""
    print(line, file=sys.stderr, flush=True)


def build_engine(user: str, report: Report = print_progress) -> Path:
    """Return the engine's library in the cache, and compile it if it is not there.

    Args:
        user: What needs the engine, such as "the rollup evm-a".

    Raises:
        MissingEngineError: A compiler is missing or has failed, or the library cannot be loaded.
    """
    is_macos = sys.platform == "darwin"
    # The library uses the stable ABI. PyO3 would otherwise be compiled again for each interpreter.
    environment = {"PYO3_NO_PYTHON": "1"}
    if sysconfig.get_platform() == "linux-x86_64":
        # This adds AVX-512 to the backends among which the library chooses at run time, and halves a verification.
        # The same setting in RUSTFLAGS would replace the user's flags and compile every crate again.
        environment["CARGO_CFG_CURVE25519_DALEK_BACKEND"] = "avx512"
    build = _Build(
        crate=native.SOURCES,
        target_name="target",
        artifact_name="libsequencer_evm.dylib" if is_macos else "libsequencer_evm.so",
        result=native.locate_engine(),
        rustc_flags=("-Clink-arg=-undefined", "-Clink-arg=dynamic_lookup") if is_macos else (),
        environment=environment,
    )
    try:
        library = _build_once(build, f"Compiling the EVM engine, because {user} needs it.", report)
    except BuildError as error:
        raise MissingEngineError(user, f"it cannot be compiled: {error}") from error
    native.require_engine(user)
    return library


def build_prover(report: Report = print_progress) -> Path:
    """Return the prover's program in the cache, and compile it if it is not there.

    Raises:
        BuildError: A compiler is missing or has failed.
    """
    crate = native.SOURCES / "prover"
    build = _Build(
        crate=crate,
        target_name="prover-target",
        artifact_name="sequencer-prover",
        result=get_cache_directory() / f"prover-{native.identify_build(crate)}",
    )
    try:
        return _build_once(build, "Compiling the prover, because validity proofs need it.", report)
    except BuildError as error:
        raise BuildError(f"the prover cannot be compiled: {error}", check="prover.build") from error


def _build_once(build: _Build, announcement: str, report: Report) -> Path:
    try:
        build.result.parent.mkdir(parents=True, exist_ok=True)
        if not exists(build.result):
            _compile(build, announcement, report)
    except OSError as error:
        remedy = "set XDG_CACHE_HOME to a writable directory, or install a service (docs/guides/deployment.md)"
        raise BuildError(f"{error}; {remedy}") from error
    return build.result


def _compile(build: _Build, announcement: str, report: Report) -> None:
    _require_compilers()
    target = get_cache_directory() / build.target_name
    target.mkdir(parents=True, exist_ok=True)
    report(f"{announcement} This happens once and takes a few minutes. After Ctrl-C, it continues where it stopped.")
    with (target / "build.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # All clones share the target directory.
        except BlockingIOError:
            report("  waiting for another process that is compiling it")
            fcntl.flock(lock, fcntl.LOCK_EX)
        if not exists(build.result):
            _run_cargo(build, target, report)
            partial = Path(shutil.copy(target / "release" / build.artifact_name, target / "partial"))
            sync_path(partial)  # A library that a power cut has truncated would crash every command.
            move_file(partial, build.result)


def _require_compilers() -> None:
    c_compiler = (os.environ.get("CC") or "cc").split()[0]
    for program in ("cargo", c_compiler):
        if shutil.which(program) is None:
            remedy = "install Rust 1.100 or later (https://rustup.rs) and a C compiler, and repeat the command"
            raise BuildError(f"{program} is not on PATH; {remedy}")


def _run_cargo(build: _Build, target: Path, report: Report) -> None:
    """Run cargo and report its progress. Raise `BuildError` with the end of its output if it fails."""
    # Cargo compares file times, which mean nothing across clones. A new flag makes it compile this crate again.
    version_flag = f"-Cmetadata={build.result.stem}"
    command = ["cargo", "rustc", "--release", "--locked", "--color=never", "--", version_flag, *build.rustc_flags]
    environment = {**os.environ, **build.environment, "CARGO_TARGET_DIR": str(target)}
    last_lines = deque[str](maxlen=MAX_ERROR_LINES)
    crate_count = 0
    started_at = time.monotonic()
    reported_at = float("-inf")
    with subprocess.Popen(
        command, cwd=build.crate, env=environment, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    ) as cargo:
        assert cargo.stderr is not None
        for line in cargo.stderr:
            match line.split():
                case ["Compiling", name, *_]:
                    crate_count += 1
                    if time.monotonic() - reported_at >= PROGRESS_SECONDS:
                        reported_at = time.monotonic()
                        report(f"  {reported_at - started_at:3.0f} s  crate {crate_count}: {name}")
                case _:
                    last_lines.append(line)
    if cargo.returncode:
        raise BuildError("cargo failed:\n" + "".join(last_lines).strip())
    report(f"  done after {time.monotonic() - started_at:.0f} s")
