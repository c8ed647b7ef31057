"""Give every item of the ordered log its outcome.

After each item, the interpreter rescans all undecided bundles. A bundle commits when every rollup that it touches gives
a YES verdict, and aborts on a NO, a failed dependency or its deadline (A8). Verdicts of embedded rollups are computed
here. Verdicts of external rollups arrive in the log as executor certificates (A9). A bundle's writes apply once it is
resolved, which means that it and all earlier conflicting items are decided (A11).

Validation methods return a reason code, or an empty string on success.

A bundle is an atomic group of legs, each a transaction on one rollup. Every node runs an embedded rollup, whereas only
dedicated executors run an external one. A rollup is suspended, so that new bundles on it abort, after its executors
miss a deadline. A certified heartbeat lifts the suspension. An item is a log entry, and its parents are the unresolved
items that it directly conflicts with.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from sequencer_spec.claims import ETHER, compute_sum_root
from sequencer_spec.encoding import U64_MAX, encode, require
from sequencer_spec.execution.access import read_access
from sequencer_spec.execution.claims import Assignment, assign_claims
from sequencer_spec.execution.decryption import Decryption, EncryptedBundle, is_encrypted
from sequencer_spec.execution.directory import OPERATIONS as DIRECTORY_OPERATIONS
from sequencer_spec.execution.directory import Directory
from sequencer_spec.execution.entry import LogEntry, find_parents
from sequencer_spec.execution.epochs import Epochs, EpochStart
from sequencer_spec.execution.fees import (
    CHANNEL_BYTES,
    FEE_BALANCE_BYTES,
    FeeAccounts,
    count_excess_bytes,
    count_prepaid_bytes,
    count_work,
    measure,
    measure_growth,
)
from sequencer_spec.execution.inbox import Inbox
from sequencer_spec.execution.legs import LegsResult, RollupTable, get_inputs, get_outputs, run_legs
from sequencer_spec.execution.messages import MessageTracker
from sequencer_spec.execution.quotas import EXIT_OPERATIONS, SYSTEM, Quotas, measure_change
from sequencer_spec.execution.reserves import Reserves
from sequencer_spec.execution.service import charge_skipped_views
from sequencer_spec.execution.staking import OPERATIONS as STAKING_OPERATIONS
from sequencer_spec.execution.staking import QUEUE_ENTRY_BYTES, Staking, list_keys
from sequencer_spec.execution.verdicts import check_verdict
from sequencer_spec.execution.vm import BALANCE_VMS, BlockPosition, Revert, State
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.item_checks import check_plaintext
from sequencer_spec.types.attestation import (
    Assertion,
    ExecutorCertificate,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    VerdictAttestation,
)
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.committee import Validator
from sequencer_spec.types.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.genesis import CLIENT_VM, Genesis, Rollup
from sequencer_spec.types.inbox import DEPOSIT, ListedEntry
from sequencer_spec.types.item import CertifiedSegment, CheckedItem, SignedBundle, compute_item_id
from sequencer_spec.types.outcome import ItemResult, Rejection, Status
from sequencer_spec.types.primitives import Address, Digest, Height, RollupId
from sequencer_spec.types.staking import Accusation

LOOK_BACK_HEIGHTS = 1_024
LOOK_BACK_OUTCOMES = 65_536
DELIVERED_ID_BYTES = 102
EDGES_PER_ITEM = 16
WORK_PER_ITEM = 16
EXCESS_BYTES_PER_ITEM = 2_048
FREE_HEIGHTS = 3
FREE_KEYS = 8
KEYS_PER_ROLLUP = 256


class Decision(NamedTuple):
    """The final outcome of an admitted item."""

    item_id: Digest
    ordered_height: Height
    ordered_index: int
    status: Status
    reason: str
    fee: int


class Interpreter:
    """Applies whole blocks and exposes the resulting state as plain attributes."""

    def __init__(self, genesis: Genesis) -> None:
        """Start at height 0, or raise `InvalidError` if the genesis state is invalid (A19, A27)."""
        require(genesis.predecessor is None, "the interpreter does not model inherited state (U4)")
        self.genesis = genesis
        """Its rollups are those of the current directory (A50)."""
        self.directory = Directory(genesis)
        self.parameters = genesis.parameters
        self.grace = genesis.min_decide_within
        """A timeout suspends a rollup whose executors had all their inputs for this many heights (A13, A21)."""
        self.blocking_heights = genesis.blocking_heights
        self.rollups = self.make_rollup_table()
        self.accounts = FeeAccounts(genesis)
        self.messages = MessageTracker(self.rollups)
        self.reserves = Reserves(genesis)
        self.epochs = Epochs(genesis)
        self.staking = Staking(genesis)
        self.inbox = Inbox()
        self.items: list[tuple[bytes, CheckedItem]] = []
        """The items of the latest block, including its plaintexts (H8) and the entries of its INBOX item (B4)."""
        self.claims: Assignment | None = None
        """The claims of the latest closing block."""
        self.bridge: State = {}
        """The exit addresses and the root of the latest ether tree, by system key (S5, S7)."""
        self.claims_root: Digest = ZERO_DIGEST
        """That of the latest block, which is zero unless the block closes its epoch."""
        self.quotas = Quotas(genesis)
        self.height: Height = 0
        self.decisions: list[Decision] = []
        """The decisions of the latest block, in the order in which they were made."""
        self.decided: list[LogEntry] = []
        """The items to which those decisions refer."""
        self.published: list[tuple[RollupId, Address, bytes]] = []
        """The (rollup, signer, entry) of the data entries that the latest block published, in order (A23)."""
        self.committed: dict[Digest, Height] = {}
        self._outcome_counts: Counter[Height] = Counter()
        self.suspended: dict[RollupId, Height] = {}
        self.changed: dict[RollupId, Height] = {}
        """The latest height at which each external rollup changed (A49)."""
        self.roots: dict[RollupId, RootAttestation] = {}
        """The latest certified roots of each external rollup."""
        self.frozen: dict[RollupId, Digest] = {}
        """Rollups whose executors certified a false YES, each with the first bundle that committed on one (A12)."""
        self.false_verdicts: list[tuple[Digest, RollupId]] = []
        """The (bundle id, rollup) of each certified verdict that differs from the result of running the legs."""
        self.entries: list[LogEntry] = []
        """The admitted items in log order, starting at the oldest unresolved one."""
        self.base: dict[RollupId, State] = {rollup.id: dict(rollup.state) for rollup in genesis.rollups}
        """Each rollup's state before the first of `entries`."""

    def make_rollup_table(self) -> RollupTable:
        """Return the rollups of the current directory. A simulation with a plug-in overrides this."""
        return RollupTable.from_genesis(self.genesis)

    @property
    def fee_balances(self) -> dict[Address, int]:
        return self.accounts.fee_balances

    @property
    def sequences(self) -> dict[tuple[Address, int], int]:
        return self.accounts.sequences

    @property
    def burned(self) -> int:
        return self.accounts.burned

    @property
    def held(self) -> int:
        return self.accounts.held

    @property
    def states(self) -> dict[RollupId, State]:
        """The resolved state of every rollup (A11)."""
        return {rollup: self.get_state(rollup, None) for rollup in self.base}

    @property
    def system_state(self) -> State:
        """The state of namespace 0 (objects.md, "Exec root")."""
        state: State = {**self.quotas.entries, **self.reserves.entries, **self.bridge}
        state |= self.accounts.entries | self.messages.entries | self.epochs.entries | self.staking.entries
        state |= self.inbox.entries | self.directory.entries
        state |= {f"forced/{each.item_id.hex()}": 1 for each in self.undecided if each.is_forced and each.bundle}
        state |= {f"suspended/{rollup}": height for rollup, height in self.suspended.items()}
        state |= {f"changed/{rollup}": height for rollup, height in self.changed.items()}
        state |= {f"certified/{rollup}": roots.height for rollup, roots in self.roots.items()}
        return {key: value for key, value in state.items() if value}

    @property
    def undecided(self) -> list[LogEntry]:
        """The undecided items, in log order."""
        return [entry for entry in self.entries if entry.is_undecided]

    def get_state(self, rollup: RollupId, before: LogEntry | None) -> State:
        """Return the rollup's resolved state just before an item, or at the end of the log if `before` is None."""
        state = dict(self.base[rollup])
        for entry in self.entries:
            if entry is before:
                break
            if entry.writes is not None:
                write_all(state, entry.writes.get(rollup, {}))
        return state

    def get_resolved_height(self, rollup: RollupId) -> Height:
        """Return the highest height up to which all items on the rollup are decided."""
        waiting = [entry.block.height for entry in self.undecided if rollup in entry.access]
        return min(waiting) - 1 if waiting else self.height

    def apply_block(
        self, block: BlockPosition, items: Sequence[tuple[bytes, CheckedItem]], shares: Sequence[ValidatorShares] = ()
    ) -> list[ItemResult]:
        """Apply a block, whose items are paired with the results of their stateless checks (A3).

        Raises `InvalidError` if the block needs decryption shares that `shares` lacks (H7).
        """
        self.begin_block(block)
        results = self.apply_items(items, self.admit_encrypted(items), shares)
        self.end_block()
        return results

    def admit_encrypted(self, items: Sequence[tuple[bytes, CheckedItem]]) -> Decryption:
        """Admit the encrypted bundles of the block that has begun (H6)."""
        decryption = Decryption((checked for _, checked in items), self.epochs.committees[self.epochs.current])
        room = self.quotas.get_room(SYSTEM)
        self.quotas.sizes[SYSTEM] += decryption.admit(self.accounts, self.height, self.get_encrypted_gas(), room)
        return decryption

    def get_encrypted_gas(self) -> int:
        """Return the gas budget of encrypted bundles, which is always full without an EVM (A34)."""
        return self.parameters.evm_gas_burst

    def check_plaintext(self, item: bytes, encrypted: Bundle) -> CheckedItem:
        """Run the stateless checks of a plaintext (H5). A simulation with other signatures overrides this."""
        return check_plaintext(item, encrypted, self.genesis)

    def apply_items(
        self, items: Sequence[tuple[bytes, CheckedItem]], decryption: Decryption, shares: Sequence[ValidatorShares]
    ) -> list[ItemResult]:
        """Apply the block's plaintexts, and then the items of its batches (H8, B4)."""
        results: list[ItemResult] = []
        for encrypted, item, checked in decryption.decrypt(shares, self.check_plaintext):
            results.append(result := self.apply_item(len(results), item, checked, is_decrypted=True))
            encrypted.record_plaintext(result.reason if result.status is Status.INADMISSIBLE else "")
        remaining = iter(decryption.bundles)
        for item, checked in items:
            if is_encrypted(checked):
                self.items.append((item, checked))
                results.append(self._decide_encrypted(len(results), next(remaining)))
                continue
            results.append(self.apply_item(len(results), item, checked))
            if isinstance(checked, CertifiedSegment) and results[-1].status is Status.COMMIT:
                for entry in checked.items:
                    results.append(self.apply_item(len(results), *entry, is_forced=True))
        return results

    def _decide_encrypted(self, index: int, encrypted: EncryptedBundle) -> ItemResult:
        """Record the outcome of an encrypted bundle, which has no receipt and publishes nothing (H9)."""
        if encrypted.status is not Status.INADMISSIBLE:
            entry = LogEntry(encrypted.bundle.id, index, self._block, {})
            self._decide(entry, encrypted.status, encrypted.reason, encrypted.fee)
        return ItemResult(index, encrypted.bundle.id, encrypted.status, encrypted.reason, encrypted.fee)

    def begin_block(self, block: BlockPosition) -> None:
        """Start the next block."""
        self._block, self.height = block, block.height
        self.items, self.decisions, self.decided, self.published = [], [], [], []
        self.claims_root = ZERO_DIGEST

    def end_block(self) -> None:
        """Abort the bundles that are due (A8), record the outbox roots that changed (A19), and end the epoch (E1)."""
        self._expire()
        if self.decisions:  # Only a decision can change an outbox.
            self.messages.end_block(self.height, self.states)
        committee = self.epochs.committees[self.epochs.current]
        charge_skipped_views(self.staking.services, committee, self._block.parent_view, self._block.view)
        if self._block.is_closing:
            self.epochs.advance(EpochStart(self.height, self._block.time_ms), self._elect())
            self._release_stakes()
            self.claims_root = self._commit_to_claims()
            if (amended := self.directory.advance(self.epochs.current, self.height + 1)) is not None:
                self._follow_directory(amended)

    def _follow_directory(self, amended: Genesis) -> None:
        """Switch to the next epoch's directory, and give the rollups that start their initial state (A53)."""
        first_heights = {each.rollup.id: each.first_height for each in self.directory.in_force}
        self.genesis, self.quotas.limits = amended, amended.state_quotas
        self.rollups = self.messages.rollups = replace(self.make_rollup_table(), first_heights=first_heights)
        for rollup in amended.rollups:
            if rollup.id not in self.base:
                self.start_rollup(rollup)

    def start_rollup(self, rollup: Rollup) -> None:
        """Create the state of a registered rollup."""
        self.base[rollup.id] = dict(rollup.state)
        if not rollup.executors:
            self.quotas.sizes[rollup.id] = 0

    def _elect(self) -> Sequence[Validator]:
        """Return the validators of the epoch after the next one (E1)."""
        committees, epoch = self.epochs.committees, self.epochs.current
        return self.staking.elect(committees[epoch], committees[epoch + 1], self._block)

    def _release_stakes(self) -> None:
        """Return unbonded stake to the fee balances (K4)."""
        funded = sum(map(bool, self.fee_balances.values()))
        released = self.staking.release(self.fee_balances, self._block, self.system_state)
        self.quotas.sizes[SYSTEM] += FEE_BALANCE_BYTES * (sum(map(bool, self.fee_balances.values())) - funded)
        self.quotas.sizes[SYSTEM] -= QUEUE_ENTRY_BYTES * released

    def _commit_to_claims(self) -> Digest:
        """Return the claims root of the closing block, which is never zero."""
        deliveries = [entry.message for entry in self.undecided if entry.message is not None]
        self.claims = assign_claims(self.genesis, self.system_state, self.states, deliveries)
        if self.genesis.l1 is not None:
            self.bridge["ether_claims"] = encode(compute_sum_root(self.claims.claims[ETHER]))
        return self.claims.root

    def apply_item(
        self, index: int, item: bytes, checked: CheckedItem, is_forced: bool = False, is_decrypted: bool = False
    ) -> ItemResult:
        """Apply the block's next item, decide whatever it makes decidable, and return its status at that point."""
        block = self._block
        item_id = compute_item_id(item, checked)
        self.items.append((item, checked))
        if isinstance(checked, Rejection):
            return ItemResult(index, item_id, Status.INADMISSIBLE, checked.reason.value, 0)
        if isinstance(checked, SignedBundle) and checked.bundle.is_system:
            return self._apply_system_item(block, index, checked.bundle, is_forced)
        if isinstance(checked, SignedBundle):
            bundle, access = checked.bundle, read_access(checked.bundle, self.rollups)
            entry = LogEntry(item_id, index, block, access, bundle, is_forced=is_forced, is_decrypted=is_decrypted)
            return self._apply_bundle(entry, bundle)
        if isinstance(checked, ListedEntry):
            return self._apply_entry(block, index, checked)
        if isinstance(checked, MessageDelivery):
            return self._deliver(block, index, checked)
        if isinstance(checked, CertifiedSegment):
            rejection = self.inbox.admit(checked.body, self.epochs.committees[self.epochs.current], block.height)
        elif isinstance(checked, Accusation):
            rejection = self._apply_accusation(checked)
        else:
            assert isinstance(checked, ExecutorCertificate), "`EthereumInterpreter` applies items of kind 7"
            if not (rejection := self._check_certificate(checked)):
                self._apply_certificate(checked)
        self._advance()
        return ItemResult(index, item_id, Status.INADMISSIBLE if rejection else Status.COMMIT, rejection, 0)

    def _apply_entry(self, block: BlockPosition, index: int, listed: ListedEntry) -> ItemResult:
        """Apply a deposit, a checkpoint or the freeze (B3, B5)."""
        is_deposit, entry = listed.entry[0] == DEPOSIT, LogEntry(listed.id, index, block, {}, is_forced=True)
        if is_deposit and (message := listed.message).amount and self._takes_deposit(message):
            entry.message, entry.access = message, {message.destination: {f"balance/eth/{message.to.hex()}": True}}
            self.reserves.in_transit[ETHER] += message.amount
            self._link(entry)
            self._append(entry)
        else:
            self.quotas.sizes[SYSTEM] += self.inbox.record(listed)
            self._decide(entry, *((Status.ABORT, "BAD_DESTINATION") if is_deposit else (Status.COMMIT, "")))
        return self._get_result(entry, "")

    def _takes_deposit(self, message: CrossRollupMessage) -> bool:
        return self.rollups.vms.get(message.destination) in BALANCE_VMS

    def _check_payer(self, entry: LogEntry, bundle: Bundle) -> str:
        """Set the fee to withhold, and return why the bundle is inadmissible, if it is (A3, B8)."""
        entry.held_fee = 0 if entry.is_forced else self.accounts.compute_max_fee(bundle)
        height = U64_MAX if entry.is_forced and bundle.valid_from == U64_MAX else entry.block.height
        rejection = self.accounts.check_admission(bundle, height, entry.held_fee, entry.is_decrypted)
        return rejection or self._check_prepaid_room(entry, bundle)

    def _apply_system_item(self, block: BlockPosition, index: int, bundle: Bundle, is_forced: bool) -> ItemResult:
        """Withhold the fee, run the operation on the fee balances and decide at once (A27)."""
        entry = LogEntry(bundle.id, index, block, {}, bundle, is_forced=is_forced)
        if rejection := self._check_payer(entry, bundle):
            return self._get_result(entry, rejection)
        self.quotas.sizes[SYSTEM] += self.accounts.admit(bundle, entry.held_fee)
        self.messages.reserve(bundle)
        directory = self.directory.copy()
        reason, staking, balances, burned, exits = self._run_system_operation(block, bundle, directory)
        growth = self._measure_system_growth(staking, balances, burned, entry.held_fee)
        growth += measure(self.bridge | exits) - measure(self.bridge)
        growth += measure_growth(self.directory.entries, directory.entries)
        state_fee = 0 if is_forced else self.parameters.fee_per_state_byte * growth
        has_room = is_forced or self._is_system_exit(bundle) or growth <= self.quotas.get_room(SYSTEM)
        reason = f"NO:system:{reason}" if reason else "" if has_room else "STATE_FULL"
        if not reason and balances[bundle.payer] < state_fee:
            reason = "STATE_UNFUNDED"
        if not reason:
            self._commit_system_change(staking, balances, burned, growth)
            self.bridge |= exits
            self.directory = directory
            entry.state_fee = state_fee
        self._decide(entry, Status.ABORT if reason else Status.COMMIT, reason)
        return self._get_result(entry, "")

    def _run_system_operation(
        self, block: BlockPosition, bundle: Bundle, directory: Directory
    ) -> tuple[str, Staking, dict[Address, int], int, State]:
        """Return the revert reason, the resulting stakes and fee balances, the burned stake and new exit addresses."""
        leg, staking, balances = bundle.legs[0], self.staking.copy(), dict(self.fee_balances)
        is_staking = leg.operations[0].name in STAKING_OPERATIONS
        is_directory = leg.operations[0].name in DIRECTORY_OPERATIONS
        if is_staking or is_directory:  # `run_legs` then checks only the conditions.
            bundle = replace(bundle, legs=(replace(leg, operations=()),))
        state: State = {address.hex(): amount for address, amount in balances.items() if amount}
        run = run_legs(bundle, 0, state, {}, RollupTable({}, {0: "system"}, frozenset()), block)
        exits = {key: run.writes.pop(key) for key in list(run.writes) if key.startswith("exit/")}
        balances.update({bytes.fromhex(key): int(amount) for key, amount in run.writes.items()})
        if run.rejection or not (is_staking or is_directory):
            return run.rejection, staking, balances, 0, exits
        try:
            if is_staking:
                burned = staking.run(leg.operations[0], leg.signer, balances, block, self.system_state)
            else:
                burned = directory.run(leg.operations[0], leg.signer, balances, self.epochs.current, self.system_state)
        except Revert as revert:
            return f"{revert}@legs[0].operations[0]", self.staking, self.fee_balances, 0, {}
        return "", staking, balances, burned, {}

    def _measure_system_growth(self, staking: Staking, balances: dict[Address, int], burned: int, fee: int) -> int:
        """Return the growth of the system state, in which the item's `fee` already counts as burned (A27, A28)."""
        growth = measure_growth(self.staking.entries, staking.entries)
        growth += measure_growth({"burned": self.burned + fee}, {"burned": burned})
        funded = [account for account, amount in balances.items() if amount and not self.fee_balances.get(account)]
        return growth + FEE_BALANCE_BYTES * len(funded)

    def _commit_system_change(self, staking: Staking, balances: dict[Address, int], burned: int, growth: int) -> None:
        self.staking, self.accounts.fee_balances = staking, balances
        self.accounts.burned += burned
        self.quotas.sizes[SYSTEM] += growth

    def _apply_accusation(self, accusation: Accusation) -> str:
        """Slash without a fee and regardless of the state's size, or return why the item is inadmissible (K3)."""
        staking, balances = self.staking.copy(), dict(self.fee_balances)
        try:
            burned = staking.slash(accusation, balances, self._block, self.system_state)
        except Revert as revert:
            return "DUPLICATE" if str(revert) == "SLASHED" else "STALE"
        self._commit_system_change(staking, balances, burned, self._measure_system_growth(staking, balances, burned, 0))
        return ""

    def _apply_bundle(self, entry: LogEntry, bundle: Bundle) -> ItemResult:
        rejection = self._check_payer(entry, bundle)
        self._link(entry)
        deposit = self._compute_key_fee(entry, self.blocking_heights) if _must_wait(entry) else 0
        embedded = [leg for leg in bundle.legs if leg.rollup not in self.rollups.external]
        deposit += self.accounts.compute_state_deposit(embedded) if _must_wait(entry) else 0
        deposit *= not entry.is_forced
        early_abort = self._find_early_abort(entry, bundle, deposit)
        if not rejection and not early_abort:
            entry.held_fee += deposit
            rejection = self._check_limits(entry) or self.messages.check_capacity(bundle, _must_wait(entry))
        if rejection:
            return self._get_result(entry, rejection)
        self.quotas.sizes[SYSTEM] += self.accounts.admit(bundle, entry.held_fee, entry.is_decrypted)
        self.messages.reserve(bundle)
        if early_abort:
            self._decide(entry, Status.ABORT, early_abort)
        else:
            self._append(entry)
            if entry.status is Status.ABORT and entry in self.entries:
                self.entries.remove(entry)  # An item that aborts at admission never becomes a parent.
            if entry.status is not Status.ABORT:
                clients = [each.id for each in self.genesis.rollups if each.vm == CLIENT_VM and each.id in entry.access]
                self.changed |= dict.fromkeys(clients, self.height)
        return self._get_result(entry, "")

    def _find_early_abort(self, entry: LogEntry, bundle: Bundle, deposit: int) -> str:
        """Return why the bundle aborts without running, or an empty string (A13, A26)."""
        for rollup in bundle.rollups:
            if rollup in self.suspended and entry.needs_executors:
                return f"SUSPENDED:{self.rollups.names[rollup]}"
        if bundle.no_wait and _is_contended(entry):
            return "CONTENDED"
        return "" if self.fee_balances.get(bundle.payer, 0) >= entry.held_fee + deposit else "DEPOSIT_UNFUNDED"

    def _append(self, entry: LogEntry) -> None:
        """Try to decide an admitted item. If it has to wait, limit the deadlines that A25 names."""
        self.entries.append(entry)
        self._advance()
        entry.is_deferred = entry.is_undecided
        if not entry.is_deferred:
            return
        limit = self.height + self.blocking_heights
        entry.set_deadline(self.rollups.external, limit)
        for rollup in entry.rollups:
            for holder in entry.parents[rollup] + ([entry] if self._is_congested(entry, rollup) else []):
                if self._waits_elsewhere(holder, rollup):
                    holder.limit_deadline(limit)

    def _is_congested(self, entry: LogEntry, rollup: RollupId) -> bool:
        """Return whether the earlier items make the rollup congested for `entry`, the newest one (A25)."""
        others = [other for other in self.entries[:-1] if rollup in other.access and not other.is_resolved(rollup)]
        partners = self.rollups.external.intersection(entry.access) - {rollup}
        is_crowded = 4 * sum(map(is_joint, others)) >= self.parameters.max_joint_bundles_per_rollup
        if is_crowded and is_joint(entry) and (entry.pending_deps or len(partners) > 1):
            return True
        half = (self.parameters.max_pending_items_per_rollup + 1) // 2
        return (
            len(others) >= half
            or sum(count_work(other.bundle) for other in others) >= WORK_PER_ITEM * half
            or sum(len(other.parents[rollup]) for other in others) >= EDGES_PER_ITEM * half
            or sum(count_excess_bytes(other.bundle) for other in others) >= EXCESS_BYTES_PER_ITEM * half
        )

    def _waits_elsewhere(self, entry: LogEntry, rollup: RollupId) -> bool:
        """Return whether the item can wait for anything but the rollup's own executors (A25)."""
        has_partner = self.rollups.external.intersection(entry.access) != {rollup}
        return has_partner or bool(entry.evm_rollups) or bool(entry.bundle and entry.bundle.deps)

    def _compute_key_fee(self, entry: LogEntry, heights: int) -> int:
        """Return the fee for holding the bundle's keys for `heights` chargeable heights (A25)."""
        assert entry.bundle is not None
        held = {rollup: access for rollup, access in entry.access.items() if self._waits_elsewhere(entry, rollup)}
        keys = sum(KEYS_PER_ROLLUP if access is None else len(access) for access in held.values())
        heights = min(max(heights, 0), self.blocking_heights)
        first = heights if entry.needs_executors or entry.bundle.deps else 0
        further = heights if all(map(entry.has_resolved_parents, held)) else self.blocking_heights
        return self.parameters.fee_per_key_height * sum(first if key < FREE_KEYS else further for key in range(keys))

    def _get_result(self, entry: LogEntry, rejection: str) -> ItemResult:
        if rejection:
            return ItemResult(entry.index, entry.item_id, Status.INADMISSIBLE, rejection, 0)
        if entry.is_undecided:
            return ItemResult(entry.index, entry.item_id, Status.PENDING, "", entry.held_fee)
        decision = next(decision for decision in self.decisions if decision.item_id == entry.item_id)
        return ItemResult(entry.index, entry.item_id, decision.status, decision.reason, decision.fee)

    def _link(self, entry: LogEntry) -> None:
        """Find the item's conflicting parents and explicit dependencies (A9, A16)."""
        for rollup in entry.rollups:
            entry.parents[rollup] = find_parents(self.entries, rollup, entry.access[rollup])
        for dep in entry.bundle.deps if entry.bundle else ():
            pending = [other for other in self.undecided if other.item_id == dep]
            if pending:
                entry.pending_deps.append((dep, pending[0]))
            elif dep not in self.committed or self._has_expired(self.committed[dep], entry.block.height):
                entry.failed_dep = entry.failed_dep or dep

    def _has_expired(self, decided: Height, now: Height) -> bool:
        """Return whether an outcome is too old to satisfy a dependency (A16)."""
        between = (self._outcome_counts[height] for height in range(decided + 1, now))
        return now - decided > LOOK_BACK_HEIGHTS or sum(between) >= LOOK_BACK_OUTCOMES

    def _check_limits(self, entry: LogEntry) -> str:
        """Enforce the per-rollup limits on unresolved items, work, data, dependency edges and joint bundles (A3)."""
        if entry.is_forced or not _must_wait(entry):
            return ""
        for rollup in entry.rollups:
            others = [other for other in self.entries if rollup in other.access and not other.is_resolved(rollup)]
            joint = [other for other in others if is_joint(other)]
            max_waiting = self.parameters.max_pending_items_per_rollup
            if len(others) >= max_waiting:
                return "PENDING_FULL"
            if (
                count_work(entry.bundle) > WORK_PER_ITEM
                and sum(count_work(other.bundle) for other in others) >= WORK_PER_ITEM * max_waiting
            ):
                return "PENDING_FULL"
            waiting_bytes = sum(count_excess_bytes(other.bundle) for other in others)
            if count_excess_bytes(entry.bundle) and waiting_bytes >= EXCESS_BYTES_PER_ITEM * max_waiting:
                return "PENDING_FULL"
            links = sum(len(other.parents[rollup]) for other in others)
            if entry.parents[rollup] and links >= EDGES_PER_ITEM * max_waiting:
                return "PENDING_FULL"
            if is_joint(entry) and self._exceeds_joint_limit(entry, rollup, joint):
                return "PENDING_FULL"
        return ""

    def _exceeds_joint_limit(self, entry: LogEntry, rollup: RollupId, joint: Sequence[LogEntry]) -> bool:
        """Return whether the rollup has no slot for another joint bundle (A3).

        Joint bundles are grouped by the other external rollup that they touch, and those that touch several form one
        group. A group may not grow once its size reaches three times the number of free slots.
        """
        free_slots = self.parameters.max_joint_bundles_per_rollup - len(joint)
        partners = [self.rollups.external.intersection(each.access) - {rollup} for each in (entry, *joint)]
        group = [end for end in partners[1:] if end == partners[0] or min(len(end), len(partners[0])) > 1]
        return free_slots <= 0 or (bool(partners[0]) and len(group) >= 3 * free_slots)

    def _deliver(self, block: BlockPosition, index: int, delivery: MessageDelivery) -> ItemResult:
        """Admit a proven cross-rollup message. Like a bundle, it waits for conflicting earlier items (A19)."""
        message = delivery.message
        key = f"balance/{message.asset}/{message.to.hex()}"
        entry = LogEntry(message.id, index, block, {message.destination: {key: True}}, message=message)
        is_export = message.id in self.messages.exports  # It has already left its source's reserve (W7).
        rejection = self.messages.check_delivery(delivery) or (
            "" if is_export else self.reserves.check_delivery(message)
        )
        if not rejection:
            self._link(entry)
            rejection = self._check_limits(entry)
        if not rejection:
            self.messages.mark_delivered(message, self.height)
            if not is_export:
                self.reserves.depart(message)
            self._append(entry)
        return self._get_result(entry, rejection)

    def _check_certificate(self, certificate: ExecutorCertificate) -> str:
        """Return why a certificate of a rollup's executors is inadmissible, if it is (A9, A11, A13)."""
        attestation, rollup = certificate.attestation, certificate.attestation.rollup
        if isinstance(attestation, VerdictAttestation):
            return check_verdict(attestation, self.undecided)
        if isinstance(attestation, HeartbeatAttestation):
            newest = self.suspended.get(rollup, self.height)
        else:
            newest = self.roots[rollup].height if rollup in self.roots else 0
        return "" if newest < attestation.height < self.height and not isinstance(attestation, Assertion) else "STALE"

    def _apply_certificate(self, certificate: ExecutorCertificate) -> None:
        attestation, rollup = certificate.attestation, certificate.attestation.rollup
        if isinstance(attestation, VerdictAttestation):
            entry = next(entry for entry in self.undecided if entry.item_id == attestation.bundle_id)
            entry.certificates[rollup, attestation.assumption] = attestation
        elif isinstance(attestation, RootAttestation):
            self.roots[rollup] = attestation
            self.messages.record_root(rollup, attestation.height, attestation.outbox_root)
        else:
            del self.suspended[rollup]

    def _advance(self) -> None:
        """Decide and resolve as many items as possible. One pass suffices, as items depend only on earlier ones."""
        for entry in list(self.entries):
            if entry.is_undecided:
                self._collect_verdicts(entry)
                self._try_decide(entry)
            if entry.status is Status.COMMIT and entry.writes is None and entry.is_fully_resolved:
                self._resolve(entry)
        while self.entries and self.entries[0].is_fully_resolved:
            for rollup, writes in (self.entries.pop(0).writes or {}).items():
                write_all(self.base[rollup], writes)

    def _collect_verdicts(self, entry: LogEntry) -> None:
        """Collect verdicts up to a fixed point, since one rollup's outputs can be another's inputs (A8, A9, A15)."""
        if entry.bundle is None or (entry.rollups[0] in self.rollups.external and not entry.needs_executors):
            entry.verdicts = {rollup: "" for rollup in entry.rollups if entry.has_resolved_parents(rollup)}
            return
        before = -1
        while before != len(entry.verdicts) + len(entry.exports):
            before = len(entry.verdicts) + len(entry.exports)
            for rollup in entry.rollups:
                if rollup not in entry.verdicts and entry.has_resolved_parents(rollup):
                    if rollup in self.rollups.external:
                        self._collect_external(entry, rollup)
                    else:
                        self._collect_embedded(entry, rollup)

    def _collect_embedded(self, entry: LogEntry, rollup: RollupId) -> None:
        run = self.run(entry, rollup)
        entry.exports.update(run.exports)
        if run.rejection or run.is_complete:
            entry.verdicts[rollup] = run.rejection
            entry.embedded_writes[rollup] = run.writes

    def _collect_external(self, entry: LogEntry, rollup: RollupId) -> None:
        assert entry.bundle is not None
        inputs = get_inputs(entry.bundle, rollup)
        if any(leg not in entry.exports for leg, _ in inputs):
            return
        entry.ready.setdefault(rollup, self.height)
        entry.ready_ms.setdefault(rollup, self._block.time_ms)
        attestation = entry.certificates.get((rollup, entry.compute_assumption(rollup)))
        if attestation is not None:
            entry.verdicts[rollup] = attestation.reason
            if attestation.verdict is Verdict.YES:
                legs = [index for index, leg in enumerate(entry.bundle.legs) if leg.rollup == rollup]
                entry.exports.update({leg: {n: v for at, n, v in attestation.outputs if at == leg} for leg in legs})
            self._audit_verdict(entry, rollup, attestation)

    def _audit_verdict(self, entry: LogEntry, rollup: RollupId, attestation: VerdictAttestation) -> None:
        """Record a certified verdict that is false, which requires more faulty executors than are tolerated (A9)."""
        assert entry.bundle is not None
        run = self.run(entry, rollup)
        expected = (run.rejection, () if run.rejection else get_outputs(entry.bundle, rollup, run.exports))
        if rollup not in self.frozen and (attestation.reason, attestation.outputs) != expected:
            self.false_verdicts.append((entry.item_id, rollup))

    def run(self, entry: LogEntry, rollup: RollupId) -> LegsResult:
        """Run the item's legs on one rollup against the resolved state at the item's position (A8)."""
        assert entry.bundle is not None
        foreign = {i: x for i, x in entry.exports.items() if entry.bundle.legs[i].rollup != rollup}
        return run_legs(entry.bundle, rollup, self.get_state(rollup, entry), foreign, self.rollups, entry.block)

    def _try_decide(self, entry: LogEntry) -> None:
        """Abort on a NO or a failed dependency, and commit once all verdicts and dependencies are in (A8)."""
        names = self.rollups.names
        rejecting = [rollup for rollup in entry.rollups if entry.verdicts.get(rollup)]
        unmet = entry.failed_dep or next(
            (dep for dep, other in entry.pending_deps if other.status is Status.ABORT), None
        )
        if rejecting:
            self._decide(entry, Status.ABORT, f"NO:{names[rejecting[0]]}:{entry.verdicts[rejecting[0]]}")
        elif unmet:
            self._decide(entry, Status.ABORT, f"DEP:{unmet.hex()}")
        elif len(entry.verdicts) == len(entry.access) and not any(
            other.is_undecided for _, other in entry.pending_deps
        ):
            reason = self._account_for_commit(entry)
            self._decide(entry, Status.ABORT if reason else Status.COMMIT, reason)

    def _account_for_commit(self, entry: LogEntry) -> str:
        """Update the reserves and the state size for an accepted item, or return why it aborts (A24, A28)."""
        changes = self._list_changes(entry)
        growth = {rollup: measure_change(before, writes) for rollup, before, writes in changes}
        if entry.message is not None:
            growth[SYSTEM] = 0 if entry.is_forced else DELIVERED_ID_BYTES
            self.reserves.arrive(entry.message)
        elif entry.bundle is not None:
            state_fee = 0 if entry.is_forced else self.parameters.fee_per_state_byte * max(sum(growth.values()), 0)
            if not entry.is_forced and not all(self.quotas.has_room(*change) for change in changes):
                return "STATE_FULL"
            # The deposit of a waiting bundle always covers the fee.
            if not _must_wait(entry) and self.fee_balances[entry.bundle.payer] < state_fee:
                return "STATE_UNFUNDED"
            held = self.reserves.compute_held_after(entry.bundle, entry.exports)
            if overdrawn := [rollup for (rollup, _), amount in held.items() if amount < 0]:
                return f"RESERVE:{self.rollups.names[min(overdrawn)]}"
            self.reserves.held, entry.state_fee = held, state_fee
        for namespace, size in growth.items():
            self.quotas.sizes[namespace] += size
        return ""

    def _check_prepaid_room(self, entry: LogEntry, bundle: Bundle) -> str:
        """Return why the system state has no room for what the bundle pays at admission, if so (A28)."""
        prepaid, names = count_prepaid_bytes(bundle), [each.name for leg in bundle.legs for each in leg.operations]
        is_first = prepaid == CHANNEL_BYTES and bundle.channel == 0 and self.fee_balances.get(bundle.payer, 0) > 0
        is_exempt = entry.is_forced or (is_first and any(name in EXIT_OPERATIONS for name in names))
        return "" if is_exempt or prepaid <= self.quotas.get_room(SYSTEM) else "STATE_FULL"

    def _is_system_exit(self, bundle: Bundle) -> bool:
        """Return whether the growth of a system item needs no room (A28)."""
        name, validator = bundle.legs[0].operations[0].name, self.staking.validators.get(bundle.payer)
        if name == "set_executor":
            return self.directory.is_first_change(bundle.legs[0].operations[0])
        if name == "set_keys":
            return validator is not None and self.staking.keys[list_keys(validator)[0]].end_epoch > 0
        return name in EXIT_OPERATIONS

    def _list_changes(self, entry: LogEntry) -> list[tuple[RollupId, State, State]]:
        """Return each embedded rollup that the item writes, with its state before the item and the writes."""
        writes = entry.embedded_writes
        if entry.message is not None:
            writes = self.messages.compute_writes(entry.message, self.get_state(entry.message.destination, entry))
        return [(each, self.get_state(each, entry), writes[each]) for each in writes.keys() - self.rollups.external]

    def _decide(self, entry: LogEntry, status: Status, reason: str, fee: int = 0) -> None:
        entry.status = status
        if entry.bundle is not None:
            heights = self.height - entry.block.height
            key_fee = self._compute_key_fee(entry, heights - FREE_HEIGHTS) if entry.is_deferred else 0
            if not entry.is_forced:
                fee = self.accounts.charge(entry.bundle, entry.held_fee, reason, heights, key_fee + entry.state_fee)
            if status is Status.ABORT:
                self.messages.release(entry.bundle)
            else:
                legs = [leg for leg in entry.bundle.legs if not leg.gas and leg.rollup != SYSTEM]
                self.published += [(leg.rollup, leg.signer, data) for leg in legs for data in leg.entries]
        if status is Status.COMMIT:
            self.committed[entry.item_id] = self.height
            sources = [entry.message.source] if entry.message and not entry.is_forced else []
            self.changed |= dict.fromkeys(self.rollups.external.intersection([*entry.access, *sources]), self.height)
        elif entry.is_deferred:
            self.changed |= {each: self.height for each in entry.access if self.rollups.vms[each] == "client"}
        self._outcome_counts[self.height] += 1
        self.decided.append(entry)
        self.decisions.append(Decision(entry.item_id, entry.block.height, entry.index, status, reason, fee))

    def _resolve(self, entry: LogEntry) -> None:
        """Compute the writes of a committed, resolved item. Frozen rollups receive no writes (A11, A12)."""
        entry.writes = {}
        if entry.message is not None:
            entry.writes = self.messages.compute_writes(entry.message, self.get_state(entry.message.destination, entry))
        elif entry.bundle is not None:
            external = [rollup for rollup in entry.rollups if rollup in self.rollups.external]
            entry.writes = {
                **entry.embedded_writes,
                **{rollup: self._run_certified(entry, rollup) for rollup in external},
            }
        for rollup in self.frozen:
            entry.writes.pop(rollup, None)

    def _run_certified(self, entry: LogEntry, rollup: RollupId) -> State:
        """Return an external rollup's writes, and freeze it if the run contradicts the certified verdict (A12)."""
        assert entry.bundle is not None
        run = self.run(entry, rollup)
        entry.local_exports.update(run.exports)
        outputs = get_outputs(entry.bundle, rollup, run.exports)
        if not run.is_complete or outputs != get_outputs(entry.bundle, rollup, entry.exports):
            self.frozen.setdefault(rollup, entry.item_id)
        return run.writes

    def _expire(self) -> None:
        """Abort overdue items one at a time, oldest first, because each abort may unblock later items (A8, A21)."""
        while True:
            due = [entry for entry in self.undecided if entry.deadline <= self.height]
            if not due:
                return
            self._time_out(due[0])
            self._advance()

    def _time_out(self, entry: LogEntry) -> None:
        missing = [rollup for rollup in entry.rollups if rollup not in (*entry.verdicts, *entry.evm_rollups)]
        assert entry.needs_executors or not missing, "only a bundle on an external rollup can time out (A8)"
        for rollup in missing:
            if rollup not in entry.ready or entry.ready[rollup] > self.height - self.grace:
                continue
            if self.genesis.get_rollup(rollup).vm != CLIENT_VM or entry.ready_ms[rollup] + 2_000 <= self._block.time_ms:
                self.suspended[rollup] = self.height
        if missing:
            self._decide(entry, Status.ABORT, "TIMEOUT:" + ",".join(self.rollups.names[rollup] for rollup in missing))
        else:
            waiting = next(dep for dep, other in entry.pending_deps if other.is_undecided)
            self._decide(entry, Status.ABORT, f"DEP:{waiting.hex()}")


def is_joint(entry: LogEntry) -> bool:
    """Return whether the item is a joint bundle, which touches an external rollup and at least one other (A3)."""
    return entry.needs_executors and len(entry.access) > 1


def write_all(state: State, writes: State) -> None:
    """Apply writes in place. A zero or empty value deletes the key."""
    for key, value in writes.items():
        if value:
            state[key] = value
        else:
            state.pop(key, None)


def _must_wait(entry: LogEntry) -> bool:
    """Return whether the item has to wait for executors, dependencies or conflicting items (A3)."""
    return entry.needs_executors or bool(entry.evm_rollups) or _is_contended(entry)


def _is_contended(entry: LogEntry) -> bool:
    return bool(entry.pending_deps) or any(entry.parents.values())
