"""Build the program in `native/prover/` on first use, and request proofs from it."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import sysconfig
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

from sequencer.protocol.errors import LocalError
from sequencer.protocol.primitives import Digest
from sequencer.protocol.validity.proofs import fill_slots

_PACKAGED = Path(__file__).parent / "crate"
CRATE = _PACKAGED if _PACKAGED.is_dir() else Path(__file__).parents[3] / "native/prover"
"""The program's sources, which a wheel holds as data."""
_MAX_ERROR_LINES = 12


def get_cache_directory() -> Path:
    """Return the directory that caches the compiled prover and the compiled extension module."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "shared-sequencer-node")


def build_prover(report: Callable[[str], None] = lambda _: None) -> Path:
    """Return the program for the current sources. If the cache lacks it, tell `report` and compile it.

    Raises:
        LocalError: cargo is missing or has failed.
    """
    files = sorted([*CRATE.glob("Cargo.*"), *CRATE.glob("src/*.rs")])
    version = hashlib.sha256(b"".join(hashlib.sha256(file.read_bytes()).digest() for file in files)).hexdigest()[:32]
    cache = get_cache_directory()
    program = cache / f"prover-{version}-{sysconfig.get_platform()}"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "prover-lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Clones share the target directory.
        if not program.exists():
            report("Compiling the prover. This happens once, and takes a few minutes.")
            Path(shutil.copy(_compile(version, cache / "prover-target"), cache / "prover-partial")).replace(program)
    return program


def _compile(version: str, target: Path) -> Path:
    if shutil.which("cargo") is None:
        remedy = "install Rust 1.94.1 or later (https://rustup.rs)"
        raise LocalError(f"the prover could not be built, because cargo is not on PATH; {remedy}", check="prover.build")
    # Cargo compares file times, which mean nothing across clones. A new flag makes it compile this crate again.
    command = ["cargo", "rustc", "--release", "--locked", "--quiet", "--", f"-Cmetadata={version}"]
    environment = {**os.environ, "CARGO_TARGET_DIR": str(target)}
    result = subprocess.run(command, cwd=CRATE, env=environment, capture_output=True, text=True, check=False)
    if result.returncode:
        output = "\n".join(result.stderr.strip().splitlines()[-_MAX_ERROR_LINES:])
        raise LocalError(f"the prover could not be built, because cargo failed:\n{output}", check="prover.build")
    return target / "release/sequencer-prover"


class VerifierKeys(NamedTuple):
    """The keys that verify this prover's proofs. `sequencer.protocol.validity.keys` has the expected values."""

    fold: bytes
    fold_digest: Digest
    aggregate: bytes


class ProverProgram:
    """A running prover. Its methods block for seconds, and for longer when they first need a circuit.

    They raise `LocalError` with the check "prover.refused" if the inputs violate a constraint, and "prover.exited" if
    the program has died. It also exits when this process does, because its input then ends.
    """

    def __init__(self, path: Path) -> None:
        self.process = subprocess.Popen([path], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(BrokenPipeError), self.process:
            self.process.kill()

    def request(self, *words: str | bytes) -> list[str]:
        """Send one request of `native/prover/src/main.rs`, and return the words of the answer."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        with suppress(BrokenPipeError):
            self.process.stdin.write(" ".join(word if isinstance(word, str) else word.hex() for word in words) + "\n")
            self.process.stdin.flush()
        match self.process.stdout.readline().split():
            case ["ok", *answer]:
                return answer
            case ["error", *reason]:
                raise LocalError(f"the prover refused its inputs: {' '.join(reason)}", check="prover.refused")
            case _:
                raise LocalError("the prover has exited; it needs about 2 GB of memory", check="prover.exited")

    def prove_batch(self, inputs: bytes) -> bytes:
        """Return the proof for a result of `Ledger.run_batch`."""
        return bytes.fromhex(self.request("batch", inputs)[0])

    def fold(self, batch: bytes, previous: bytes | None) -> bytes:
        """Return the fold that extends `previous` by a batch, or that starts with the batch."""
        return bytes.fromhex(self.request("fold", batch, previous or b"")[0])

    def aggregate(self, folds: Sequence[bytes]) -> bytes:
        """Return one proof for two to four folds."""
        return bytes.fromhex(self.request("aggregate", *fill_slots(folds))[0])

    def compute_keys(self) -> VerifierKeys:
        return VerifierKeys(*map(bytes.fromhex, self.request("keys")))
