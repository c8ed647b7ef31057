"""Draw Ethereum transactions, bundles and wrappers. They run only the programs of `generators.evm_programs`."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.draws.logs.bundles import declare_access, draw_legs, draw_terms
from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import PAYEES, SENDERS, USERS
from sequencer_spec.draws.logs.programs import GAS_PER_CALL, encode_batch
from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import MIN_BASE_FEE, PAYER_MARKER_ADDRESS, EvmCondition, EvmTerms, Transaction
from sequencer_spec.evm_calls import CALLS_ADDRESS
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Message
from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS
from sequencer_spec.execution.evm.vault import RELEASE_SELECTOR, VAULT_ADDRESS
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT, encode_crossing, encode_send, encode_take
from sequencer_spec.generators.execution.devnet import BATCH
from sequencer_spec.generators.execution.wrappers import add_courier_gas, bind_legs, make_plain_leg
from sequencer_spec.generators.samples import authorize, bind, sign_as_sender
from sequencer_spec.types.bundle import Leg, Operation
from sequencer_spec.types.genesis import Rollup
from sequencer_spec.types.item import EvmBundle
from sequencer_spec.types.primitives import Digest

_MARKER_GAS = 4_300
"""The gas of an access list's entry with one storage key."""


def add_evm_item(log: Log) -> None:
    """Add a plain transaction or a bundle on embedded EVM rollups."""
    if log.state.evms:
        log.add(draw_evm_item(log)[0], "Ethereum transactions")


def draw_evm_item(log: Log, payer_marker: Digest | None = None) -> tuple[bytes, int]:
    """Return an item of kind 7 and the sum of its gas limits. A plaintext needs a `payer_marker` (H5)."""
    rng = log.rng
    rollups = [log.state.amended_genesis.get_rollup(rollup) for rollup in log.state.evms]
    is_plain = rng.chance(0.4)
    if is_plain:
        legs = [_draw_transaction(log, rng.choice(rollups), [], is_plain=True)]
    else:
        legs, _ = _draw_bundled(log, rollups)
    if payer_marker is not None:
        marker = (PAYER_MARKER_ADDRESS, (payer_marker,))
        legs = [replace(leg, type=leg.type or 1, access_list=(marker,), gas=leg.gas + _MARKER_GAS) for leg in legs]
    condition_count = rng.choice((0, 0, 0, 0, 0, 1, 2))
    conditions = tuple(_draw_condition(log, rng.choice(rollups)) for _ in rng.parts(condition_count))
    terms = EvmTerms(0 if is_plain else _draw_expiry(log), conditions)
    signed = [sign_as_sender(legs[0])] if is_plain else bind(terms, *legs, network_id=log.genesis.network_id)
    item = encode((EvmBundle.KIND, terms, [leg.raw for leg in signed]))
    return item, sum(leg.gas for leg in legs)


def add_plain_wrapper(log: Log) -> None:
    """Publish plain transactions on an external Ethereum rollup."""
    rng = log.rng
    rollups = [rollup for rollup in log.state.amended_genesis.rollups if rollup.chain_id and rollup.executors]
    if not rollups:
        return
    rollup = rng.choice(rollups)
    transactions: list[Transaction] = []
    for _ in range(1 if rollup.is_secured else rng.randint(1, 3)):
        transactions.append(_draw_transaction(log, rollup, transactions, is_plain=True))
    payer = rng.choice(USERS)
    leg = replace(make_plain_leg(*transactions, rollup=rollup.id), signer=payer)
    is_spoiled = log.errs() if rollup.is_secured else rng.chance(0.5)
    if is_spoiled:
        leg = _spoil(log, leg, transactions[0])
    log.add_bundle(replace(log.make_bundle(payer, [leg]), no_verdict=not log.errs()))


def _spoil(log: Log, leg: Leg, transaction: Transaction) -> Leg:
    """Insert a damaged transaction or the leg of a bundle, and declare more or less gas than that needs (A36f)."""
    rng = log.rng
    raw = leg.entries[0]
    position = rng.randint(1, len(raw) - 1)
    marked = replace(transaction, type=transaction.type or 1, gas=transaction.gas + _MARKER_GAS)
    (stolen,) = bind(EvmTerms(1), marked, network_id=log.genesis.network_id)
    junk = rng.choice((stolen.raw, raw[:position], raw[:position] + rng.randbytes(1) + raw[position + 1 :]))
    entries = list(leg.entries)
    entries.insert(rng.randint(0, len(entries)), junk)
    gas = leg.gas + rng.choice((0, 20_999, 21_000, stolen.gas))
    return replace(leg, operations=(Operation("transact", (gas,)),), entries=tuple(entries))


def add_wrapper(log: Log) -> None:
    """Add a bundle of transactions on any Ethereum rollups, which may also have legs on built-in VMs."""
    rng = log.rng
    rollups = [rollup for rollup in log.state.amended_genesis.rollups if rollup.chain_id]
    if not rollups:
        return
    bundle = log.make_bundle(rng.choice(USERS))
    transactions, messages = _draw_bundled(log, rollups)
    others = []
    if rng.chance(0.4) or not any(rollup.executors for rollup in rollups):
        others = [declare_access(log, bundle, leg) for leg in draw_legs(log)[:2]]
    position = rng.randint(0, len(others))
    parts: list[Leg | Transaction] = [*others[:position], *transactions, *others[position:]]
    declared = {position + index: sent[1:] if log.errs() else sent for index, sent in messages.items()}
    legs = bind_legs(log.state.amended_genesis, *parts, messages=declared, until=_draw_expiry(log))
    legs = [replace(leg, signer=bundle.payer) if leg.gas else leg for leg in legs]
    add_courier_gas(log.state.amended_genesis, legs, declared)
    log.add_bundle(draw_terms(log, replace(bundle, legs=tuple(legs))))


def _draw_expiry(log: Log) -> int:
    return max(1, log.state.block.time_ms // 1_000 + log.rng.choice((-1, 0, 0, 1, 3, *[1_000] * 8)))


def _draw_bundled(log: Log, rollups: Sequence[Rollup]) -> tuple[list[Transaction], dict[int, list[Message]]]:
    """Return the transactions of a bundle, and the messages that they send by the sender's index."""
    rng = log.rng
    legs = [_draw_transaction(log, rng.choice(rollups), [], is_plain=False)]
    for _ in rng.parts(rng.choice((0, 1, 1, 2, 3, 3))):
        legs.append(_draw_transaction(log, rng.choice(rollups), legs, is_plain=False))
    messages: dict[int, list[Message]] = {}
    calls: dict[int, list[tuple[bytes, bytes]]] = {}
    message_count = rng.choice((0, 0, 0, 1, 2, 4)) if len(legs) > 1 else 0
    for _ in rng.parts(message_count):
        sender, taker = sorted(rng.sample(range(len(legs)), 2), reverse=log.errs())
        source = legs[sender].chain_id or 0
        payload = rng.randbytes(rng.integer(0, 100))
        message = Message(bytes(20), legs[taker].chain_id or 0, bytes(20), rng.randbytes(32), payload)
        messages.setdefault(sender, []).append(message)
        calls.setdefault(sender, []).append((MAILBOX_ADDRESS, encode_send(source, message)))
        if rng.chance(0.85):
            calls.setdefault(taker, []).append((MAILBOX_ADDRESS, encode_take(source, message)))
    for index, listed in calls.items():
        legs[index] = _call_all(legs[index], rng.shuffled(listed) if rng.chance(0.3) else listed)
    return legs, messages


def _call_all(transaction: Transaction, calls: Sequence[tuple[bytes, bytes]]) -> Transaction:
    return replace(transaction, to=BATCH, data=encode_batch(calls), value=0, gas=GAS_PER_CALL * (len(calls) + 1))


def _read_account(log: Log, rollup: Rollup, address: bytes) -> tuple[int, int]:
    """Return an account's nonce and its balance in wei."""
    record = bytes(log.state.get_state(rollup.id, None).get(f"a/{address.hex()}", b""))
    return int.from_bytes(record[:8]), int.from_bytes(record[8:40])


def _draw_transaction(log: Log, rollup: Rollup, earlier: Sequence[Transaction], is_plain: bool) -> Transaction:
    """Return an unsigned transaction that can usually follow the `earlier` ones of its item."""
    rng = log.rng
    sender = max(rng.shuffled(SENDERS), key=lambda address: _read_account(log, rollup, address)[1] > 10**14)
    nonce, wei = _read_account(log, rollup, sender)
    nonce += sum((leg.chain_id, leg.sender) == (rollup.chain_id, sender) for leg in earlier)
    base_fee = log.state.evms[rollup.id].base_fee if rollup.id in log.state.evms else MIN_BASE_FEE
    max_fee = rng.near(base_fee) if rng.chance(0.15) else base_fee + rng.integer(0, 10 * base_fee)
    kind = rng.choice((0, 1, 2, 2) if is_plain else (1, 2, 2))
    transaction = Transaction(
        type=kind,
        chain_id=rollup.chain_id,
        nonce=rng.near(nonce) if log.errs() else nonce,
        priority_fee=rng.integer(0, max_fee) if kind == 2 else max_fee,
        max_fee=max_fee,
        gas=rng.integer(30_000, 8_000_000) if rng.chance(0.25) else rng.randint(90_000, 160_000),
        to=rng.choice((*PAYEES, *SENDERS[:2], rng.randbytes(20))),
        sender=sender,
    )
    if is_plain and rng.chance(0.15):
        transaction = _add_authorization(log, rollup, transaction)
    return _draw_call(log, rollup, transaction, wei)


def _add_authorization(log: Log, rollup: Rollup, transaction: Transaction) -> Transaction:
    """Let Carol set or clear a delegation (EIP-7702). No transaction calls her, so her code never runs."""
    rng = log.rng
    carol = SENDERS[2]
    nonce, _ = _read_account(log, rollup, carol)
    if transaction.sender == carol:
        nonce += 1
    delegate = rng.choice((MARKER_CONTRACT, bytes(20)))
    authorization = authorize("carol", rng.near(nonce), delegate, rng.choice((0, rollup.chain_id, 2**50)))
    return replace(transaction, type=4, authorizations=(authorization,))


def _draw_call(log: Log, rollup: Rollup, transaction: Transaction, wei: int) -> Transaction:
    """Make the transaction call one of the programs, or pay a part of `wei`, which is its sender's balance."""
    rng = log.rng
    if rng.chance(0.1):
        held = _read_account(log, rollup, VAULT_ADDRESS)[1]
        advance = rng.near(held) if rng.chance(0.3) else rng.integer(0, held)
        return replace(transaction, to=VAULT_ADDRESS, data=RELEASE_SELECTOR + advance.to_bytes(32) + bytes(96))
    marker = rng.randbytes(33 if rng.chance(0.15) else 32)  # The contract reverts after a surplus byte.
    others = [evm.chain_id for evm in log.state.evms.values() if evm.chain_id != rollup.chain_id]
    if rng.chance(0.2):
        group = list(log.state.evms[rollup.id].call_group) if rollup.id in log.state.evms else []
        calls = [(MARKER_CONTRACT, rng.randbytes(32)) for _ in range(rng.randint(1, 3))]
        calls += [(CALLS_ADDRESS, encode_crossing(chain_id, rng.randbytes(32))) for chain_id in rng.subset(group, 0.8)]
        return _call_all(transaction, rng.shuffled(calls))
    if rng.chance(0.25):
        return replace(transaction, to=MARKER_CONTRACT, data=marker)
    if others and rollup.id in log.state.evms and rng.chance(0.3):
        data = encode_crossing(rng.choice(others), marker)
        value = 1 if log.errs() else 0
        return replace(transaction, to=CALLS_ADDRESS, data=data, value=value, gas=transaction.gas + 50_000)
    if rollup.is_secured and rng.chance(0.4):
        value = GWEI * rng.near(rng.choice((10**6, 10**7))) + log.draw_off_by_one()
        return replace(transaction, to=WITHDRAWALS_ADDRESS, data=bytes(12) + rng.choice(PAYEES), value=value)
    if rng.chance(0.06):
        value = rng.near(wei - transaction.gas * transaction.max_fee)
    else:
        value = rng.integer(0, wei // 8)
    return replace(transaction, value=value, data=bytes(rng.choices((0, 7), k=rng.integer(0, 200))))


def _draw_condition(log: Log, rollup: Rollup) -> EvmCondition:
    rng = log.rng
    kind = rng.randint(1, 8)
    if kind <= 4:
        value = log.state.evms[rollup.id].head.number + 1 if kind <= 2 else log.state.block.time_ms // 1_000
        return EvmCondition(rollup.chain_id, kind, rng.near(value).to_bytes(32))
    slots = sorted(key for key in log.state.base[rollup.id] if key.startswith(f"s/{MARKER_CONTRACT.hex()}"))
    if slots and rng.chance(0.4):
        slot = bytes.fromhex(rng.choice(slots)[-64:])
        return EvmCondition(rollup.chain_id, kind, rng.near(1).to_bytes(32), MARKER_CONTRACT, slot)
    address = rng.choice(SENDERS)
    value = rng.choice((0, *_read_account(log, rollup, address)))
    return EvmCondition(rollup.chain_id, kind, rng.near(value).to_bytes(32), address)
