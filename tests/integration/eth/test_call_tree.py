"""The call tree that `sequencer bundle trace` prints for a bundle of Ethereum transactions."""

import json
from functools import partial
from pathlib import Path

import pytest
import trio
from typer import Exit

from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address, load_contract
from sequencer.api.contracts.abis import parse_abi
from sequencer.api.encoding import to_hex
from sequencer.api.usage import CommandError
from sequencer.cli.commands import bundle
from sequencer.cli.sending import evm
from sequencer.cli.sending.payments import guard_payment
from sequencer.cli.tracing.abi_decoder import load_decoder
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.sdk.abi import encode_call
from tests.integration.eth.conftest import NO_WAY, REVERTER, EthNode
from tests.integration.eth.test_bundles import decide
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, KEYS

TOO_LATE = {"type": "error", "name": "TooLate", "inputs": [{"name": "deadline", "type": "uint256"}]}


async def test_tree_links_messages_across_chains_and_decodes_errors(
    node: EthNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = encode_call("(string,string,address,uint256,uint256[])", "Gold", "GLD", ALICE, 100, [CHAIN_A, CHAIN_B])
    initcode = load_contract("BridgedToken").bytecode + arguments
    make = node.wallet.make
    for chain_id in (CHAIN_A, CHAIN_B):
        await node.transact(make(chain_id, to=CREATE2_DEPLOYER, data=bytes(32) + initcode, gas=2_000_000))
    token = compute_create2_address(bytes(32), initcode)
    reverter = await node.deploy(REVERTER, CHAIN_B)
    (tmp_path / "out" / "Sale.sol").mkdir(parents=True)
    (tmp_path / "out" / "Sale.sol" / "Sale.json").write_text(json.dumps({"abi": [TOO_LATE]}))
    (tmp_path / "out" / "other.json").write_text("[1]")
    monkeypatch.chdir(tmp_path)
    bridge = partial(make, to=token, data=encode_call("bridge(uint256,address,uint256)", CHAIN_B, BOB, 7))
    claim = partial(make, CHAIN_B, to=token, data=encode_call("claim(uint256,address)", CHAIN_A, BOB), gas=200_000)

    async def check(legs: list[Transaction], *expected: str) -> None:
        report = await decide(node, node.wallet.bind(*legs))
        capsys.readouterr()
        await trio.to_thread.run_sync(partial(bundle.trace, report["bundleHash"], url=node.url))
        text = rest = capsys.readouterr().out
        for part in expected:
            assert part in rest, text
            rest = rest.partition(part)[2]
        assert "@legs" not in text

    await check(
        [bridge(), claim(), make(CHAIN_B, to=reverter, data=encode_call("TooLate(uint256)", 5)), make()],
        "got execution reverted with TooLate(deadline: 5)",
        "Leg 0 on evm-a",
        "undone",
        f"└─ call {to_hex(token)}.bridge(chainId: 902, to: {to_hex(BOB)}, value: 7)",
        f"   ├─ emits Transfer(from: {to_hex(ALICE)}",
        "   └─ call Mailbox.send(chainId: 902",
        "      └─ sends message 1, which leg 1 on evm-b takes",
        "takes message 1 from leg 0 on evm-a",
        "returns value: 7",
        "reverts with TooLate(deadline: 5)",
        "Leg 3 on evm-a",
        "did not run",
    )
    await check([bridge(), make(CHAIN_B)], "sends message 1, which no later leg takes")
    await check([claim()], "Mailbox.take(", 'reverts with "Mailbox: no such message"')


async def test_simulation_at_the_url_in_the_environment_decodes_a_known_custom_error(
    node: EthNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    reverter = await node.deploy(REVERTER, CHAIN_B)
    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "Sale.json").write_text(json.dumps({"abi": [TOO_LATE]}))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SEQUENCER_RPC", node.url)

    def simulate(legs) -> None:
        with guard_payment(False, str):
            evm.simulate_legs(None, legs, False)

    for name, expected in (("TooLate", "reverted with TooLate(deadline: 5)"), ("Other", "custom error 0x")):
        legs = evm.parse_legs(["--leg", "evm-b", to_hex(reverter), f"{name}(uint256)", "5"], KEYS[ALICE], None)
        with pytest.raises(Exit):
            await trio.to_thread.run_sync(simulate, legs)
        assert expected in capsys.readouterr().out


def test_errors_and_logs_are_decoded_or_left_in_hex() -> None:
    decoder = load_decoder([])
    inputs = [{"name": "key", "type": "string", "indexed": True}, {"name": "", "type": "bool[]"}]
    decoder.add(parse_abi([TOO_LATE, {"type": "event", "name": "Set", "inputs": inputs}]))
    assert decoder.describe_error(NO_WAY) == '"no way"'
    assert "overflow" in decoder.describe_error(encode_call("Panic(uint256)", 0x11))
    truncated = encode_call("TooLate(uint256)", 5)[:9]
    assert to_hex(truncated) in decoder.describe_error(truncated)
    topics = [keccak(b"Set(string,bool[])"), keccak(b"a")]
    data = encode_call("(bool[])", [True])
    assert decoder.describe_log(topics, data) == f"Set(key: {to_hex(topics[1])}, [true])"
    assert to_hex(topics[0]) in decoder.describe_log(topics[:1], data)


def test_array_inside_a_struct_is_shown_in_brackets() -> None:
    decoder = load_decoder([])
    order = {"name": "order", "type": "tuple", "components": [{"type": "bool"}, {"type": "uint8[]"}]}
    decoder.add(parse_abi([{"type": "error", "name": "Bad", "inputs": [order]}]))
    assert decoder.describe_error(encode_call("Bad((bool,uint8[]))", (True, [1, 2]))) == "Bad(order: (true, [1, 2]))"


def test_named_path_without_an_abi_is_refused(tmp_path: Path) -> None:
    with pytest.raises(CommandError, match="--abi"):
        load_decoder([tmp_path / "missing"])
