"""An engine harness with two embedded EVM rollups, and helpers that sign transactions and bundles."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.chain.kinds import EVM_VM
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.binding import add_marker, compute_binding
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.state import EvmAccount, list_account_entries, read_account, read_storage
from sequencer.protocol.ethereum.transaction import SET_CODE, Transaction, get_address, sign_transaction
from sequencer.protocol.items.extensions.evm_bundle import EvmCondition, encode_evm_item, hash_conditions
from sequencer.protocol.items.item import CheckedItem, check_item
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.devnet.accounts import make_evm_state
from tests.support.core.execution import GENESIS, EngineHarness, verify_token

CHAIN_A = 901
CHAIN_B = 902
CHAIN_C = 903
ROLLUPS = {CHAIN_A: 4, CHAIN_B: 5}
"""The rollup id of each chain id."""
_ALL_ROLLUPS = {**ROLLUPS, CHAIN_C: 6}
KEYS = {get_address(derive_key(index)): derive_key(index) for index in range(4)}
ALICE, BOB, CAROL, DAVE = KEYS
FOREVER = 2**40
MAX_ITEM_GAS = GENESIS.parameters.evm_max_item_gas


def make_evm_genesis(
    contracts: Mapping[bytes, bytes] = {}, base: Genesis = GENESIS, chains: int = 2, **parameters: Any
) -> Genesis:
    """Add a call group of evm-a, evm-b and so on to a genesis. All have the devnet's state and these contracts."""
    state = make_evm_state()
    for address, code in contracts.items():
        state.update(list_account_entries(address, code=code))
    rollups = [
        Rollup(rollup, name, EVM_VM, RollupKind.EMBEDDED, tuple(sorted(state.items())), chain_id=chain_id, call_group=1)
        for name, (chain_id, rollup) in zip(("evm-a", "evm-b", "evm-c")[:chains], _ALL_ROLLUPS.items(), strict=False)
    ]
    lower = [rollup for rollup in base.rollups if rollup.id < rollups[0].id]
    moved = [replace(rollup, id=rollup.id + len(_ALL_ROLLUPS)) for rollup in base.rollups[len(lower) :]]
    return replace(base, rollups=(*lower, *rollups, *moved), parameters=replace(base.parameters, **parameters))


def sign(transaction: Transaction) -> Transaction:
    """Sign a transaction with its sender's key from `KEYS`."""
    return sign_transaction(transaction, KEYS[transaction.sender])


def authorize(authority: bytes, contract: bytes, nonce: int, chain_id: int = 0) -> dict[str, Any]:
    """Return the fields of a transaction with which an account delegates to a contract (EIP-7702)."""
    return {"type": SET_CODE, "authorizations": (Authorization(chain_id, contract, nonce).sign(KEYS[authority]),)}


def encode_plain(transaction: Transaction, conditions: Sequence[EvmCondition] = ()) -> bytes:
    """Sign a transaction and return its item."""
    return encode_evm_item([sign(transaction).raw], conditions=conditions)


class EvmHarness(EngineHarness):
    """Assigns nonces, and executes blocks of encoded items."""

    def __init__(self, genesis: Genesis | None = None) -> None:
        super().__init__(genesis or make_evm_genesis())
        self.nonces: Counter[tuple[int, bytes]] = Counter()

    def make(self, chain_id: int = CHAIN_A, sender: bytes = ALICE, **fields: Any) -> Transaction:
        """Return an unsigned transaction. Unless `nonce` is given, it takes the sender's next one."""
        if "nonce" not in fields:
            fields["nonce"] = self.nonces[chain_id, sender]
            self.nonces[chain_id, sender] += 1
        fields = {"gas": 100_000, "to": BOB, "max_fee_per_gas": MIN_BASE_FEE, **fields}
        return Transaction(chain_id=chain_id, sender=sender, **fields)

    def bind(
        self, *legs: Transaction, valid_until: int = FOREVER, conditions: Sequence[EvmCondition] = ()
    ) -> list[bytes]:
        """Return the signed raw transactions of a bundle."""
        binding = compute_binding(self.genesis.network_id, valid_until, hash_conditions(conditions), legs)
        return [sign(add_marker(leg, binding)).raw for leg in legs]

    def encode_bundle(
        self, *legs: Transaction, valid_until: int = FOREVER, conditions: Sequence[EvmCondition] = ()
    ) -> bytes:
        """Bind and sign the legs, and return their item."""
        return encode_evm_item(
            self.bind(*legs, valid_until=valid_until, conditions=conditions), valid_until, conditions
        )

    def check_item(self, item: bytes) -> CheckedItem:
        """Apply the stateless checks, with the fake signatures of `sign_token`."""
        return check_item(item, self.genesis.item_rules, verify_token)

    def run(self, *items: bytes, step_work: int = 64, step_ms: int = 40) -> ExecutedBlock:
        """Execute one block."""
        return self.execute_items([(item, self.check_item(item)) for item in items], step_work, step_ms)

    def get_account(self, chain_id: int, address: bytes) -> EvmAccount:
        """Return an account on one chain after the latest block."""
        return read_account(self.engine.state.latest.get_state(_ALL_ROLLUPS[chain_id]), address)

    def get_storage(self, chain_id: int, address: bytes, slot: int = 0) -> int:
        """Return the value of a contract's storage slot after the latest block."""
        return read_storage(self.engine.state.latest.get_state(_ALL_ROLLUPS[chain_id]), address, slot)
