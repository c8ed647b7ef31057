"""The steps that the recordings of several devnets share."""

import shutil
from typing import Any

import msgspec

from tests.releases.answers import ANSWERS_FILE, Answer, ask
from tests.releases.program import NETWORK, SCRATCH, Network, Program

PAYEE = "0x" + "59" * 20
NEVER = 2**40
"""A `valid_until` that lies thousands of years ahead."""


def make_leg(rollup: str, signer: str, operation: str, *arguments: object) -> dict[str, object]:
    """Return a leg of a bundle file, with one operation."""
    return {"rollup": rollup, "signer": signer, "operations": [{"name": operation, "arguments": arguments}]}


class Recording:
    """Collects the answers and the proofs of a running devnet."""

    def __init__(self, program: Program, network: Network) -> None:
        self.program = program
        self.network = network
        self.proofs: list[dict[str, object]] = []
        self._answers: list[Answer] = []

    def send(self, bundle: dict[str, object], *options: str) -> str:
        """Send the contents of a bundle file, and return the bundle's id."""
        file = self.program.write_json(f"{SCRATCH}/bundle.json", bundle)
        return str(self.program.run("bundle", "send", file, *options)["id"])

    def copy_genesis(self, name: str) -> str:
        """Keep the first validator's current genesis, which an upgrade overwrites, and return the copy's name."""
        shutil.copyfile(self.program.directory / NETWORK / "val0/genesis.bin", self.program.directory / name)
        return name

    def ask(self, endpoint: str, method: str, *positional: object, **named: object) -> Any:
        """Save and return an answer, which must not change while the chain goes on."""
        params = named or list(positional)
        result = ask(self.program, self.network, endpoint, method, params)
        assert result not in (None, []), f"{method} {params} has no result that a later release could lose"
        self._answers.append(Answer(endpoint, method, params, result))
        return result

    def ask_about_bundle(self, bundle_id: str, node: str = "val0") -> None:
        """Save a decided bundle's receipt and trace, and the block that has ordered it."""
        receipt = self.ask(node, "seq_getTransactionReceipt", id=bundle_id)
        self.ask(node, "seq_getBundleReceipt", id=bundle_id)
        self.ask(node, "seq_getBlock", height=receipt["height"], items=True)

    def save_proof(self, name: str, genesis: str, **request: object) -> None:
        """Save the proof for the parameters of `seq_getProof`, as `proofs/NAME`."""
        options = [f"--{key.replace('_', '-')}={value}" for key, value in request.items() if key != "kind"]
        (self.program.directory / "proofs").mkdir(exist_ok=True)
        self.program.run("proof", "get", request["kind"], *options, "--genesis", genesis, "--out", f"proofs/{name}")
        self.describe_proof(f"proofs/{name}", genesis, request)

    def describe_proof(self, file: str, genesis: str, request: dict[str, object]) -> None:
        """Note a proof file, with the genesis of its time and with what the release says that it proves."""
        proven, _ = self.program.run_lines("proof", "verify", file, "--genesis", genesis)
        self.proofs.append({"file": file, "genesis": genesis, "request": request, "proven": proven})

    def write_answers(self) -> None:
        self.program.write_json(ANSWERS_FILE, msgspec.to_builtins(self._answers))
