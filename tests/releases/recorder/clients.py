"""The sample `clients`: a devnet with executors for geth, for a private rollup and for a validity rollup.

It has `payloads.sqlite`, a transaction that waits in a gateway, `secret-usage.json` and a prover's `.fold` file.
"""

import shutil
from pathlib import Path

from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from tests.releases import private_chain
from tests.releases.program import Program
from tests.releases.recorder.recording import PAYEE, Recording, make_leg
from tests.releases.samples import ETHEREUM_ADDRESS, ETHEREUM_KEY

ROLLUPS = "alpha,chain:geth:executors=1,dark:client:executors=1,proven:transfer:executors=1:security=validity"
CHAIN = "chain-0/evm/chain"
SEAL = """
from sequencer.sdk import private_rollups
print(private_rollups.seal(b"a private transaction", private_rollups.create_secret("secrets")).entry.hex())
"""


def record_clients(program: Program) -> dict[str, object]:
    """Leave the sample in the program's directory, and return its facts."""
    entry = program.run_python("-c", SEAL).strip()
    legs = [make_leg("alpha", "alice", "transfer", "gold", "bob", 7)]
    legs.append({"rollup": "dark", "signer": "bob", "gas": 50_000, "transactions": [f"0x{entry}"]})
    private_bundle = program.write_json("private.json", {"payer": "alice", "legs": legs})
    client = Path(shutil.copy(private_chain.__file__, program.directory))
    options = ["--seed", 2, "--validators", 1, "--rollups", ROLLUPS, "--client", f"dark=python {client.name} secrets"]
    with program.start_devnet(*options) as network:
        recording = Recording(program, network)
        bundles = [program.run("bundle", "send", private_bundle)["id"]]
        step = make_leg("proven", "alice", "transfer", "gold", "bob", 7)
        bundles.append(recording.send({"payer": "alice", "legs": [step]}))
        program.run("prove", "--key", "carol", "--once")
        bundles.append(program.run("bundle", "send", "--leg", "chain", PAYEE, "--value", 9)["id"])
        chain_id = int(network.call(CHAIN, "eth_chainId"), 16)
        sent = network.call(CHAIN, "eth_sendRawTransaction", [_sign_payment(chain_id, nonce=1)])
        network.process.wait_for(lambda: network.call(CHAIN, "eth_getTransactionReceipt", [sent]), "geth had a block")
        network.wait_for_height(network.get_status()["height"] + 2)

        for bundle_id in bundles[:2]:
            recording.ask_about_bundle(bundle_id)
        block = recording.ask(CHAIN, "eth_getTransactionReceipt", sent)["blockNumber"]
        for number in range(1, int(block, 16) + 1):
            recording.ask(CHAIN, "eth_getBlockByNumber", hex(number), True)
            recording.ask(CHAIN, "eth_getBalance", PAYEE, hex(number))
        recording.ask(CHAIN, "seq_getRawBundle", bundles[2])
        recording.ask("chain-0", "seq_getClientBlocks", first=1, last=int(block, 16))
        recording.ask("dark-0", "seq_getClientBlocks", first=1, last=1)
        recording.ask("val0", "seq_getUnprovenSteps", rollup="proven")
        recording.ask("proven-0", "seq_getProvenBalances", rollup="proven")
        recording.write_answers()

        waiting = network.call(CHAIN, "eth_sendRawTransaction", [_sign_payment(chain_id, nonce=3)])
    client.unlink()
    return {"private_bundle": private_bundle, "waiting": {"hash": waiting, "gap": _sign_payment(chain_id, nonce=2)}}


def _sign_payment(chain_id: int, nonce: int) -> str:
    payment = Transaction(
        chain_id=chain_id,
        sender=bytes.fromhex(ETHEREUM_ADDRESS[2:]),
        nonce=nonce,
        to=bytes.fromhex(PAYEE[2:]),
        value=1,
        gas=21_000,
        max_fee_per_gas=10**11,
    )
    return "0x" + sign_transaction(payment, bytes.fromhex(ETHEREUM_KEY[2:])).raw.hex()
