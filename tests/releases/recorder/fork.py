"""The sample `fork`: a devnet whose EVM chain is a fork of anvil, with the values that it has loaded in `forks/`."""

from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.rpc import call
from tests.releases.program import Program
from tests.releases.recorder.recording import PAYEE, Recording
from tests.releases.samples import ETHEREUM_ADDRESS

CHAIN = "val0/evm/chain"
HOLDER = "0x" + "48" * 20
HOLDER_WEI = 12_345


def record_fork(program: Program) -> dict[str, object]:
    """Leave the sample in the program's directory, and return its facts."""
    with run_anvil(["--disable-default-create2-deployer"]) as upstream:
        call(upstream.url, "anvil_setBalance", HOLDER, hex(HOLDER_WEI))
        call(upstream.url, "anvil_setBalance", PAYEE, hex(100))
        call(upstream.url, "evm_mine")
        options = ["--seed", 4, "--validators", 1, "--rollups", "chain:evm", "--fork", f"chain={upstream.url}"]
        with program.start_devnet(*options) as network:
            recording = Recording(program, network)
            payment = {"from": ETHEREUM_ADDRESS, "to": PAYEE, "value": "0x1", "gas": "0x5208"}
            sent = network.call(CHAIN, "eth_sendTransaction", [payment])
            network.process.wait_for(lambda: network.call(CHAIN, "eth_getTransactionReceipt", [sent]), "a receipt")
            block = recording.ask(CHAIN, "eth_getTransactionReceipt", sent)["blockNumber"]
            # No transaction has touched the holder, so only the cache has its balance.
            for address in (HOLDER, PAYEE):
                recording.ask(CHAIN, "eth_getBalance", address, block)
            recording.write_answers()
    return {"payment": payment}
