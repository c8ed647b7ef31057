"""The sample `bridge`: a deployment of the L1 contract and a deposit, each killed before the L1 had mined it.

The L1 is not part of the sample. Both transactions are valid on any new anvil, one after the other.
"""

import shutil
from pathlib import Path

from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.devnet.ports import find_free_addresses
from sequencer.testing.rpc import call
from tests.releases.program import NETWORK, SCRATCH, Program
from tests.releases.recorder.recording import PAYEE
from tests.releases.samples import ETHEREUM_KEY


def record_bridge(program: Program) -> dict[str, object]:
    """Leave the sample in the program's directory, and return its facts."""
    validator, absent_node = find_free_addresses(2, width=4)
    deploy = ["init", "--home", NETWORK, "--validators", f"solo={validator}", "--rollups", "chain:evm"]
    deploy += ["--l1-key", ETHEREUM_KEY, "--recovery-address", PAYEE]
    deposit = ["bridge", "deposit", "chain", "1ether", "--to", PAYEE]
    deposit += ["--genesis", f"{NETWORK}/genesis.bin", "--wait", "0"]
    with run_anvil(["--no-mining"]) as l1:
        deployment = _interrupt(program, l1.url, deploy)
        shutil.copytree(program.directory / NETWORK, interrupted := program.directory / SCRATCH / NETWORK)
        call(l1.url, "evm_mine")
        contract = program.run(*deploy, "--l1", l1.url)["contract"]
        payment = _interrupt(program, l1.url, [*deposit, "--rpc", f"http://{absent_node}"])
    _replace(program.directory / NETWORK, interrupted)
    return {
        "deployment": {"command": deploy, "transaction": deployment, "contract": contract},
        "deposit": {"command": deposit, "transaction": payment},
    }


def _interrupt(program: Program, l1_url: str, command: list[str]) -> str:
    """Kill a command once the L1 has its transaction, and return that transaction's hash."""
    with program.start(*command, "--l1", l1_url) as process:
        pending = process.wait_for(lambda: call(l1_url, "txpool_content")["pending"], "the L1 had a transaction")
        process.child.kill()
    (by_nonce,) = pending.values()
    (transaction,) = by_nonce.values()
    return str(transaction["hash"])


def _replace(directory: Path, replacement: Path) -> None:
    shutil.rmtree(directory)
    replacement.rename(directory)
