"""Cases for encrypted bundles whose plaintexts run on the built-in VMs (H4-H9).

These cases state whole blocks, because an encrypted bundle affects the items before it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, TypeAlias

from sequencer_spec import pvss
from sequencer_spec.encoding import InvalidError, encode
from sequencer_spec.ethereum import PAYER_MARKER_ADDRESS, EvmTerms
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Json, to_hex
from sequencer_spec.generators.encrypted_bundles import (
    ShareSource,
    add_encryption_keys,
    check_outcomes,
    encrypt_message,
    get_recipients,
    make_outer,
    record_shares,
    release_shares,
    set_entries,
)
from sequencer_spec.generators.execution.client_legs import LEDGER, execute, make_client_rollup
from sequencer_spec.generators.execution.devnet import make_devnet_genesis
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, CAROL, DELTA, FLAT_FEES, make_genesis
from sequencer_spec.generators.execution.run import Chain
from sequencer_spec.generators.execution.scenario import fail, leg, op, put
from sequencer_spec.generators.execution.staking import UNIT, make_staking_genesis
from sequencer_spec.generators.execution.validity import make_validity_genesis
from sequencer_spec.generators.execution.wrappers import ONE
from sequencer_spec.generators.inbox import certify, deposit, force
from sequencer_spec.generators.samples import list_validators, sign_bundle
from sequencer_spec.types.bundle import Bundle, Equals, Leg
from sequencer_spec.types.control import Mine
from sequencer_spec.types.encryption import ValidatorShares, compute_label, compute_payer_marker, pad
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import InboxBody

Item: TypeAlias = tuple[str, Bundle | bytes]
"""A comment, and an item or a bundle that its signers sign."""
WAITING = "WAITING"


def _to_bytes(item: Bundle | bytes) -> bytes:
    return item if isinstance(item, bytes) else sign_bundle(item).item_bytes


class Blocks:
    """A chain under construction."""

    def __init__(self, genesis: Genesis) -> None:
        self.genesis = genesis
        self.chain = Chain(genesis)
        self.blocks: list[Json] = []
        self.is_negative = False

    def add(self, *items: Item, expect: str, shares: ShareSource = release_shares, restart: bool = False) -> None:
        """Add a block. `expect` has a glob pattern for the reason, or else the status, of each result."""
        block: Json = {"height": len(self.blocks) + 1, **({"restart": True} if restart else {})}
        block["items"] = [{"text": text, "bytes": to_hex(_to_bytes(item))} for text, item in items]
        self.blocks.append(block)
        try:
            results = self.chain.execute([_to_bytes(item) for _, item in items], record_shares(block, shares))
            outcomes = [result.reason or result.status.name for result in results]
        except InvalidError:
            outcomes = [WAITING]
        check_outcomes(outcomes, expect)
        self.is_negative |= any(outcome not in ("COMMIT", "PENDING") for outcome in outcomes)

    def bundle(self, *legs: Leg, **changes: Any) -> Bundle:
        """Return an ordinary bundle of Alice."""
        return replace(
            Bundle(self.genesis.network_id, ALICE, 0, 0, 1, 2**32 - 1, 0, (), legs or (put(ALPHA),)), **changes
        )

    def outer(self, **changes: Any) -> Bundle:
        return make_outer(self.genesis, **changes)

    def get_recipients(self, epoch: int = 0) -> pvss.Recipients:
        return get_recipients(self.chain.state.epochs.committees[epoch])

    def encrypt(self, inner: Bundle | bytes, epochs: Sequence[int] = (0,), **changes: Any) -> Bundle:
        """Return the encrypted bundle of an item with the shortest padding. It takes a bundle's sequence number."""
        if isinstance(inner, Bundle):
            changes = {"payer": inner.payer, "nonce_key": inner.nonce_key, "sequence": inner.sequence} | changes
        return encrypt_message(_to_bytes(inner) + b"\x80", self.outer(**changes), *map(self.get_recipients, epochs))


def _make_genesis(validators: int = 4, rollups: Sequence[int] = (ALPHA,), **options: Any) -> Genesis:
    genesis = make_genesis(has_executors=True, **options)
    if genesis.l1 is None:
        genesis = replace(genesis, validators=list_validators(*[1] * validators))
    return add_encryption_keys(replace(genesis, rollups=tuple(map(genesis.get_rollup, rollups))))


_CASES: list[tuple[str, str, Callable[[], Genesis], Callable[[Blocks], None]]] = []


def _case(
    name: str, rules: str, make: Callable[..., Genesis] = _make_genesis, **options: Any
) -> Callable[[Callable[[Blocks], None]], None]:
    return lambda build: _CASES.append((name, rules, partial(make, **options), build))


def list_cases() -> Iterator[Case]:
    """Build the cases."""
    for name, rules, make, build in _CASES:
        build(blocks := Blocks(make()))
        yield Case(
            name, rules, {"genesis": to_hex(encode(blocks.genesis)), "blocks": blocks.blocks}, blocks.is_negative
        )


@_case("plaintexts run first and in order, and both bundles pay", "H4.2 H4.3 H5.1 H6.3 H8.1 H8.2 H9.2 H9.3")
def _(b: Blocks) -> None:
    first = b.bundle(leg(ALPHA, Equals("kv/a", None), op("set", "kv/a", 1)))
    second = b.bundle(leg(ALPHA, Equals("kv/a", 1), op("set", "kv/a", 2)), sequence=1)
    padded = encrypt_message(pad(_to_bytes(first)), b.outer(), b.get_recipients())
    b.add(
        ("bob requires that kv/a is absent", b.bundle(leg(ALPHA, Equals("kv/a", None), signer=BOB), payer=BOB)),
        ("encrypted: set kv/a to 1, padded to 512 bytes", padded),
        ("encrypted: change kv/a from 1 to 2", b.encrypt(second)),
        expect="COMMIT COMMIT NO:alpha:NOT_EQUAL* COMMIT COMMIT",
    )
    b.add(("depends on both", b.bundle(sequence=2, deps=(first.id, padded.id))), expect="COMMIT", restart=True)


@_case("an encrypted bundle commits if its plaintext aborts or waits", "H8.2 H9.2", rollups=(ALPHA, DELTA))
def _(b: Blocks) -> None:
    b.add(
        ("encrypted: reverts", b.encrypt(b.bundle(fail(ALPHA)))),
        ("encrypted: waits for delta", b.encrypt(b.bundle(put(DELTA), sequence=1, decide_within=20))),
        ("encrypted: no_wait", b.encrypt(b.bundle(put(DELTA), sequence=2, decide_within=20, no_wait=True))),
        expect="NO:alpha:* PENDING CONTENDED COMMIT COMMIT COMMIT",
    )
    b.add(("the next sequence number", b.bundle(sequence=3)), expect="COMMIT", restart=True)


@_case("a revealed plaintext cannot be replayed, even if it was inadmissible", "H6.3 H8.2 H9.1 H9.2")
def _(b: Blocks) -> None:
    early = b.bundle(valid_from=2)
    b.add(
        ("another bundle with the sequence number", b.bundle()),
        ("encrypted: valid from height 2", encrypted := b.encrypt(early)),
        ("a copy of it", encrypted),
        expect="NOT_YET_VALID SEQUENCE_USED BAD_PLAINTEXT:NOT_YET_VALID SEQUENCE_USED",
    )
    b.add(("the plaintext", early), ("the encrypted bundle", encrypted), expect="SEQUENCE_USED SEQUENCE_USED")


@_case("a rejected bundle needs no shares and can be ordered again", "H6.1 H7.4 H9.1")
def _(b: Blocks) -> None:
    late = b.encrypt(b.bundle(sequence=1))
    b.add(
        ("sequence 0 in the clear", b.bundle()),
        ("encrypted, sequence 1", late),
        ("encrypted, valid from height 2", b.encrypt(b"", nonce_key=1, valid_from=2)),
        ("expired", b.outer(nonce_key=1, valid_from=0, valid_until=0)),
        ("carol has no fee balance", b.outer(payer=CAROL)),
        expect="COMMIT SEQUENCE_GAP NOT_YET_VALID EXPIRED UNFUNDED",
    )
    b.add(("carol again", b.encrypt(b"", payer=CAROL)), ("sequence 1 again", late), expect="COMMIT UNFUNDED COMMIT")


@_case(
    "a fee balance that covers only the encrypted bundle is spent",
    "H6.3 H9.2",
    fee_balances={ALICE: 1_999},
    **FLAT_FEES,
)
def _(b: Blocks) -> None:
    b.add(("encrypted", b.encrypt(b.bundle())), expect="UNFUNDED BAD_PLAINTEXT:UNFUNDED")


@_case("invalid ciphertexts abort with a fee and need no shares", "H4.2 H6.4 H7.4 H9.2")
def _(b: Blocks) -> None:
    (entry,) = b.encrypt(b"", sequence=1).legs[0].entries
    b.add(
        ("for other recipients", encrypt_message(b"", b.outer(), replace(b.get_recipients(), threshold=2))),
        ("a damaged entry before a valid one", set_entries(b.outer(sequence=1), entry[:32], entry)),
        ("copied by bob", set_entries(b.outer(payer=BOB), *b.encrypt(b"").legs[0].entries)),
        ("copied to another window", replace(b.encrypt(b"", sequence=2), valid_until=9)),
        (
            "copied to another declared gas",
            set_entries(b.outer(sequence=3, gas=1), *b.encrypt(b"", sequence=3).legs[0].entries),
        ),
        expect="WRONG_RECIPIENTS" + " BAD_CIPHERTEXT" * 4,
    )


@_case("a ciphertext without a padded message aborts with a fee", "H5.1 H9.2", validators=1)
def _(b: Blocks) -> None:
    outer = b.outer()
    recipients = b.get_recipients()
    b.add(
        (
            "a body under another key",
            set_entries(outer, pvss.deal([1], [2], bytes(20), compute_label(outer), recipients)),
        ),
        ("no padding", encrypt_message(b"\x93\x01\0", b.outer(sequence=1), recipients)),
        ("a byte after the padding", encrypt_message(b"\x93\x01\x80\0\1", b.outer(sequence=2), recipients)),
        ("an empty message", encrypt_message(b"", b.outer(sequence=3), recipients)),
        ("an empty item", encrypt_message(b"\x80\0", b.outer(sequence=4), recipients)),
        expect="BAD_CIPHERTEXT " * 4 + "BAD_PLAINTEXT:UNKNOWN_KIND",
        shares=partial(release_shares, validators=[0]),
    )


@_case("a plaintext that fails its stateless checks is not an item", "H5.2 H8.1 H9.2", validators=1)
def _(b: Blocks) -> None:
    signed = _to_bytes(b.bundle(nonce_key=2))
    b.add(
        ("encrypted: a delivery", b.encrypt(b"\x93\x05")),
        ("encrypted: a truncated bundle", b.encrypt(b"\x93\x01", nonce_key=1)),
        ("encrypted: a bad signature", b.encrypt(signed[:-64] + bytes(64), nonce_key=2)),
        ("encrypted: a system item of another nonce key", b.encrypt(b.bundle(leg(0, op("pay", BOB, 1))), nonce_key=3)),
        ("encrypted twice", b.encrypt(b.outer(nonce_key=4))),
        ("encrypted: another nonce key", b.encrypt(b.bundle(), nonce_key=5)),
        ("encrypted: another sequence number", b.encrypt(b.bundle(nonce_key=6, sequence=1), sequence=0)),
        ("encrypted: another payer", b.encrypt(b.bundle(), payer=BOB)),
        ("encrypted: a valid bundle", b.encrypt(b.bundle(nonce_key=7))),
        expect="COMMIT *:UNKNOWN_KIND *:MALFORMED *:BAD_SIGNATURE"
        + " *:UNKNOWN_ROLLUP" * 2
        + " *:BAD_BINDING" * 3
        + " COMMIT",
        shares=partial(release_shares, validators=[0]),
    )


def _make_geth_genesis() -> Genesis:
    return replace(
        _make_genesis(), rollups=(replace(samples.GENESIS.get_rollup(samples.GETH), gas_per_second=4_000_000),)
    )


@_case("an encrypted wrapper needs declared gas and the payer marker", "H5.2 H8.2 A36.2", _make_geth_genesis)
def _(b: Blocks) -> None:
    def wrap(sequence: int, marked: int | None, gas: int = 50_000) -> Bundle:
        marker = compute_payer_marker(b.outer(sequence=marked or 0))
        access_list = () if marked is None else ((PAYER_MARKER_ADDRESS, (marker,)),)
        signed = samples.sign_as_sender(samples.make_transaction(chain_id=903, access_list=access_list, gas=gas))
        return b.bundle(leg(samples.GETH, op("transact", gas), entries=[signed.raw]), sequence=sequence)

    b.add(
        ("without the marker", b.encrypt(wrap(0, None), gas=50_000)),
        ("with too little gas", b.encrypt(wrap(1, 1), gas=49_999)),
        expect="BAD_PLAINTEXT:BAD_BINDING BAD_PLAINTEXT:OVERSIZE",
    )
    b.add(
        *(("with more gas than the rollup has", b.encrypt(wrap(n, n, 7_000_000), gas=7_000_000)) for n in (2, 3)),
        expect="COMMIT COMMIT COMMIT COMMIT",
    )


def _make_client_genesis() -> Genesis:
    return replace(_make_genesis(), rollups=(make_client_rollup(LEDGER, "ledger"),))


@_case("an encrypted client leg needs declared gas, and then ignores the budget", "H5 H8.2 A58.3", _make_client_genesis)
def _(b: Blocks) -> None:
    b.add(
        ("with too little gas", b.encrypt(b.bundle(execute(50_000), sequence=0), gas=49_999)),
        expect="BAD_PLAINTEXT:OVERSIZE",
    )
    large = [b.bundle(execute(7_000_000), sequence=sequence) for sequence in (1, 2)]
    b.add(
        *(("with more gas than the rollup has", b.encrypt(bundle, gas=7_000_000)) for bundle in large),
        expect="COMMIT COMMIT COMMIT COMMIT",
    )


def _spoil(change: Callable[[bytes], bytes], validators: Sequence[int] = (0, 1, 2)) -> ShareSource:
    """Return a source that changes the shares of the first validator."""

    def release(decryption: Decryption) -> list[ValidatorShares]:
        first, *others = release_shares(decryption, validators)
        return [replace(first, shares=change(first.shares)), *others]

    return release


def _add_share_case(name: str, shares: ShareSource, expect: str = WAITING) -> None:
    @_case(name, "H7.2 H7.3")
    def _(b: Blocks) -> None:
        items = [("encrypted: an empty item", b.encrypt(b"", sequence=sequence)) for sequence in (0, 1)]
        b.add(*items, expect=expect, shares=shares)


_add_share_case("a block waits for a third validator", partial(release_shares, validators=(0, 1, 1)))
_add_share_case("shares in the wrong order do not count", _spoil(lambda data: data[97:] + data[:97]))
_add_share_case("shares with a surplus byte do not count", _spoil(lambda data: data + b"\0"))
_add_share_case("shares do not count if the last is invalid", _spoil(lambda data: data[:97] * 2))
_add_share_case(
    "invalid shares do not keep others from counting", _spoil(lambda data: data[:97], range(5)), "BAD_P* BAD_P*"
)


@_case("a block admits 64 encrypted bundles, even without recipients", "H3.1 H6.1 H6.2 H9.2", make_genesis)
def _(b: Blocks) -> None:
    items = [("", b.outer(sequence=sequence)) for sequence in range(65)]
    b.add(*items, expect="WRONG_RECIPIENTS " * 64 + "DECRYPTION_FULL")


@_case("86 shares leave a capacity of two, and rejected bundles use none", "H6.1 H6.2", validators=86, evm_gas_burst=1)
def _(b: Blocks) -> None:
    third = ("a third, which also lacks gas", b.outer(sequence=2, gas=1))
    unfunded = ("carol has no fee balance", b.outer(payer=CAROL))
    items = (unfunded, ("", b.outer()), ("", b.outer(sequence=1, gas=1)), third, unfunded)
    b.add(*items, expect="UNFUNDED WRONG_RECIPIENTS WRONG_RECIPIENTS DECRYPTION_FULL UNFUNDED")
    b.add(third, expect="WRONG_RECIPIENTS")


def _make_genesis_with_room(room: int) -> Genesis:
    limit = Chain(_make_genesis()).state.quotas.sizes[0] + room
    return _make_genesis(system_state_quota=limit, evm_gas_burst=1)


@_case("a new nonce key needs room in the state, before gas", "H6.1", _make_genesis_with_room, room=215)
def _(b: Blocks) -> None:
    b.add(
        ("the first nonce key takes all gas", b.outer(gas=1)),
        ("a second nonce key with gas", b.outer(nonce_key=1, gas=1)),
        ("a second nonce key", b.outer(nonce_key=1)),
        ("the first nonce key again", b.outer(sequence=1)),
        expect="WRONG_RECIPIENTS STATE_FULL STATE_FULL WRONG_RECIPIENTS",
    )


def _make_changing_genesis() -> Genesis:
    return add_encryption_keys(make_staking_genesis((4, 4, 1, 1), epoch_ms=1_000))


@_case("two ciphertexts serve before and after a change of committee", "H3.2 H6.4 H7.2", _make_changing_genesis)
def _(b: Blocks) -> None:
    def encrypt(sequence: int, *epochs: int) -> Item:
        inner = b.bundle(put(b.genesis.rollups[0].id, value=sequence), sequence=sequence)
        return f"encrypted for the epochs {epochs}", b.encrypt(inner, epochs)

    b.add(("v0 will have the power 1 in epoch 2", b.bundle(leg(0, op("unbond", 3 * UNIT)))), expect="COMMIT")
    b.add(encrypt(1, 1, 2), encrypt(2, 2), expect="COMMIT COMMIT WRONG_RECIPIENTS")
    b.add(
        encrypt(3, 1, 2),
        encrypt(4, 1),
        encrypt(5, 2),
        expect="COMMIT COMMIT COMMIT WRONG_RECIPIENTS COMMIT",
        shares=partial(release_shares, validators=(2, 1)),
        restart=True,
    )


@_case(
    "plaintexts precede inbox entries, and an encrypted bundle cannot be forced",
    "H4.4 H8.1",
    has_l1=True,
    rollups=(ALPHA, BETA),
)
def _(b: Blocks) -> None:
    forced = (b.outer(payer=BOB), b.bundle(put(BETA)), b.bundle(put(BETA), sequence=1))
    entries = (deposit(ALPHA, ALICE, 5), *(force(_to_bytes(forced_item)) for forced_item in forced))
    inbox_range = certify(b.genesis.hash, InboxBody(0, 0, bytes(32), entries, ()), ("v0", "v1", "v3"))
    b.add(
        ("a deposit | forced: an encrypted bundle | forced: sequence 0 | forced: sequence 1", inbox_range),
        ("encrypted: spends the deposit", b.encrypt(b.bundle(leg(ALPHA, op("transfer", "eth", BOB, 5))))),
        expect="NO:alpha:INSUFFICIENT* COMMIT COMMIT UNKNOWN_KIND SEQUENCE_USED COMMIT COMMIT",
    )


def _make_validity_genesis() -> Genesis:
    return add_encryption_keys(make_validity_genesis())


@_case("a plaintext that declares no gas needs the budget of a secured rollup", "H8.2 W4.2", _make_validity_genesis)
def _(b: Blocks) -> None:
    sends = leg(ALPHA, *[op("send", DELTA, "usd", BOB, 2_000)] * 3)
    b.add(
        *(("encrypted: three sends to delta", b.encrypt(b.bundle(sends, sequence=number))) for number in (0, 1)),
        expect="NO:alpha:INSUFFICIENT* GAS_FULL COMMIT BAD_PLAINTEXT:GAS_FULL",
        shares=partial(release_shares, validators=[0]),
    )


def _make_development_genesis() -> Genesis:
    return add_encryption_keys(make_devnet_genesis(evms=1, is_development=True))


@_case("a decrypted transaction makes an exclusive control abort", "H8.1 A44.4", _make_development_genesis)
def _(b: Blocks) -> None:
    access_list = ((PAYER_MARKER_ADDRESS, (compute_payer_marker(b.outer()),)),)
    signed = samples.sign_as_sender(samples.make_transaction(chain_id=900 + ONE, access_list=access_list))
    b.add(
        ("a control that mines", b.bundle(leg(0, op("control"), entries=[encode(Mine(1, 0))]), nonce_key=1)),
        ("encrypted: a payment", b.encrypt(encode((7, EvmTerms(0), [signed.raw])), gas=50_000)),
        expect="COMMIT BUSY COMMIT",
        shares=partial(release_shares, validators=[0]),
    )
