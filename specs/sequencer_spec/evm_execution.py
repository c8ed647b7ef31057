"""Admission, outcomes, gas budgets, base fees and blocks on embedded EVM rollups (evm.md).

The EVM itself is specified by ethereum/execution-specs. This module therefore runs only transfers to accounts without
code, unless a subclass of `EvmRollup` describes what some code does.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from hashlib import sha256
from itertools import permutations
from typing import NamedTuple

import rlp
from eth_hash.auto import keccak
from trie.hexary import HexaryTrie

from sequencer_spec.encoding import U64_MAX
from sequencer_spec.ethereum import (
    DELEGATION_PREFIX,
    MIN_BASE_FEE,
    Authorization,
    EvmCondition,
    Transaction,
    is_delegation,
)
from sequencer_spec.evm_calls import encode_system_transaction
from sequencer_spec.evm_mailbox import Log, find_live_failure
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.execution.fees import FeeAccounts
from sequencer_spec.execution.quotas import SYSTEM, Quotas, measure_change
from sequencer_spec.execution.vm import State
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.genesis import EVM_VM, Genesis, Rollup
from sequencer_spec.types.inbox import DEPOSIT, FORCED_ONLY_ADDRESS, MAX_FORCED_GAS, MAX_FORCED_ITEMS, ListedEntry
from sequencer_spec.types.item import CheckedItem, EvmBundle
from sequencer_spec.types.outcome import Reason, Status
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import Digest, Height, RollupId, StateValue

COINBASE = bytes(20)
EMPTY_CODE_HASH = keccak(b"")
PRECOMPILES = (*range(0x01, 0x12), 0x100)
ENCRYPTED_BUDGET = 0


class Account(NamedTuple):
    """An Ethereum account. The defaults describe an empty one."""

    nonce: int = 0
    balance: int = 0
    code_hash: Digest = EMPTY_CODE_HASH

    def to_bytes(self) -> bytes:
        return self.nonce.to_bytes(8) + self.balance.to_bytes(32) + self.code_hash


def compute_trie_root(values: Iterable[bytes]) -> Digest:
    """Return the root of Ethereum's Patricia trie over a list."""
    trie = HexaryTrie({})
    for index, value in enumerate(values):
        trie[rlp.encode(index)] = value
    return bytes(trie.root_hash)


class Header(NamedTuple):
    """An Osaka header, with the constant fields of A33 as defaults."""

    parent_hash: Digest = bytes(32)
    uncles_hash: Digest = keccak(rlp.encode([]))
    coinbase: bytes = COINBASE
    state_root: Digest = bytes(32)
    transactions_root: Digest = compute_trie_root([])
    receipts_root: Digest = compute_trie_root([])
    logs_bloom: bytes = bytes(256)
    difficulty: int = 0
    number: int = 0
    gas_limit: int = 0
    gas_used: int = 0
    timestamp: int = 0
    extra_data: bytes = b""
    prev_randao: bytes = bytes(32)
    nonce: bytes = bytes(8)
    base_fee: int = MIN_BASE_FEE
    withdrawals_root: Digest = compute_trie_root([])
    blob_gas_used: int = 0
    excess_blob_gas: int = 0
    parent_beacon_root: Digest = bytes(32)
    requests_hash: Digest = sha256(b"").digest()

    @property
    def hash(self) -> Digest:
        return keccak(rlp.encode(self))

    @property
    def excess(self) -> int:
        """A42."""
        return int.from_bytes(self.extra_data) if self.number > 0 else 0


def compute_excess(parent: Header, gas_used: int, timestamp: int, parameters: Parameters) -> int:
    """Return the excess of the block after `parent` (A42)."""
    target = -(-parameters.evm_gas_per_second // 2)
    excess = parent.excess + gas_used - target * (timestamp - parent.timestamp)
    return min(max(0, excess), parameters.evm_gas_burst + 353 * target)


def compute_base_fee(parent: Header, parameters: Parameters) -> int:
    """Return the base fee of the block after `parent` (A42)."""
    target = -(-parameters.evm_gas_per_second // 2)
    return fake_exponential(MIN_BASE_FEE, max(0, parent.excess - parameters.evm_gas_burst - target), 16 * target)


def fake_exponential(factor: int, numerator: int, denominator: int) -> int:
    """Approximate factor × e^(numerator / denominator) as EIP-4844 defines it."""
    terms = [factor * denominator]
    while terms[-1] > 0:
        terms.append(terms[-1] * numerator // (denominator * len(terms)))
    return sum(terms) // denominator


class Execution(NamedTuple):
    """The result of running a leg."""

    failure: str
    """REVERT, HALT, or empty for a success."""
    gas_spent: int
    """The gas before refunds, but at least the minimum gas."""
    gas_used: int
    """The gas that the sender has paid for."""
    changed_chains: tuple[int, ...]
    """The other chains that the leg has changed, in ascending order."""
    logs: tuple[Log, ...]


class Receipt(NamedTuple):
    """A transaction in a block, with the gas that its sender paid for."""

    raw: bytes
    is_success: bool
    gas_used: int
    logs: tuple[Log, ...] = ()


def compute_bloom(logs: Iterable[Log]) -> bytes:
    """Return Ethereum's Bloom filter of the logs."""
    digests = [keccak(value) for log in logs for value in (log.address, *log.topics)]
    bits = {int.from_bytes(digest[start : start + 2]) % 2_048 for digest in digests for start in (0, 2, 4)}
    return sum(1 << bit for bit in bits).to_bytes(256)


@dataclass(frozen=True)
class SealedBlock:
    """A header and the receipts of its transactions."""

    header: Header
    receipts: tuple[Receipt, ...]


def get_gas_parameters(rollup: Rollup, genesis: Genesis) -> Parameters:
    """Return the parameters of a rollup's gas budget and base fee. An external rollup has its own rate (A36)."""
    if rate := rollup.gas_per_second:
        return replace(genesis.parameters, evm_gas_per_second=rate, evm_gas_burst=2 * rate)
    return genesis.parameters


class EvmRollup:
    """The state of one rollup, and the transactions of the block that it will seal next."""

    def __init__(self, rollup: Rollup, genesis: Genesis) -> None:
        self.name, self.chain_id, self.parameters = rollup.name, rollup.chain_id, get_gas_parameters(rollup, genesis)
        self.state: dict[str, StateValue] = dict(rollup.state)
        self.included: list[Receipt] = []
        self.call_group: dict[int, EvmRollup] = {}
        """The other rollups that this one can call, by chain id (A45)."""
        self.gas_limit = 3 * (self.parameters.evm_gas_burst + self.parameters.evm_max_item_gas)
        self.gas_limit += MAX_FORCED_ITEMS * MAX_FORCED_GAS * (genesis.l1 is not None)
        self.has_deposits = False
        self.logs: list[Log] = []
        """Those of the running leg."""
        extra_data = genesis.chain_id[:24] + rollup.chain_id.to_bytes(8)
        self._append(Header(timestamp=genesis.time_ms // 1_000, extra_data=extra_data))

    @property
    def base_fee(self) -> int:
        """The base fee of the block that the rollup will seal next."""
        return compute_base_fee(self.head, self.parameters)

    def load(self, state: State) -> None:
        """Continue from a copy of a state whose latest block is sealed."""
        self.state = dict(state)
        fields = zip(rlp.decode(self.read("head")), Header(), strict=True)
        self.head = Header._make(int.from_bytes(value) if type(kind) is int else value for value, kind in fields)

    def read(self, key: str) -> bytes:
        value = self.state.get(key)
        return value if isinstance(value, bytes) else b""

    def get_account(self, address: bytes) -> Account:
        value = self.read(f"a/{address.hex()}")
        return Account(int.from_bytes(value[:8]), int.from_bytes(value[8:40]), value[40:]) if value else Account()

    def credit(self, address: bytes, wei: int, nonces: int = 0) -> None:
        """Add to an account's balance and nonce. An empty account has no key."""
        key, old = f"a/{address.hex()}", self.get_account(address)
        account = Account(old.nonce + nonces, old.balance + wei, old.code_hash)
        self.state[key] = account.to_bytes()
        if account == Account():
            del self.state[key]

    def can_send(self, address: bytes) -> bool:
        """Return whether an account has no code (EIP-3607), or only a delegation (EIP-7702)."""
        code = self.read(f"c/{self.get_account(address).code_hash.hex()}/0")
        return not code or is_delegation(code)

    def pay(self, leg: Transaction, gas: int) -> None:
        """Burn the base fee and pay the priority fee (A32). A forced transaction may offer less than both (B8)."""
        burned = min(self.base_fee, leg.max_fee)
        priority_fee = min(leg.priority_fee, leg.max_fee - burned)
        self.credit(leg.sender, -gas * (burned + priority_fee))
        self.credit(COINBASE, gas * priority_fee)

    def run(self, leg: Transaction) -> Execution:
        """Run a leg whose sender can afford it, as Ethereum does."""
        self.credit(leg.sender, 0, nonces=1)
        self.logs = []
        refund = sum(self._delegate(each) for each in leg.authorizations)
        is_precompile = int.from_bytes(leg.to) in PRECOMPILES
        has_code = not leg.to or is_precompile or self.get_account(leg.to).code_hash != EMPTY_CODE_HASH
        others = {chain_id: dict(each.state) for chain_id, each in sorted(self.call_group.items())}
        failure, gas = self.run_code(leg, leg.gas - leg.intrinsic_gas) if has_code else ("", 0)
        spent = leg.intrinsic_gas + gas
        used = max(spent - min(refund, spent // 5), leg.floor_gas)
        self.pay(leg, used)
        if not failure:
            self.credit(leg.sender, -leg.value)
            self.credit(leg.to, leg.value)
        changed = tuple(chain_id for chain_id, state in others.items() if self.call_group[chain_id].state != state)
        return Execution(failure, max(spent, leg.floor_gas), used, changed, tuple(self.logs))

    def run_code(self, leg: Transaction, gas: int) -> tuple[str, int]:
        """Run code that earns no refund with this much gas. Return its failure, if any, and the gas that it spent."""
        raise NotImplementedError("the transaction needs an EVM interpreter")

    def _delegate(self, authorization: Authorization) -> int:
        """Apply an authorization unless it is invalid, and return the gas that it refunds (EIP-7702)."""
        authority = authorization.authority
        if authority is None or authorization.chain_id not in (0, self.chain_id) or not self.can_send(authority):
            return 0
        account = self.get_account(authority)
        if authorization.nonce != account.nonce or account.nonce == U64_MAX:
            return 0
        code = DELEGATION_PREFIX + authorization.address if any(authorization.address) else b""
        if code:
            self.state[f"c/{keccak(code).hex()}/0"] = code
        self.state[f"a/{authority.hex()}"] = Account(account.nonce + 1, account.balance, keccak(code)).to_bytes()
        return 0 if account == Account() else 12_500

    def holds(self, condition: EvmCondition, timestamp: int) -> bool:
        """Evaluate a condition for the block that the rollup would seal at this height (A31)."""
        value, number, account = (
            int.from_bytes(condition.value),
            self.head.number + 1,
            self.get_account(condition.address),
        )
        return {
            1: number >= value,
            2: number <= value,
            3: timestamp >= value,
            4: timestamp <= value,
            5: int.from_bytes(self.read(f"s/{condition.address.hex()}/{condition.slot.hex()}")) == value,
            6: account.balance == value,
            7: account.nonce == value,
            8: account.code_hash == condition.value,
        }[condition.kind]

    def seal(self, timestamp: int) -> SealedBlock | None:
        """Seal a block if there are transactions or deposits, or the previous block is 2 s old (A33)."""
        included, self.included = tuple(self.included), []
        has_deposits, self.has_deposits = self.has_deposits, False
        if not included and not has_deposits and timestamp < self.head.timestamp + 2:
            return None
        receipts, gas_used = [], 0
        for raw, is_success, gas, logs in included:
            gas_used += gas
            prefix = raw[:1] if raw[0] < 0x80 else b""
            receipts.append(prefix + rlp.encode([int(is_success), gas_used, compute_bloom(logs), logs]))
        excess = compute_excess(self.head, gas_used, timestamp, self.parameters)
        header = Header(
            parent_hash=self.head.hash,
            transactions_root=compute_trie_root(each.raw for each in included),
            receipts_root=compute_trie_root(receipts),
            logs_bloom=compute_bloom(log for each in included for log in each.logs),
            number=self.head.number + 1,
            gas_used=gas_used,
            timestamp=timestamp,
            extra_data=excess.to_bytes(32).lstrip(b"\0"),
            prev_randao=keccak(self.head.hash),
            base_fee=self.base_fee,
        )
        self._append(header)
        return SealedBlock(self.head, included)

    def _append(self, header: Header) -> None:
        self.head = header._replace(state_root=compute_state_root(self.state), gas_limit=self.gas_limit)
        self.state["head"] = rlp.encode(self.head)
        self.state[f"h/{self.head.number % 256}"] = self.head.hash


class Origin(Enum):
    """How an item has reached execution."""

    ORDERED = auto()
    DECRYPTED = auto()
    FORCED = auto()


class EvmNetwork:
    """The embedded EVM rollups and the gas budgets. Alone, it has one epoch, and only encrypted bundles pay fees."""

    def __init__(self, genesis: Genesis, rollup_type: type[EvmRollup] = EvmRollup) -> None:
        self.parameters = genesis.parameters
        self.committee, self.accounts = genesis.committee, FeeAccounts(genesis)
        embedded = (each for each in genesis.rollups if each.vm == EVM_VM and not each.executors)
        self.rollups = {each.id: rollup_type(each, genesis) for each in embedded}
        self.rollups_by_chain = {each.chain_id: each for each in self.rollups.values()}
        for one, other in permutations(genesis.rollups, 2):
            if one.call_group == other.call_group != 0:
                self.rollups[one.id].call_group[other.chain_id] = self.rollups[other.id]
        self.budgets = {ENCRYPTED_BUDGET: self.parameters}
        self.budgets |= {
            each.id: get_gas_parameters(each, genesis) for each in genesis.rollups if each.chain_id or each.is_secured
        }
        self.system = {f"gas/{key}/{name}": 0 for key in self.budgets for name in ("debt", "time")}
        self.quotas = Quotas(genesis)

    def admit_encrypted(self, items: Iterable[CheckedItem], height: Height, time_ms: int) -> Decryption:
        """Admit a block's encrypted bundles before any of its items (H6)."""
        decryption, gas = Decryption(items, self.committee), self.get_encrypted_gas(time_ms)
        self.quotas.sizes[SYSTEM] += decryption.admit(self.accounts, height, gas, self.quotas.get_room(SYSTEM))
        return decryption

    def get_encrypted_gas(self, time_ms: int) -> int:
        """Return the gas budget of encrypted bundles (A34)."""
        return self.parameters.evm_gas_burst - self._get_debt(ENCRYPTED_BUDGET, time_ms)

    def has_gas(self, budget: int, time_ms: int) -> bool:
        """Return whether a budget is positive (A34)."""
        return self._get_debt(budget, time_ms) < self.budgets[budget].evm_gas_burst

    def _get_debt(self, budget: int, time_ms: int) -> int:
        """A34."""
        refill = self.budgets[budget].evm_gas_per_second * (time_ms - self.system[f"gas/{budget}/time"]) // 1_000
        return max(0, self.system[f"gas/{budget}/debt"] - refill)

    def spend(self, budget: int, gas: int, time_ms: int) -> None:
        """A34."""
        self.system[f"gas/{budget}/debt"] = self._get_debt(budget, time_ms) + gas
        self.system[f"gas/{budget}/time"] = time_ms

    def deposit(self, listed: ListedEntry) -> tuple[Status, str]:
        """Credit a deposit, which must have a good destination (B5)."""
        message = listed.message
        if listed.entry[0] != DEPOSIT or not message.amount or any(message.to[:12]):
            raise NotImplementedError("execution/interpreter.py specifies the other entries")
        before = dict(self.rollups[message.destination].state)
        self.rollups[message.destination].credit(message.to[12:], message.amount * 10**9)
        self.rollups[message.destination].has_deposits = True
        self.record_growth(message.destination, before)
        return Status.COMMIT, ""

    def execute(self, item: EvmBundle, time_ms: int, origin: Origin) -> tuple[Status, str]:
        """Return the status and reason of an item that has passed the stateless checks."""
        legs = [(self.rollups[rollup], leg) for rollup, leg in zip(item.rollups, item.transactions, strict=True)]
        if refusal := self._check_admission(item, legs, time_ms, origin):
            return Status.INADMISSIBLE, refusal.value
        before = self.copy_states()
        executions: list[Execution] = []
        reason = self._find_false_condition(item, time_ms // 1_000) or self._run(legs, executions)
        is_full = not self.has_room(before) and origin is not Origin.FORCED
        if not reason and is_full:
            reason = Reason.STATE_FULL.value
        spent = [each.gas_spent for each in executions] + [leg.min_gas for _, leg in legs[len(executions) :]]
        paid = [each.gas_used for each in executions]
        keeps_result = item.terms.valid_until == 0 and any(each.failure for each in executions) and not is_full
        if reason and not keeps_result:
            paid = spent
            for key, state in before.items():
                self.rollups[key].state = dict(state)
            for (rollup, leg), gas in zip(legs, spent, strict=True):
                rollup.credit(leg.sender, 0, nonces=1)
                rollup.pay(leg, gas)
        for index, (rollup, leg) in enumerate(legs):
            if reason:
                rollup.included.append(Receipt(leg.raw, False, paid[index]))
            else:
                self.include(rollup, leg, executions[index])
            self.spend(ENCRYPTED_BUDGET if origin is Origin.DECRYPTED else item.rollups[index], spent[index], time_ms)
        for key, state in before.items():
            self.record_growth(key, state)
        return Status.ABORT if reason else Status.COMMIT, reason

    def include(self, rollup: EvmRollup, leg: Transaction, execution: Execution) -> None:
        """Append a committed leg and its system transactions to the open blocks (A33, A46)."""
        rollup.included.append(Receipt(leg.raw, True, execution.gas_used, execution.logs))
        for chain_id in execution.changed_chains:
            raw = encode_system_transaction(chain_id, rollup.chain_id, keccak(leg.raw))
            self.rollups_by_chain[chain_id].included.append(Receipt(raw, True, 0))

    def copy_states(self) -> dict[RollupId, State]:
        return {key: dict(rollup.state) for key, rollup in self.rollups.items()}

    def has_room(self, before: dict[RollupId, State]) -> bool:
        """Return whether every rollup has room for its growth since the states `before` (A28)."""
        return all(self.quotas.has_room(key, old, self._list_writes(key, old)) for key, old in before.items())

    def end_block(self, time_ms: int) -> dict[RollupId, SealedBlock]:
        """Return the blocks that the rollups seal after the items of a height."""
        return {key: block for key, rollup in self.rollups.items() if (block := rollup.seal(time_ms // 1_000))}

    def _list_writes(self, key: RollupId, before: State) -> State:
        """Return the keys of a rollup that differ from the state `before`, with 0 for a deleted one."""
        after = self.rollups[key].state
        return {name: after.get(name, 0) for name in before | after if before.get(name) != after.get(name)}

    def record_growth(self, key: RollupId, before: State) -> None:
        """A28."""
        self.quotas.sizes[key] += measure_change(before, self._list_writes(key, before))

    def _check_admission(
        self, item: EvmBundle, legs: Sequence[tuple[EvmRollup, Transaction]], time_ms: int, origin: Origin
    ) -> Reason | None:
        """A31."""
        is_plain, timestamp = item.terms.valid_until == 0, time_ms // 1_000
        if not is_plain and item.terms.valid_until < timestamp:
            return Reason.EXPIRED
        for index, (rollup, leg) in enumerate(legs):
            if FORCED_ONLY_ADDRESS in dict(leg.access_list) and origin is not Origin.FORCED:
                return Reason.BAD_BINDING
            account = rollup.get_account(leg.sender)
            own = [each for other, each in legs[: index + 1] if other is rollup and each.sender == leg.sender]
            if own[0].nonce != account.nonce:
                return Reason.SEQUENCE_USED if own[0].nonce < account.nonce else Reason.SEQUENCE_GAP
            if not rollup.can_send(leg.sender):
                return Reason.BAD_SIGNATURE
            if account.balance < sum(each.gas * each.max_fee for each in own) + (leg.value if is_plain else 0):
                return Reason.UNFUNDED
        if is_plain and self._find_false_condition(item, timestamp):
            return Reason.CONDITION_FAILED
        if origin is not Origin.FORCED and any(leg.max_fee < rollup.base_fee for rollup, leg in legs):
            return Reason.UNDERPRICED
        has_gas = all(self.has_gas(rollup, time_ms) for rollup in item.rollups)
        return Reason.GAS_FULL if origin is Origin.ORDERED and not has_gas else None

    def _find_false_condition(self, item: EvmBundle, timestamp: int) -> str:
        for index, condition in enumerate(item.terms.conditions):
            rollup = self.rollups_by_chain[condition.chain_id]
            if not rollup.holds(condition, timestamp):
                return f"NO:{rollup.name}:CONDITION@conditions[{index}]"
        return ""

    def _run(self, legs: Sequence[tuple[EvmRollup, Transaction]], executions: list[Execution]) -> str:
        """Run the legs in order, append their results, and return the reason of the first failure if any (A32)."""
        for index, (rollup, leg) in enumerate(legs):
            if rollup.get_account(leg.sender).nonce != leg.nonce:
                return f"NO:{rollup.name}:NONCE@legs[{index}]"
            if rollup.get_account(leg.sender).balance < leg.gas * leg.max_fee + leg.value:
                return f"NO:{rollup.name}:INSUFFICIENT@legs[{index}]"
            executions.append(rollup.run(leg))
            if executions[-1].failure:
                return f"NO:{rollup.name}:{executions[-1].failure}@legs[{index}]"
            if failure := find_live_failure((each.logs for each in executions), index == len(legs) - 1):
                return f"NO:{legs[failure[1]][0].name}:{failure[0]}@legs[{failure[1]}]"
        return ""
