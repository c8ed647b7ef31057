"""Request proofs from the program in `native/prover/`, which `sequencer.node.extensions.cargo` compiles."""

import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

from sequencer.protocol.errors import LocalError
from sequencer.protocol.primitives import Digest
from sequencer.protocol.validity_proofs.proofs import fill_slots


class VerifierKeys(NamedTuple):
    """The keys that verify this prover's proofs. `sequencer.protocol.validity_proofs.keys` has the expected values."""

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
        """Return the proof for a result of `ValidityLedger.run_batch`."""
        return bytes.fromhex(self.request("batch", inputs)[0])

    def fold(self, batch: bytes, previous: bytes | None) -> bytes:
        """Return the fold that extends `previous` by a batch, or that starts with the batch."""
        return bytes.fromhex(self.request("fold", batch, previous or b"")[0])

    def aggregate(self, folds: Sequence[bytes]) -> bytes:
        """Return one proof for two to four folds."""
        return bytes.fromhex(self.request("aggregate", *fill_slots(folds))[0])

    def compute_keys(self) -> VerifierKeys:
        return VerifierKeys(*map(bytes.fromhex, self.request("keys")))
