"""The staking guide's program slashes whoever has signed a second L1 checkpoint, with real nodes and a real anvil."""

from collections.abc import Iterator, Sequence
from typing import Any

import pytest
from eth_abi.abi import decode, encode

from examples.bridge import connect
from sequencer.api.keys import read_key
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.sdk import Account
from sequencer.sdk.bridge import L1Client
from sequencer.testing import Devnet
from tests.support.guides import read_blocks
from tests.support.tools import TOOL_PATH, needs_foundry
from tests.support.waiting import sleep_between_polls

pytestmark = [needs_foundry, pytest.mark.release, pytest.mark.timeout(300)]

ARGUMENT_TYPES = ("bytes32[8]", "bytes32[]", "uint256", "bytes")
ETHER_ROOT_WORD = 3
CURVE_ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141


@pytest.fixture
def devnet(monkeypatch: pytest.MonkeyPatch) -> Iterator[Devnet]:
    monkeypatch.setenv("PATH", TOOL_PATH)
    options = ("--l1", "anvil", "--epoch-seconds", "2", "--set", "storage.durability=os")
    with Devnet(rollups="alpha", options=options, strict=False) as running:
        yield running


async def wait_for_posted_checkpoint(l1: L1Client, config: L1Config) -> bytes:
    """Return the input of the transaction with which a validator has posted the first checkpoint."""
    topic = keccak(b"CheckpointAccepted(uint64,uint64,bytes32)")
    query = {"address": f"0x{config.contract.hex()}", "topics": [f"0x{topic.hex()}"], "fromBlock": "0x0"}
    while not (logs := await l1.call("eth_getLogs", [query])):
        await sleep_between_polls()
    transaction = await l1.call("eth_getTransactionByHash", [logs[0]["transactionHash"]])
    return bytes.fromhex(transaction["input"][2:])


def malleate(signature: bytes) -> bytes:
    """Return the form of a signature with the higher s, which the L1 contract accepts too."""
    high_s = CURVE_ORDER - int.from_bytes(signature[32:64])
    return signature[:32] + high_s.to_bytes(32) + bytes((27 + 28 - signature[64],))


def forge_checkpoint(devnet: Devnet, config: L1Config, calldata: bytes, signers: Sequence[int]) -> bytes:
    """Return a call like `calldata`, but with other claims on the ether, which the given validators sign.

    Their signatures are malleated, and validator 0 has an invalid one.
    """
    words, committee, _, _ = decode(ARGUMENT_TYPES, calldata[4:])
    forged = [keccak(b"theft") if index == ETHER_ROOT_WORD else word for index, word in enumerate(words)]
    digest = keccak(encode(("uint256", "address", "bytes32[8]"), (config.chain_id, config.contract, forged)))
    keys = [read_key(devnet.get_home(f"val{signer}") / "keys/l1.pem", key_type="secp256k1") for signer in signers]
    signatures = bytes(65) + b"".join(malleate(sign_digest(key, digest)) for key in keys)
    bitmap = sum(1 << signer for signer in (0, *signers))
    return calldata[:4] + encode(ARGUMENT_TYPES, (forged, committee, bitmap, signatures))


async def test_K3_program_of_the_guide_slashes_those_who_signed_both_checkpoints(devnet: Devnet) -> None:
    program: dict[str, Any] = {}
    (source,) = read_blocks("staking", "Conflicting L1 checkpoints", "python")
    exec(source, program)
    async with connect(devnet, "val0") as bridge:
        client = bridge.client
        config = bridge.contract.config
        alice = next(Account(entry.seed) for entry in await client.get_dev_accounts() if entry.name == "alice")
        honest = await wait_for_posted_checkpoint(bridge.contract.l1, config)
        await program["accuse_signers"](client, alice, f"0x{honest.hex()}")
        assert await client.get_slashings() == []

        forged = forge_checkpoint(devnet, config, honest, signers=(1, 2, 3))
        await program["accuse_signers"](client, alice, f"0x{forged.hex()}")
        slashings = await client.get_slashings()
    # Any two quorums of the four validators share two or three.
    assert len(slashings) >= 2
    assert {slashing.name for slashing in slashings} <= {"val1", "val2", "val3"}
    assert {(slashing.rule, slashing.accuser) for slashing in slashings} == {("B1", alice.address)}
