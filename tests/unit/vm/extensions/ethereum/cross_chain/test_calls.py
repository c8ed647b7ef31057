"""Identities, prices, refusals and system transactions of calls between chains (A45, A46)."""

from dataclasses import replace

import pytest

from sequencer.api.contracts import load_contract
from sequencer.protocol.ethereum.block import MIN_BASE_FEE, IncludedTransaction
from sequencer.protocol.ethereum.cross_chain import (
    CALLS_ADDRESS,
    FIRST_WRITE_GAS,
    PROXY_INITCODE_HASH,
    SWITCH_ADDRESS,
    SystemTransaction,
    compute_alias,
)
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.revert import decode_revert_reason
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.evm_bundle import encode_evm_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.sdk.abi import encode_call
from tests.support.core.evm import (
    ALICE,
    BOB,
    CAROL,
    CHAIN_A,
    CHAIN_B,
    CHAIN_C,
    ROLLUPS,
    EvmHarness,
    authorize,
    encode_plain,
    make_evm_genesis,
    sign,
)
from tests.support.tools import needs_engine

pytestmark = needs_engine

RECORDER, WRITER, LOGGER, CREATOR, REVERTER, EMPTY, DELEGATOR, SWITCH_DELEGATOR, SWITCH_CALLER = (
    (0x1100 + index).to_bytes(20) for index in range(9)
)
_RETHROW = "601857" "3d5f5f3e3d5ffd" "00" "5b00"  # fmt: skip
CONTRACTS = {
    # Stores CALLER, ORIGIN, CHAINID, NUMBER, GASPRICE and BLOCKHASH(NUMBER - 1) in the slots 0 to 5.
    RECORDER: bytes.fromhex("335f55" "32600155" "46600255" "43600355" "3a600455" "6001430340600555"),
    WRITER: bytes.fromhex("5f546001015f55"),  # Increments slot 0.
    LOGGER: bytes.fromhex("5f5fa0"),
    CREATOR: bytes.fromhex("5f5f5ff0"),
    REVERTER: bytes.fromhex("60015f55" "365f5f37" "365ffd"),  # Writes, and reverts with its calldata.
    EMPTY: b"\0",
    # These pass their calldata on to `Calls` or to the switch, and rethrow a revert.
    DELEGATOR: bytes.fromhex("365f5f37" "5f5f365f61b0d35af4" + _RETHROW),
    SWITCH_DELEGATOR: bytes.fromhex("365f5f37" "5f5f365f61b0d45af4" + _RETHROW),
    SWITCH_CALLER: bytes.fromhex("365f5f37" "5f5f365f5f61b0d45af1" "601857" "3d5f5f3e3d5ffd" "5b00"),
}  # fmt: skip
UNREACHABLE = (
    "Calls: unreachable chain; a fork, as in forge script, reaches none, and a node only the others of its call group"
    "; for any other, send a bundle"
)
COMMITTED = "committed"
FORGED_CROSSING = CHAIN_B.to_bytes(32) + BOB + WRITER


def encode_remote(target: bytes, data: bytes = b"", chain_id: int = CHAIN_B, function: str = "call") -> bytes:
    return encode_call(f"{function}(uint256,address,bytes)", chain_id, target, data)


class Chains(EvmHarness):
    """Keeps the transactions that the latest height added to each chain."""

    def call(self, data: bytes, to: bytes = CALLS_ADDRESS, chain_id: int = CHAIN_A, **fields: object) -> Transaction:
        return self.make(chain_id, ALICE, **{"to": to, "data": data, "gas": 900_000, **fields})

    def send(self, *legs: Transaction) -> str:
        """Return `COMMITTED`, the revert reason or the abort reason."""
        block = self.run(encode_plain(legs[0]) if len(legs) == 1 else self.encode_bundle(*legs))
        chain_ids = {rollup.id: rollup.chain_id for rollup in self.genesis.rollups}
        self.included: dict[int, tuple[IncludedTransaction, ...]] = {
            chain_ids[each.rollup]: each.transactions for each in block.evm_blocks if each.transactions
        }
        assert all(each.matches_header() for each in block.evm_blocks)
        if block.results[0].status is Status.COMMIT:
            return COMMITTED
        reasons = (decode_revert_reason(leg.revert_data) for legs in self.included.values() for leg in legs)
        return next(filter(None, reasons), block.results[0].reason)

    def list_entries(self, chain_id: int) -> list[object]:
        entries = self.engine.state.latest.get_state(ROLLUPS[chain_id]).get_entries()
        return [entry for entry in entries if not entry[0].startswith("h")]


@pytest.fixture
def chains() -> Chains:
    return Chains(make_evm_genesis(CONTRACTS, chains=3))


def test_the_proxy_initcode_has_the_hash_from_which_aliases_are_derived() -> None:
    assert keccak(load_contract("CallProxy").bytecode) == PROXY_INITCODE_HASH


def test_a_remote_frame_sees_aliases_its_own_block_and_the_price_that_the_sender_pays(chains: Chains) -> None:
    for _ in range(2):
        chains.send(chains.make(CHAIN_B))
    parent = chains.engine.state.latest.get_state(ROLLUPS[CHAIN_B]).get("head")
    assert isinstance(parent, bytes)
    call = chains.call(encode_remote(RECORDER), max_fee_per_gas=9 * MIN_BASE_FEE, max_priority_fee_per_gas=7)
    assert chains.send(call) == COMMITTED
    alias = int.from_bytes(compute_alias(CHAIN_A, ALICE))
    expected = [alias, alias, CHAIN_B, 3, MIN_BASE_FEE + 7, int.from_bytes(keccak(parent))]
    assert [chains.get_storage(CHAIN_B, RECORDER, slot) for slot in range(6)] == expected
    assert chains.get_storage(CHAIN_A, RECORDER) == 0


def test_a_call_to_a_proxy_reaches_its_target_in_the_name_of_the_caller(chains: Chains) -> None:
    for _ in range(2):  # The second deployment finds the first.
        assert chains.send(chains.call(encode_call("deployProxy(uint256,address)", CHAIN_B, RECORDER))) == COMMITTED
    assert chains.send(chains.call(b"", to=compute_alias(CHAIN_B, RECORDER))) == COMMITTED
    assert chains.get_storage(CHAIN_B, RECORDER) == int.from_bytes(compute_alias(CHAIN_A, ALICE))


def test_a_remote_call_to_a_delegated_account_runs_its_delegate(chains: Chains) -> None:
    chains.send(chains.make(CHAIN_B, **authorize(CAROL, WRITER, 0)))
    assert chains.send(chains.call(encode_remote(CAROL))) == COMMITTED
    assert chains.get_storage(CHAIN_B, CAROL) == 1


@pytest.mark.parametrize("target", [WRITER, LOGGER, CREATOR])
def test_a_surviving_write_or_log_adds_a_free_system_transaction(chains: Chains, target: bytes) -> None:
    leg = chains.call(encode_remote(target))
    assert chains.send(leg) == COMMITTED
    (source,) = chains.included[CHAIN_A]
    (system,) = chains.included[CHAIN_B]
    assert SystemTransaction.parse(system.raw) == (CHAIN_B, CHAIN_A, sign(leg).hash)
    assert SystemTransaction.parse(source.raw) is None
    assert (system.sender, system.item_id) == (compute_alias(CHAIN_A, ALICE), source.hash)
    assert (system.is_success, system.gas_used, len(system.logs), source.logs) == (True, 0, target == LOGGER, ())
    assert CHAIN_C not in chains.included


@pytest.mark.parametrize("function", ["call", "staticcall"])
def test_a_call_that_changes_nothing_leaves_no_system_transaction(chains: Chains, function: str) -> None:
    assert chains.send(chains.call(encode_remote(EMPTY, function=function))) == COMMITTED
    assert list(chains.included) == [CHAIN_A]


def test_a_call_that_is_not_static_pays_for_a_system_transaction(chains: Chains) -> None:
    gas = []
    for function in ("call", "staticcall"):
        chains.send(chains.call(encode_remote(EMPTY, function=function)))
        gas.append(chains.included[CHAIN_A][0].gas_used)
    assert abs(gas[0] - gas[1] - FIRST_WRITE_GAS) < 200


def test_revert_data_passes_through_unchanged(chains: Chains) -> None:
    assert chains.send(chains.call(encode_remote(REVERTER, b"custom error"))) == "NO:evm-a:REVERT@legs[0]"
    assert chains.included[CHAIN_A][0].revert_data == b"custom error"
    assert chains.get_storage(CHAIN_B, REVERTER) == 0


@pytest.mark.parametrize(
    ("to", "data", "reason"),
    [
        (SWITCH_ADDRESS, FORGED_CROSSING, UNREACHABLE),
        (SWITCH_CALLER, FORGED_CROSSING, UNREACHABLE),
        (SWITCH_DELEGATOR, FORGED_CROSSING, UNREACHABLE),
        (DELEGATOR, encode_remote(WRITER), UNREACHABLE),
        (CALLS_ADDRESS, encode_remote(SWITCH_ADDRESS, CHAIN_C.to_bytes(32) + BOB + WRITER), UNREACHABLE),
        (CALLS_ADDRESS, encode_remote(WRITER, chain_id=CHAIN_A), UNREACHABLE),
        (CALLS_ADDRESS, encode_remote(WRITER, chain_id=999), UNREACHABLE),
        (CALLS_ADDRESS, encode_remote(WRITER, chain_id=2**64 + CHAIN_B), UNREACHABLE),
        (CALLS_ADDRESS, encode_remote(CALLS_ADDRESS), "Calls: the target must not be Calls"),
        (
            CALLS_ADDRESS,
            encode_call("forward(uint256,address,address,bytes)", CHAIN_B, WRITER, BOB, b""),
            "Calls: only the proxy may forward",
        ),
        *(
            (CALLS_ADDRESS, encode_remote(target, function="staticcall"), "NO:evm-a:REVERT@legs[0]")
            for target in (WRITER, LOGGER, CREATOR)
        ),
    ],
)
def test_a_forbidden_call_fails_and_changes_no_other_chain(chains: Chains, to: bytes, data: bytes, reason: str) -> None:
    before = chains.list_entries(CHAIN_B)
    assert chains.send(chains.call(data, to)) == reason
    assert (chains.list_entries(CHAIN_B), list(chains.included)) == (before, [CHAIN_A])


def test_a_call_with_ether_fails(chains: Chains) -> None:
    assert chains.send(chains.call(encode_remote(WRITER), value=1)) == "NO:evm-a:REVERT@legs[0]"


@pytest.mark.parametrize("groups", [(0, 0), (1, 0), (0, 1), (1, 2)])
def test_a_chain_outside_the_call_group_is_unreachable(groups: tuple[int, int]) -> None:
    genesis = make_evm_genesis(CONTRACTS)
    rollups = (replace(each, call_group=group) for each, group in zip(genesis.rollups[-2:], groups, strict=True))
    chains = Chains(replace(genesis, rollups=(*genesis.rollups[:-2], *rollups)))
    assert chains.send(chains.call(encode_remote(WRITER))) == UNREACHABLE


def test_a_submitted_system_transaction_is_rejected(chains: Chains) -> None:
    rejection = chains.check_item(encode_evm_item([SystemTransaction(CHAIN_B, CHAIN_A, bytes(32)).raw]))
    assert isinstance(rejection, Rejection)
    assert rejection.reason is Reason.UNDERPRICED


def test_an_aborted_bundle_reverts_a_chain_on_which_it_has_no_leg(chains: Chains) -> None:
    assert chains.send(chains.call(encode_remote(WRITER)), chains.call(b"", REVERTER)) == "NO:evm-a:REVERT@legs[1]"
    assert (chains.get_storage(CHAIN_B, WRITER), list(chains.included)) == (0, [CHAIN_A])


def test_system_transactions_and_legs_keep_the_order_of_execution(chains: Chains) -> None:
    remote = encode_remote(WRITER)
    assert chains.send(chains.call(remote), chains.call(b"", WRITER, CHAIN_B), chains.call(remote)) == COMMITTED
    assert [SystemTransaction.parse(each.raw) is None for each in chains.included[CHAIN_B]] == [False, True, False]
    assert chains.get_storage(CHAIN_B, WRITER) == 3


def test_a_remote_write_that_exceeds_the_quota_of_its_chain_aborts() -> None:
    genesis = make_evm_genesis(CONTRACTS)
    chains = Chains(replace(genesis, rollups=(*genesis.rollups[:-1], replace(genesis.rollups[-1], state_quota=0))))
    assert chains.send(chains.call(encode_remote(WRITER))) == Reason.STATE_FULL.value
    assert (chains.get_storage(CHAIN_B, WRITER), list(chains.included)) == (0, [CHAIN_A])
    assert chains.get_account(CHAIN_A, ALICE).nonce == 1


def test_a_message_that_is_sent_remotely_must_be_taken_and_can_be_taken_remotely(chains: Chains) -> None:
    alias = compute_alias(CHAIN_A, ALICE)
    topic = bytes(32)
    send = encode_remote(
        MAILBOX_ADDRESS, encode_call("send(uint256,address,bytes32,bytes)", CHAIN_C, alias, topic, b"")
    )
    take = encode_remote(MAILBOX_ADDRESS, encode_call("take(uint256,address,bytes32)", CHAIN_B, alias, topic), CHAIN_C)
    assert chains.send(chains.call(send)).startswith("Mailbox: no later leg")
    assert list(chains.included) == [CHAIN_A]
    assert chains.send(chains.call(send), chains.call(take)) == COMMITTED
    assert chains.send(chains.call(send), chains.call(take), chains.call(take)) == "Mailbox: no such message"
