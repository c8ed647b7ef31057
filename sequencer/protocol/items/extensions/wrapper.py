"""Bundles that carry Ethereum transactions beside a payer, and their stateless checks (A36).

Validators cannot see the nonces and balances of an external rollup, and an EVM bundle has no room for other legs.
In both cases the transactions travel in a *wrapper*, which is an ordinary `Bundle`. Each of its *Ethereum legs* has
the operation `transact(gas)`, and one transaction followed by the messages that it sends as entries.

A *plain wrapper* instead has one leg with many independent transactions, and commits without a verdict. A *mixed
bundle* is a wrapper with a leg on an embedded EVM rollup.

A wrapper whose Ethereum legs are all on attested rollups is *opaque*: its stateless checks do not decode the entries,
so that other nodes spend almost nothing on them. The entries can therefore be anything, and only `read_wrapper` says
which of them count. Executors skip an invalid entry of a plain wrapper, and give NO on any other invalid wrapper.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from typing import NamedTuple

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.codec import U64_MAX, decode, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.binding import NO_EXTRA, check_markers, check_nonce_order, compute_binding, get_markers
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAX_MESSAGES, Message
from sequencer.protocol.ethereum.transaction import (
    SET_CODE,
    InvalidTransactionError,
    Transaction,
    check_initcode,
    get_address,
    parse_transaction,
    recover_authorities,
    recover_sender,
)
from sequencer.protocol.items.bundle import TRANSACT, Bundle, Leg, Operation, TimeWindow, compute_entry_gas
from sequencer.protocol.items.extensions.encrypted_bundle import compute_payer_marker
from sequencer.protocol.items.extensions.evm_bundle import get_payer_markers
from sequencer.protocol.items.extensions.inbox import FORCED_ONLY_ADDRESS
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Address, Digest, RollupId

MAX_WRAPPER_GAS = 8_000_000
"""Limit on the gas that one wrapper declares. It fits in every block of geth, and is below the cap of EIP-7825."""
INVALID_WRAPPER = "INVALID_WRAPPER"
"""The code of the NO that executors give on a wrapper with a `Defect`."""
MAX_VALID_UNTIL = U64_MAX // 1_000 - 1
COURIER_KEY = keccak(b"sequencer courier")
"""A private key that is public, so that all executors sign identical deliveries to an execution client (A38f)."""
COURIER = get_address(COURIER_KEY)
PERMIT_GAS = 50_000
"""The gas limit of the courier's transaction that lets a leg on an execution client send its messages (A38f)."""
_KEPT_WRAPPER = "kept_wrapper"
"""The name under which a bundle keeps its decoded wrapper, beside its cached properties."""


class EthereumLeg(NamedTuple):
    """One transaction of a wrapper."""

    position: int
    """The index of its leg in the bundle."""
    rollup: RollupId
    transaction: Transaction
    messages: tuple[Message, ...] = ()
    """What it must send, in order."""

    def list_keyed_messages(self) -> list[tuple[bytes, Message]]:
        """Return each message with its key, which names this leg's chain whatever the payer claims."""
        return [(message.compute_key(self.transaction.chain_id or 0), message) for message in self.messages]


class Defect(NamedTuple):
    """The reason that every executor gives NO on an opaque wrapper without running it."""

    position: int
    """The index of the first Ethereum leg, which the verdict names whichever entry is invalid."""
    rejection: Rejection


class Wrapper(NamedTuple):
    """The Ethereum transactions of a bundle."""

    legs: tuple[EthereumLeg, ...]
    valid_until: int
    """The last timestamp, in seconds, at which the legs may run. It is 0 for a plain wrapper."""
    defect: Defect | None = None
    """None unless the wrapper is invalid, in which case it has no `legs`."""

    @property
    def is_plain(self) -> bool:
        return not self.valid_until

    @property
    def decoded_bytes(self) -> int:
        """An upper estimate of the memory that the wrapper occupies."""
        size = 512 if self.defect is None else 1_024 + len(self.defect.rejection.detail)
        for leg in self.legs:
            size += 2 * len(leg.transaction.raw) + leg.transaction.overhead_bytes
            size += sum(512 + len(message.payload) for message in leg.messages)
        return size


def compute_delivery_gas(message: Message) -> int:
    """Return the gas limit of the transaction that delivers a message to an execution client, which stores it."""
    return 70_000 + 25_000 * -(-len(message.payload) // 32)


def compute_extra(parts: Sequence[Leg | Transaction]) -> bytes:
    """Return the hash of a bundle's legs that are not Ethereum transactions, so that the binding can cover them."""
    others = [(index, part.digest) for index, part in enumerate(parts) if isinstance(part, Leg)]
    if others:
        return hash_tagged(Tag.OTHER_LEGS, encode(others))
    return NO_EXTRA


def make_plain_leg(rollup: RollupId, transactions: Sequence[Transaction], payer: Address) -> Leg:
    """Return the only leg of a plain wrapper. Its bundle must set `no_verdict`."""
    operation = Operation(TRANSACT, (sum(transaction.gas for transaction in transactions),))
    return Leg(rollup, payer, (), (operation,), None, tuple(transaction.raw for transaction in transactions))


def make_legs(
    parts: Sequence[Leg | Transaction],
    messages: Mapping[int, Sequence[Message]],
    payer: Address,
    valid_until: int,
    rules: ItemRules,
) -> tuple[Leg, ...]:
    """Return the legs of a wrapper that needs verdicts.

    Args:
        parts: The bound and signed transactions for known chains, and any other legs, in order.
        messages: What each transaction sends, by its index in `parts`.
        payer: The account that pays for the wrapper.
        valid_until: That of the binding, from 1 to `MAX_VALID_UNTIL`.
        rules: The rollups of the network.
    """
    rollups = {chain_id: rollup for rollup, chain_id in rules.chain_ids.items()}
    legs = []
    delivery_gas = dict[int, int]()
    for index, part in enumerate(parts):
        if isinstance(part, Leg):
            legs.append(part)
            continue
        chain_id = part.chain_id or 0
        sent = messages.get(index, ())
        permit_gas = PERMIT_GAS if sent and rules.kinds_by_chain_id[chain_id].is_geth else 0
        operation = Operation(TRANSACT, (part.gas + permit_gas + delivery_gas.pop(chain_id, 0),))
        for message in sent:
            if message.chain_id in rules.kinds_by_chain_id and rules.kinds_by_chain_id[message.chain_id].is_geth:
                delivery_gas[message.chain_id] = delivery_gas.get(message.chain_id, 0) + compute_delivery_gas(message)
        access = () if chain_id in rules.embedded_evm_by_chain_id else None
        window = TimeWindow(0, 1_000 * valid_until + 999)
        legs.append(Leg(rollups[chain_id], payer, (window,), (operation,), access, (part.raw, *map(encode, sent))))
    return tuple(legs)


def get_valid_until(bundle: Bundle) -> int:
    """Return the last timestamp, in seconds, at which a wrapper's legs may run, or 0 if it is plain."""
    ethereum_legs = [leg for leg in bundle.legs if leg.gas]
    ends_ms = [condition.high_ms for condition in ethereum_legs[0].conditions if isinstance(condition, TimeWindow)]
    return max(ends_ms, default=0) // 1_000


def is_opaque(bundle: Bundle, rules: ItemRules) -> bool:
    """Return whether all Ethereum legs of a wrapper are on attested rollups."""
    return all(rollup in rules.executor_sets and rollup not in rules.secured_kinds for rollup in bundle.ethereum_gas)


def read_wrapper(bundle: Bundle, rules: ItemRules, rollups: Container[RollupId] = ()) -> Wrapper:
    """Return the transactions of a wrapper that has passed its checks, without the entries that executors skip.

    At least the transactions on `rollups` get their signers. An opaque wrapper that needs verdicts can turn out to
    have a `defect`. If `find_defect` has left the result with the bundle, the caller takes it over.
    """
    if not is_opaque(bundle, rules):
        return read_transparent_wrapper(bundle, rollups)
    if valid_until := get_valid_until(bundle):
        checked = vars(bundle).pop(_KEPT_WRAPPER, None) or _check_entries(bundle, rules)
        if isinstance(checked, Wrapper):
            return checked
        position = next(index for index, leg in enumerate(bundle.legs) if leg.gas)
        return Wrapper((), valid_until, Defect(position, checked))
    rollup = bundle.legs[0].rollup
    transactions = _select_transactions(bundle, rules)
    if rollup in rollups:
        transactions = map(recover_authorities, transactions)
    return Wrapper(tuple(EthereumLeg(0, rollup, transaction) for transaction in transactions), valid_until=0)


def _select_transactions(bundle: Bundle, rules: ItemRules) -> Iterator[Transaction]:
    """Yield the entries of an opaque wrapper that pass the stateless checks and fit into its declared gas."""
    (leg,) = bundle.legs
    marker = compute_payer_marker(bundle)
    spare_gas = leg.gas - leg.entry_gas
    for entry in leg.entries:
        try:
            transaction = decode_entry(entry, leg.rollup, rules)
        except InvalidTransactionError:
            continue
        # Nothing else keeps the leg of a bundle from running alone.
        if check_transaction_rules(transaction, leg.rollup, is_plain=True, rules=rules, marker=marker):
            continue
        extra_gas = transaction.gas - compute_entry_gas(entry)
        if extra_gas > spare_gas:
            continue
        spare_gas -= extra_gas
        yield transaction


def decode_entry(entry: bytes, rollup: RollupId, rules: ItemRules) -> Transaction:
    """Decode an untrusted transaction for a rollup and recover its sender, or raise `InvalidTransactionError`."""
    transaction = recover_sender(parse_transaction(entry))
    if transaction.type == SET_CODE and rules.kinds[rollup].is_geth:
        # A delegation would let others change a sender's nonce and balance, on which admission relies (A38e).
        raise InvalidTransactionError("transaction type not supported: type 4 on a geth rollup; use type 0, 1 or 2")
    check_initcode(transaction)
    return transaction


def read_transparent_wrapper(bundle: Bundle, rollups: Container[RollupId]) -> Wrapper:
    """Return the transactions of a checked wrapper with an Ethereum leg on an embedded or a secured rollup.

    Such a wrapper is never opaque, so all its entries are valid.
    """
    wrapper = _decode(bundle, None)
    legs = (
        leg._replace(transaction=recover_authorities(recover_sender(leg.transaction))) if leg.rollup in rollups else leg
        for leg in wrapper.legs
    )
    return wrapper._replace(legs=tuple(legs))


def check_wrapper(bundle: Bundle, rules: ItemRules, *, decodes_opaque: bool = False) -> Wrapper | Rejection:
    """Run the stateless checks of a wrapper, and return its transactions or a rejection.

    The bundle must have a leg on an Ethereum rollup, and exactly such legs must declare gas.

    The result for an opaque wrapper lists no transactions, unless `decodes_opaque` asks to check it like any other.
    """
    if all(rules.chain_ids.get(leg.rollup) in rules.embedded_evm_by_chain_id for leg in bundle.legs):
        detail = "are all on embedded EVM rollups; send their transactions with seq_sendRawBundle"
        return Rejection(Reason.UNKNOWN_ROLLUP, "item.body.legs", detail)
    if problem := admission.check_gas_cap(sum(bundle.ethereum_gas.values()), MAX_WRAPPER_GAS, "wrapper"):
        return Rejection(Reason.OVERSIZE, "item.body.legs", problem[1])
    if decodes_opaque or not is_opaque(bundle, rules):
        return _check_entries(bundle, rules)
    if valid_until := get_valid_until(bundle):
        return _check_opaque_legs(bundle, valid_until) or Wrapper((), valid_until)
    return _check_entry_gas(bundle.legs[0]) or _check_plain(bundle, bundle.legs[0].gas) or Wrapper((), 0)


def find_defect(bundle: Bundle, rules: ItemRules, executed_rollups: Container[RollupId] = ()) -> Rejection | None:
    """Return why executors would refuse a checked bundle as an invalid wrapper, or None if they would not.

    A node tells this to its own clients, who would otherwise pay for the abort. It must not judge a peer's item by it.

    A valid wrapper with an Ethereum leg on one of the `executed_rollups` keeps its decoded transactions until
    `read_wrapper` needs them. `count_kept_bytes` gives their size.
    """
    if not (bundle.ethereum_gas and is_opaque(bundle, rules) and get_valid_until(bundle)):
        return None
    checked = _check_entries(bundle, rules)
    if isinstance(checked, Rejection):
        return checked
    if any(rollup in executed_rollups for rollup in bundle.ethereum_gas):
        vars(bundle)[_KEPT_WRAPPER] = checked
    return None


def count_kept_bytes(bundle: Bundle) -> int:
    """Return the memory of the decoded transactions that `find_defect` has left with a bundle, if any."""
    wrapper: Wrapper | None = vars(bundle).get(_KEPT_WRAPPER)
    return 0 if wrapper is None else wrapper.decoded_bytes


def _check_entries(bundle: Bundle, rules: ItemRules) -> Wrapper | Rejection:
    """Decode all entries of a wrapper, recover their senders, and check them against each other and their legs."""
    try:
        wrapper = _decode(bundle, rules)
    except DecodeError as error:
        return Rejection(Reason.MALFORMED, error.path, error.reason)
    marker = compute_payer_marker(bundle)
    for leg in wrapper.legs:
        if rejection := check_transaction_rules(leg.transaction, leg.rollup, wrapper.is_plain, rules, marker):
            return Rejection(rejection.reason, f"item.body.legs[{leg.position}].entries", rejection.detail)
    if wrapper.is_plain:
        return _check_plain(bundle, sum(leg.transaction.gas for leg in wrapper.legs)) or wrapper
    return _check_messages(wrapper) or _check_bound(bundle, wrapper, rules) or wrapper


def check_transaction_rules(
    transaction: Transaction, rollup: RollupId, is_plain: bool, rules: ItemRules, marker: Digest | None = None
) -> Rejection | None:
    """Return a rejection if a wrapper's transaction breaks a rule, such as on its chain id, sender, fee or binding.

    The transaction may have the wrapper's payer `marker`, which makes it invalid in any other wrapper.
    """
    path = "transaction"
    chain_id = rules.chain_ids[rollup]
    if transaction.chain_id is None:
        return Rejection(Reason.WRONG_CHAIN, path, "only replay-protected (EIP-155) transactions allowed over RPC")
    if transaction.chain_id != chain_id:
        detail = f"invalid chain id for signer: have {transaction.chain_id} want {chain_id}"
        return Rejection(Reason.WRONG_CHAIN, path, detail)
    if transaction.sender == COURIER:
        return Rejection(Reason.BAD_SIGNATURE, path, "invalid sender: only executors send from the courier's account")
    has_own_fees = rules.kinds_by_chain_id[chain_id].is_geth or (
        rules.is_development and rules.kinds_by_chain_id[chain_id].controls
    )
    if not has_own_fees and (problem := admission.check_fee(transaction.max_fee_per_gas, MIN_BASE_FEE)):
        return Rejection(Reason.UNDERPRICED, path, problem[1])
    if any(address == FORCED_ONLY_ADDRESS for address, _ in transaction.access_list):
        return Rejection(Reason.BAD_BINDING, path, "transaction is marked as forced; remove the marker")
    if get_payer_markers(transaction) not in ([], [(marker,)]):
        return Rejection(
            Reason.BAD_BINDING, path, "transaction is bound to another payer or sequence number; sign again"
        )
    if is_plain and get_markers(transaction):
        detail = "transaction is a leg of a bundle; send the whole bundle with seq_sendRawBundle"
        return Rejection(Reason.BAD_BINDING, path, detail)
    if transaction.authorizations and not is_plain:
        detail = "transaction type not supported in a bundle; send the EIP-7702 transaction alone first"
        return Rejection(Reason.BAD_BINDING, path, detail)
    return None


def _decode(bundle: Bundle, rules: ItemRules | None) -> Wrapper:
    """Decode a wrapper's transactions and messages, or raise `DecodeError`.

    Without `rules`, the bundle is trusted and no sender is recovered.
    """
    valid_until = get_valid_until(bundle)
    legs = []
    for position, leg in enumerate(bundle.legs):
        if not leg.gas:
            continue
        path = f"item.body.legs[{position}].entries"
        count = 1 if valid_until else len(leg.entries)
        messages = tuple(decode(entry, Message, path) for entry in leg.entries[count:])
        for raw in leg.entries[:count]:
            try:
                transaction = parse_transaction(raw) if rules is None else decode_entry(raw, leg.rollup, rules)
            except InvalidTransactionError as error:
                raise DecodeError(path, str(error)) from None
            legs.append(EthereumLeg(position, leg.rollup, transaction, messages))
    return Wrapper(tuple(legs), valid_until)


def _check_opaque_legs(bundle: Bundle, valid_until: int) -> Rejection | None:
    """Check that each Ethereum leg claims its whole rollup and pays for the executors' checks, without decoding it."""
    window = TimeWindow(0, 1_000 * min(valid_until, MAX_VALID_UNTIL) + 999)
    message_count = 0
    for position, leg in enumerate(bundle.legs):
        if not leg.gas:
            continue
        path = f"item.body.legs[{position}]"
        if (leg.signer, leg.conditions, leg.access) != (bundle.payer, (window,), None):
            detail = "must have the payer as its signer, the time window of validUntil, and no access set"
            return Rejection(Reason.MALFORMED, path, detail)
        if leg.gas < compute_entry_gas(leg.entries[0]):
            return Rejection(Reason.MALFORMED, path, "must declare the gas limit of its transaction")
        message_count += len(leg.entries) - 1
        if message_count > MAX_MESSAGES:
            return Rejection(Reason.MALFORMED, f"{path}.entries", f"must declare at most {MAX_MESSAGES} messages")
    return None


def _check_entry_gas(leg: Leg) -> Rejection | None:
    needed = leg.entry_gas
    if leg.gas >= needed:
        return None
    detail = f"declares {leg.gas} gas, but its entries need at least {needed}; declare the sum of their gas limits"
    return Rejection(Reason.MALFORMED, "item.body.legs[0]", detail)


def _check_plain(bundle: Bundle, gas: int) -> Rejection | None:
    first = bundle.legs[0]
    expected = Leg(first.rollup, bundle.payer, (), (Operation(TRANSACT, (gas,)),), None, first.entries)
    if bundle.legs != (expected,) or bundle.deps:
        detail = "must be one leg of the payer that declares the gas of its transactions, without deps"
        return Rejection(Reason.MALFORMED, "item.body.legs", detail)
    if not bundle.no_verdict:
        return Rejection(Reason.MALFORMED, "item.body.no_verdict", "must be true in a plain wrapper")
    return None


def _check_messages(wrapper: Wrapper) -> Rejection | None:
    keys: set[bytes] = set()
    for index, leg in enumerate(wrapper.legs):
        path = f"item.body.legs[{leg.position}].entries"
        for key, message in leg.list_keyed_messages():
            if key in keys or len(keys) == MAX_MESSAGES:
                detail = f"must declare at most {MAX_MESSAGES} messages, which differ in sender, receiver or topic"
                return Rejection(Reason.MALFORMED, path, detail)
            if all(later.transaction.chain_id != message.chain_id for later in wrapper.legs[index + 1 :]):
                detail = f"has a message that nobody can take; add a later leg on chain {message.chain_id}"
                return Rejection(Reason.MALFORMED, path, detail)
            keys.add(key)
    return None


def _check_bound(bundle: Bundle, wrapper: Wrapper, rules: ItemRules) -> Rejection | None:
    parts: list[Leg | Transaction] = list(bundle.legs)
    for leg in wrapper.legs:
        parts[leg.position] = leg.transaction
    messages = {leg.position: leg.messages for leg in wrapper.legs}
    valid_until = min(wrapper.valid_until, MAX_VALID_UNTIL)
    if make_legs(parts, messages, bundle.payer, valid_until, rules) != bundle.legs:
        detail = "must have the payer as their signer, the time window of validUntil, and the gas that they need"
        return Rejection(Reason.MALFORMED, "item.body.legs", detail)
    transactions = [leg.transaction for leg in wrapper.legs]
    binding = compute_binding(rules.network_id, valid_until, compute_extra(parts), transactions)
    if found := check_nonce_order(transactions) or check_markers(transactions, binding):
        return Rejection(Reason.BAD_BINDING, f"item.body.legs[{wrapper.legs[found[0]].position}].entries", found[1])
    return None
