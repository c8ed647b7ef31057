"""Compile the crate in this directory into the wheel. If that fails, ship a module that raises the reason instead.

The result is cached by the hash of the sources, so other clones and later installations do not compile again.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

CRATE = Path(__file__).parent
MODULE = "_sequencer_evm"
PLATFORM = sysconfig.get_platform().replace("-", "_").replace(".", "_")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "shared-sequencer-node")
MAX_ERROR_LINES = 12
CRATE_COUNT = 210
"""About the number of crates in a first build."""


class BuildError(Exception):
    """The crate could not be compiled."""


class Hook(BuildHookInterface[Any]):
    """Adds the top-level module `_sequencer_evm` to regular and editable wheels."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._scratch = Path(tempfile.mkdtemp())
        try:
            build_data["force_include"][str(build())] = f"{MODULE}.abi3.so"
            build_data.update(pure_python=False, tag=f"cp311-abi3-{PLATFORM}")
        except (BuildError, OSError) as error:
            # Installers hide the output of a successful build, so the reason has to travel in the module.
            substitute = self._scratch / f"{MODULE}.py"
            substitute.write_text(f"raise ImportError({str(error)!r})\n")
            build_data["force_include"][str(substitute)] = substitute.name

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        shutil.rmtree(self._scratch)


def show_status(message: str) -> None:
    """Replace the line below the terminal's cursor, if there is a terminal.

    Installers hide a build's output, and uv keeps redrawing the lines up to the cursor, which therefore must not move.
    """
    make_room, save_cursor, erase_line, restore_cursor = "\033D\033M", "\0337", "\033[K", "\0338"
    with suppress(OSError), open("/dev/tty", "w") as terminal:
        text = message[: (os.get_terminal_size(terminal.fileno()).columns or 80) - 1]
        terminal.write(f"{make_room}{save_cursor}\r\n{erase_line}{text}{restore_cursor}")


def hash_sources() -> str:
    """Return a digest of everything in the checkout that determines the library."""
    files = sorted([*CRATE.glob("Cargo.*"), *CRATE.glob("src/*.rs")])
    return hashlib.sha256(b"".join(hashlib.sha256(file.read_bytes()).digest() for file in files)).hexdigest()[:32]


def build() -> Path:
    """Return the library for the current sources, and compile it if the cache lacks it."""
    if os.name != "posix":
        raise BuildError("it supports only Linux and macOS")
    import fcntl

    library = CACHE / f"{hash_sources()}-{PLATFORM}.so"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Clones share the target directory.
        if not library.exists():
            Path(shutil.copy(compile_crate(library.stem), CACHE / "partial")).replace(library)
    return library


def compile_crate(version: str) -> Path:
    """Run cargo, and return the library in its target directory."""
    for program, name in (("cargo", "Rust's cargo"), (os.environ.get("CC") or "cc", "the C compiler")):
        if shutil.which(program.split()[0]) is None:
            raise BuildError(f"{name} is not on PATH")
    # Cargo compares file times, which mean nothing across clones. A new flag makes it compile this crate again.
    command = ["cargo", "rustc", "--release", "--locked", "--color=never", "--", f"-Cmetadata={version}"]
    if is_macos := sys.platform == "darwin":
        command += ["-Clink-arg=-undefined", "-Clink-arg=dynamic_lookup"]
    # Each installation has a new temporary interpreter, for which PyO3 would otherwise be compiled again.
    environment = {**os.environ, "CARGO_TARGET_DIR": str(CACHE / "target"), "PYO3_NO_PYTHON": "1"}
    if PLATFORM == "linux_x86_64":
        # This adds AVX-512 to the backends among which the library chooses at run time, and halves a verification.
        # The same setting in RUSTFLAGS would replace the user's flags and compile every crate again.
        environment["CARGO_CFG_CURVE25519_DALEK_BACKEND"] = "avx512"
    run_cargo(command, environment)
    return CACHE / "target" / "release" / f"libsequencer_evm.{'dylib' if is_macos else 'so'}"


def run_cargo(command: list[str], environment: dict[str, str]) -> None:
    """Run cargo and show its progress. Raise `BuildError` with the end of its output if it fails."""
    show_status("Fetching the crates of the EVM engine")
    last_lines, count = deque[str](maxlen=MAX_ERROR_LINES), 0
    with subprocess.Popen(command, cwd=CRATE, env=environment, stderr=subprocess.PIPE, text=True) as cargo:
        for line in cargo.stderr or ():
            print(line, end="", file=sys.stderr, flush=True)  # Installers show this with --verbose.
            if line.lstrip().startswith("Compiling "):
                count += 1
                show_status(f"Compiling the EVM engine once: crate {count} of about {CRATE_COUNT}, {line.split()[1]}")
            else:
                last_lines.append(line)
    show_status("")
    if cargo.returncode:
        raise BuildError("cargo failed:\n" + "".join(last_lines).strip())
