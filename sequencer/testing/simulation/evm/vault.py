"""Draw transfers between the escrow chain and the attested Ethereum rollups, and check their backing (A57).

Every transfer is received by an account that has no ether on that chain, so it commits only with an advance.
"""

import random
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from sequencer.node.extensions.execution_clients.geth.genesis import COURIER_BALANCE
from sequencer.protocol.chain.directory import FUNDED_WEI
from sequencer.protocol.ethereum.binding import add_marker, compute_binding
from sequencer.protocol.ethereum.mailbox import Message
from sequencer.protocol.ethereum.state import State, read_account
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.ethereum.vault import VAULT_ADDRESS
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.extensions.wrapper import COURIER, compute_extra, make_legs, make_plain_leg
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Address, Digest, Height, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.evm.allocation import ESCROW_ROLLUP, GETH_ROLLUP
from sequencer.testing.simulation.evm.clients import GENEROUS_FEE
from sequencer.testing.simulation.executors.geth import SimulatedGeth
from sequencer.testing.simulation.executors.node import Executor
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.vault_program import encode_lock, encode_release
from sequencer.testing.simulation.workload import FOREVER
from sequencer_spec import evm_mailbox
from sequencer_spec.generators.evm_programs import encode_send, encode_take

LEG_GAS = 50_000
ADVANCE = LEG_GAS * GENEROUS_FEE
"""The wei advanced for one leg's gas. All amounts are multiples of it, and the courier's fees of a whole run are less.
"""
DEPOSIT = 10 * ADVANCE
WITHDRAWAL = 3 * ADVANCE


class VaultTransfer(NamedTuple):
    """The legs of a wrapper, and what its commit does."""

    kind: str
    """The name under which its outcome is counted."""
    legs: tuple[Leg, ...]
    rollup: RollupId
    backing_change: int
    """The change of the rollup's backing in wei. It is zero for a hostile transfer, which must have no effect."""
    owner_key: bytes
    """The key of the account on the attested rollup."""
    transaction_hash: bytes
    """The hash of the transaction on that rollup."""


class VaultTransfers(Observer):
    """Draws transfers, and compares each node's vaults with those that have committed."""

    def __init__(self, history: RunHistory, rng: random.Random, counts: Counter[str]) -> None:
        self._history = history
        self._rules = history.genesis.item_rules
        self._rng = rng
        self._counts = counts
        self._height: Height = 0
        self._undecided: dict[Digest, VaultTransfer] = {}
        self._committed: list[tuple[Height, VaultTransfer]] = []
        self._withdrawable: list[VaultTransfer] = []
        self._rollups = [rollup.id for rollup in history.genesis.rollups if rollup.has_vault]

    @property
    def can_withdraw(self) -> bool:
        """Whether a deposit has committed whose owner has not tried to withdraw."""
        return bool(self._withdrawable)

    def draw_deposit(self, payer: Address, key: bytes, nonce: int) -> VaultTransfer:
        """Return a deposit for a new account. `key` and `nonce` are those of a funded account on the escrow chain."""
        rollup = self._rng.choice(self._rollups)
        return self._draw(payer, rollup, DEPOSIT, lock_key=key, nonce=nonce, release_key=self._rng.randbytes(32))

    def draw_withdrawal(self, payer: Address) -> VaultTransfer:
        """Return a withdrawal by the owner of the oldest committed deposit who has not tried to withdraw yet."""
        deposit = self._withdrawable.pop(0)
        key = deposit.owner_key
        return self._draw(payer, deposit.rollup, -WITHDRAWAL, lock_key=key, nonce=1, release_key=key)

    def draw_plain_request(self, payer: Address) -> Leg:
        """Return the leg of a plain wrapper that asks for an advance, which it must not get."""
        rollup = self._rng.choice(self._rollups)
        key = self._rng.randbytes(32)
        call = self._make_call(rollup, key, encode_release(b"", wei=0, advance=ADVANCE))
        return make_plain_leg(rollup, [sign_transaction(call, key)], payer)

    def track(self, bundle_id: Digest, transfer: VaultTransfer) -> None:
        """Remember the wrapper that carries a transfer."""
        self._undecided[bundle_id] = transfer

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        height = block.header.height
        self._height = max(self._height, height)
        for decision in block.decisions:
            transfer = self._undecided.pop(decision.item_id, None)
            if transfer is not None and decision.status is Status.COMMIT:
                self._committed.append((height, transfer))
                if transfer.backing_change > 0:
                    self._withdrawable.append(transfer)
        if block.decisions:
            self._check_engine(node)

    def check_executors(self, executors: Iterable[Executor]) -> None:
        """Check the attested rollups at the end of a run."""
        for executor in executors:
            if executor.replica is not None and set(self._rollups) & executor.replica.engine.state.latest.local_rollups:
                self._check_engine(executor)
            if isinstance(executor.client, SimulatedGeth):
                self._check_geth(executor.index, executor.client)

    def _check_engine(self, node: SimulatedNode) -> None:
        if node.replica is None or node.replica.engine.state.height > self._height:
            return
        engine = node.replica.engine
        height = engine.state.height
        backings = Counter[RollupId]()
        for decided_height, transfer in self._committed:
            if decided_height <= height:
                backings[transfer.rollup] += transfer.backing_change
        held = _read_vault_balance(engine.state.latest.get_state(ESCROW_ROLLUP))
        self._compare(height, node.index, "the escrow chain holds", held, backings.total())
        for rollup in self._rollups:
            if (
                rollup != GETH_ROLLUP
                and rollup in engine.state.latest.local_rollups
                and not engine.state.is_frozen(rollup)
            ):
                issued = FUNDED_WEI - _read_vault_balance(engine.state.latest.get_state(rollup))
                self._compare(height, node.index, f"rollup {rollup} has issued", issued, backings[rollup])
                self._counts["evm_backings_checked"] += bool(issued)

    def _check_geth(self, node: int, geth: SimulatedGeth) -> None:
        """Check the last block of a node's execution client, whose courier pays the advances."""
        changes = {transfer.transaction_hash: transfer.backing_change for _, transfer in self._committed}
        backing = sum(changes.get(receipt.hash, 0) for block in geth.blocks for receipt in block.receipts)
        state = geth.blocks[-1].state
        advanced = (COURIER_BALANCE - read_account(state, COURIER).balance) // ADVANCE * ADVANCE
        issued = FUNDED_WEI - _read_vault_balance(state) + advanced
        self._compare(self._height, node, "its execution client has issued", issued, backing)
        self._counts["geth_backings_checked"] += bool(issued)

    def _compare(self, height: Height, node: int, subject: str, wei: int, backing: int) -> None:
        if wei != backing:
            self._history.report("A57", height, node, f"{subject} {wei} wei, but the backing is {backing} wei")

    def _draw(
        self, payer: Address, rollup: RollupId, backing_change: int, *, lock_key: bytes, nonce: int, release_key: bytes
    ) -> VaultTransfer:
        is_deposit = backing_change > 0
        source = ESCROW_ROLLUP if is_deposit else rollup
        destination = rollup if is_deposit else ESCROW_ROLLUP
        chain_ids = self._rules.chain_ids
        if self._rng.random() < 0.25:
            attack = self._rng.choice(("excessive_advance", "inflated_message"))
        else:
            attack = None
        locked = abs(backing_change)
        claimed = 2 * locked if attack == "inflated_message" else locked
        advance = 2 * locked if attack == "excessive_advance" else ADVANCE
        sent = evm_mailbox.Message(VAULT_ADDRESS, chain_ids[destination], VAULT_ADDRESS, bytes(32), locked.to_bytes(32))
        declared = Message(*sent._replace(payload=claimed.to_bytes(32)))

        lock_data = encode_lock(encode_send(chain_ids[source], sent))
        lock = self._make_call(source, lock_key, lock_data, nonce=nonce, value=locked)
        release_data = encode_release(encode_take(chain_ids[source], sent), wei=claimed, advance=advance)
        release = self._make_call(destination, release_key, release_data)
        binding = compute_binding(self._rules.network_id, FOREVER, compute_extra((lock, release)), (lock, release))
        lock = sign_transaction(add_marker(lock, binding), lock_key)
        release = sign_transaction(add_marker(release, binding), release_key)
        honest_kind = "vault_deposits" if is_deposit else "vault_withdrawals"
        return VaultTransfer(
            kind="vault_attacks" if attack else honest_kind,
            legs=make_legs((lock, release), {0: [declared]}, payer, FOREVER, self._rules),
            rollup=rollup,
            backing_change=0 if attack else backing_change,
            owner_key=release_key,
            transaction_hash=release.hash if is_deposit else lock.hash,
        )

    def _make_call(self, rollup: RollupId, key: bytes, data: bytes, *, nonce: int = 0, value: int = 0) -> Transaction:
        return Transaction(
            chain_id=self._rules.chain_ids[rollup],
            sender=get_address(key),
            nonce=nonce,
            max_fee_per_gas=GENEROUS_FEE,
            gas=LEG_GAS,
            to=VAULT_ADDRESS,
            value=value,
            data=data,
        )


def _read_vault_balance(state: State) -> int:
    return read_account(state, VAULT_ADDRESS).balance
