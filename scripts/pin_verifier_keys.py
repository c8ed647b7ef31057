"""Build the circuits of validity rollups, and write their keys to `sequencer/protocol/validity_proofs/keys.py`.

Run this after a change to a circuit, and then record the tests' proofs with `python -m tests.support.validity`.
The executable specification has its own copy of `FOLD_KEY_DIGEST`, from which the vectors are generated.
"""

import base64
import textwrap
from pathlib import Path

from sequencer.node.extensions.cargo import build_prover
from sequencer.node.extensions.validity_proofs.program import ProverProgram, VerifierKeys

PATH = Path(__file__).parents[1] / "sequencer/protocol/validity_proofs/keys.py"
HEADER = '''"""The verifier keys of the circuits, written by `scripts/pin_verifier_keys.py`."""

from base64 import b64decode

'''


def render(name: str, value: bytes) -> str:
    lines = textwrap.wrap(base64.b64encode(value).decode(), 112)
    if len(lines) == 1:
        return f'{name} = b64decode("{lines[0]}")\n'
    return f"{name} = b64decode(\n" + "".join(f'    "{line}"\n' for line in lines) + ")\n"


def render_module(keys: VerifierKeys) -> str:
    return HEADER + "".join(map(render, ("FOLD_KEY", "FOLD_KEY_DIGEST", "AGGREGATE_KEY"), keys, strict=True))


if __name__ == "__main__":
    with ProverProgram(build_prover(print)) as program:
        PATH.write_text(render_module(program.compute_keys()))
