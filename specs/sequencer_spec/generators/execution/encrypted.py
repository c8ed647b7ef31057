"""Cases for encrypted bundles whose plaintexts run on the built-in VMs (H4-H9).

These cases state whole blocks, because an encrypted bundle affects the items before it.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from sequencer_spec import pvss
from sequencer_spec.encoding import InvalidError, encode
from sequencer_spec.ethereum import PAYER_MARKER_ADDRESS
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Json, from_hex, to_hex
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
from sequencer_spec.generators.execution.wrappers import ONE, encode_plain, pay
from sequencer_spec.generators.inbox import certify, deposit, force
from sequencer_spec.generators.samples import list_validators, sign_bundle
from sequencer_spec.types.bundle import Bundle, Equals, Leg
from sequencer_spec.types.control import Mine
from sequencer_spec.types.encryption import ValidatorShares, compute_label, compute_payer_marker, pad
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import InboxBody
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE

_SHARES_OF_V0 = partial(release_shares, validators=[0])


def _to_bytes(item: Bundle | bytes) -> bytes:
    return item if isinstance(item, bytes) else sign_bundle(item).item_bytes


class Blocks:
    """A chain under construction. A case adds the items of a block, and then executes it."""

    def __init__(self, genesis: Genesis) -> None:
        self.genesis = genesis
        self.chain = Chain(genesis)
        self.inputs: list[Json] = []
        """The executed blocks, as the vector lists them."""
        self.is_negative = False
        self._begin_block()

    def _begin_block(self) -> None:
        self.unexecuted: list[Json] = []
        self._expected_plaintexts: list[str] = []
        self._expected_items: list[str] = []

    def add(
        self,
        text: str,
        item: Bundle | bytes,
        *,
        expect: str = "COMMIT",
        plaintext: str = "",
        entries: Sequence[str] = (),
    ) -> None:
        """Add an item with a comment, and sign it if it is a bundle.

        `expect` is a glob pattern for the item's reason, or else its status. `plaintext` is the pattern for its
        plaintext if that becomes an item, and `entries` has those for the entries of an INBOX item.
        """
        self.unexecuted.append({"text": text, "bytes": to_hex(_to_bytes(item))})
        self._expected_items += [expect, *entries]
        if plaintext:
            self._expected_plaintexts.append(plaintext)

    def execute(self, shares: ShareSource = release_shares, restart: bool = False, waits: bool = False) -> None:
        """Execute the added items as one block, and check their outcomes, or that the block `waits` for shares."""
        block: Json = {"height": len(self.inputs) + 1}
        if restart:
            block["restart"] = True
        block["items"] = self.unexecuted
        self.inputs.append(block)
        items = [from_hex(item["bytes"]) for item in self.unexecuted]
        try:
            results = self.chain.execute(items, record_shares(block, shares))
            outcomes = [result.reason or result.status.name for result in results]
        except InvalidError:
            outcomes = ["WAITING"]
        expected = ["WAITING"] if waits else self._expected_plaintexts + self._expected_items
        check_outcomes(outcomes, " ".join(expected))
        self.is_negative |= any(outcome not in ("COMMIT", "PENDING") for outcome in outcomes)
        self._begin_block()

    def bundle(self, *legs: Leg, **changes: Any) -> Bundle:
        """Return an ordinary bundle of Alice, which by default sets a key on alpha."""
        legs = legs or (put(ALPHA),)
        return samples.make_bundle(*legs, network_id=self.genesis.network_id, **changes)

    def outer(self, **changes: Any) -> Bundle:
        """Return an encrypted bundle that has no ciphertext for the committee yet."""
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


class _CaseDefinition(NamedTuple):
    name: str
    rules: str
    make_genesis: Callable[[], Genesis]
    build: Callable[[Blocks], None]


_CASES: list[_CaseDefinition] = []


def _case(
    name: str, rules: str, make: Callable[..., Genesis] = _make_genesis, **options: Any
) -> Callable[[Callable[[Blocks], None]], None]:
    """Return a decorator that registers the function which builds a case. The options go to `make`."""
    return lambda build: _CASES.append(_CaseDefinition(name, rules, partial(make, **options), build))


def list_cases() -> Iterator[Case]:
    """Build the cases."""
    for definition in _CASES:
        blocks = Blocks(definition.make_genesis())
        definition.build(blocks)
        assert not blocks.unexecuted, f"{definition.name}: the last block was not executed"
        given = {"genesis": to_hex(encode(blocks.genesis)), "blocks": blocks.inputs}
        yield Case(definition.name, definition.rules, given, blocks.is_negative)


@_case("an empty block needs no shares", "H8")
def _(blocks: Blocks) -> None:
    blocks.execute()


@_case("a single encrypted bundle and its plaintext commit", "H8.2")
def _(blocks: Blocks) -> None:
    plaintext = blocks.bundle(put(ALPHA))
    blocks.add("encrypted: set kv/a to 1", blocks.encrypt(plaintext), plaintext="COMMIT")
    blocks.execute()


@_case("plaintexts run first and in order, and both bundles pay", "H4.2 H4.3 H5.1 H6.3 H8.1 H8.2 H9.2 H9.3")
def _(blocks: Blocks) -> None:
    overtaken = blocks.bundle(leg(ALPHA, Equals("kv/a", None), signer=BOB), payer=BOB)
    blocks.add("bob requires that kv/a is absent", overtaken, expect="NO:alpha:NOT_EQUAL*")
    first = blocks.bundle(leg(ALPHA, Equals("kv/a", None), op("set", "kv/a", 1)))
    padded = encrypt_message(pad(_to_bytes(first)), blocks.outer(), blocks.get_recipients())
    blocks.add("encrypted: set kv/a to 1, padded to 512 bytes", padded, plaintext="COMMIT")
    second = blocks.bundle(leg(ALPHA, Equals("kv/a", 1), op("set", "kv/a", 2)), sequence=1)
    blocks.add("encrypted: change kv/a from 1 to 2", blocks.encrypt(second), plaintext="COMMIT")
    blocks.execute()
    blocks.add("depends on both", blocks.bundle(sequence=2, deps=(first.id, padded.id)))
    blocks.execute(restart=True)


@_case("an encrypted bundle commits if its plaintext aborts or waits", "H8.2 H9.2", rollups=(ALPHA, DELTA))
def _(blocks: Blocks) -> None:
    reverting = blocks.bundle(fail(ALPHA))
    waiting = blocks.bundle(put(DELTA), sequence=1)
    contended = blocks.bundle(put(DELTA), sequence=2, no_wait=True)
    blocks.add("encrypted: reverts", blocks.encrypt(reverting), plaintext="NO:alpha:*")
    blocks.add("encrypted: waits for delta", blocks.encrypt(waiting), plaintext="PENDING")
    blocks.add("encrypted: no_wait", blocks.encrypt(contended), plaintext="CONTENDED")
    blocks.execute()
    blocks.add("the next sequence number", blocks.bundle(sequence=3))
    blocks.execute(restart=True)


@_case("a revealed plaintext cannot be replayed, even if it was inadmissible", "H6.3 H8.2 H9.1 H9.2")
def _(blocks: Blocks) -> None:
    early = blocks.bundle(valid_from=2)
    encrypted = blocks.encrypt(early)
    blocks.add("another bundle with the sequence number", blocks.bundle(), expect="SEQUENCE_USED")
    blocks.add(
        "encrypted: valid from height 2", encrypted, expect="BAD_PLAINTEXT:NOT_YET_VALID", plaintext="NOT_YET_VALID"
    )
    blocks.add("a copy of it", encrypted, expect="SEQUENCE_USED")
    blocks.execute()
    blocks.add("the plaintext", early, expect="SEQUENCE_USED")
    blocks.add("the encrypted bundle", encrypted, expect="SEQUENCE_USED")
    blocks.execute()


@_case("a rejected bundle needs no shares and can be ordered again", "H6.1 H7.4 H9.1")
def _(blocks: Blocks) -> None:
    second = blocks.encrypt(blocks.bundle(sequence=1))
    blocks.add("sequence 0 in the clear", blocks.bundle())
    blocks.add("encrypted, sequence 1", second, expect="SEQUENCE_GAP")
    blocks.add("encrypted, valid from height 2", blocks.encrypt(b"", nonce_key=1, valid_from=2), expect="NOT_YET_VALID")
    blocks.add("expired", blocks.outer(nonce_key=1, valid_from=0, valid_until=0), expect="EXPIRED")
    blocks.add("carol has no fee balance", blocks.outer(payer=CAROL), expect="UNFUNDED")
    blocks.execute()
    blocks.add("carol again", blocks.encrypt(b"", payer=CAROL), expect="UNFUNDED")
    blocks.add("sequence 1 again", second, plaintext="COMMIT")
    blocks.execute()


@_case(
    "a fee balance that covers only the encrypted bundle is spent",
    "H6.3 H9.2",
    fee_balances={ALICE: 1_999},
    **FLAT_FEES,
)
def _(blocks: Blocks) -> None:
    # The encrypted bundle and its plaintext cost 1,000 each, so Alice lacks one unit for the plaintext.
    blocks.add("encrypted", blocks.encrypt(blocks.bundle()), expect="BAD_PLAINTEXT:UNFUNDED", plaintext="UNFUNDED")
    blocks.execute()


@_case("invalid ciphertexts abort with a fee and need no shares", "H4.2 H6.4 H7.4 H9.2")
def _(blocks: Blocks) -> None:
    def make_ciphertext(sequence: int) -> bytes:
        return blocks.encrypt(b"", sequence=sequence).legs[0].entries[0]

    others = replace(blocks.get_recipients(), threshold=2)
    blocks.add("for other recipients", encrypt_message(b"", blocks.outer(), others), expect="WRONG_RECIPIENTS")
    valid = make_ciphertext(sequence=1)
    add_invalid = partial(blocks.add, expect="BAD_CIPHERTEXT")
    add_invalid("a damaged entry before a valid one", set_entries(blocks.outer(sequence=1), valid[:32], valid))
    add_invalid("copied by bob", set_entries(blocks.outer(payer=BOB), make_ciphertext(sequence=0)))
    add_invalid("copied to another window", replace(blocks.encrypt(b"", sequence=2), valid_until=9))
    add_invalid(
        "copied to another declared gas", set_entries(blocks.outer(sequence=3, gas=1), make_ciphertext(sequence=3))
    )
    blocks.execute()


@_case("a ciphertext without a padded message aborts with a fee", "H5.1 H9.2", validators=1)
def _(blocks: Blocks) -> None:
    recipients = blocks.get_recipients()

    def encrypt(message: bytes, sequence: int) -> Bundle:
        return encrypt_message(message, blocks.outer(sequence=sequence), recipients)

    outer = blocks.outer()
    unreadable = pvss.deal(
        polynomial=[1], blinding=[2], body=bytes(20), label=compute_label(outer), recipients=recipients
    )
    blocks.add("a body under another key", set_entries(outer, unreadable), expect="BAD_CIPHERTEXT")
    blocks.add("no padding", encrypt(b"\x93\x01\0", sequence=1), expect="BAD_CIPHERTEXT")
    blocks.add("a byte after the padding", encrypt(b"\x93\x01\x80\0\1", sequence=2), expect="BAD_CIPHERTEXT")
    blocks.add("an empty message", encrypt(b"", sequence=3), expect="BAD_CIPHERTEXT")
    blocks.add("an empty item", encrypt(b"\x80\0", sequence=4), expect="BAD_PLAINTEXT:UNKNOWN_KIND")
    blocks.execute(_SHARES_OF_V0)


@_case("a plaintext that fails its stateless checks is not an item", "H5.2 H8.1 H9.2", validators=1)
def _(blocks: Blocks) -> None:
    def refuse(text: str, inner: Bundle | bytes, reason: str, **outer_fields: Any) -> None:
        blocks.add(text, blocks.encrypt(inner, **outer_fields), expect=f"BAD_PLAINTEXT:{reason}")

    badly_signed = _to_bytes(blocks.bundle(nonce_key=2))[:-64] + bytes(64)
    system_item = blocks.bundle(leg(SYSTEM_NAMESPACE, op("pay", BOB, 1)))
    refuse("encrypted: a delivery", b"\x93\x05", reason="UNKNOWN_KIND")
    refuse("encrypted: a truncated bundle", b"\x93\x01", nonce_key=1, reason="MALFORMED")
    refuse("encrypted: a bad signature", badly_signed, nonce_key=2, reason="BAD_SIGNATURE")
    refuse("encrypted: a system item of another nonce key", system_item, nonce_key=3, reason="UNKNOWN_ROLLUP")
    refuse("encrypted twice", blocks.outer(nonce_key=4), reason="UNKNOWN_ROLLUP")
    refuse("encrypted: another nonce key", blocks.bundle(), nonce_key=5, reason="BAD_BINDING")
    refuse(
        "encrypted: another sequence number", blocks.bundle(nonce_key=6, sequence=1), sequence=0, reason="BAD_BINDING"
    )
    refuse("encrypted: another payer", blocks.bundle(), payer=BOB, reason="BAD_BINDING")
    blocks.add("encrypted: a valid bundle", blocks.encrypt(blocks.bundle(nonce_key=7)), plaintext="COMMIT")
    blocks.execute(_SHARES_OF_V0)


def _make_geth_genesis() -> Genesis:
    geth = replace(samples.GETH_GENESIS.get_rollup(samples.GETH), gas_per_second=4_000_000)
    return replace(_make_genesis(), rollups=(geth,))


@_case("an encrypted wrapper needs declared gas and the payer marker", "H5.2 H8.2 A36b.1", _make_geth_genesis)
def _(blocks: Blocks) -> None:
    def make_wrapper(sequence: int, gas: int, is_marked: bool = True) -> Bundle:
        marker = compute_payer_marker(blocks.outer(sequence=sequence))
        access_list = ((PAYER_MARKER_ADDRESS, (marker,)),) if is_marked else ()
        signed = samples.sign_as_sender(samples.make_transaction(chain_id=903, access_list=access_list, gas=gas))
        return blocks.bundle(
            leg(samples.GETH, op("transact", gas), entries=[signed.raw]), no_verdict=True, sequence=sequence
        )

    unmarked = make_wrapper(sequence=0, gas=50_000, is_marked=False)
    blocks.add("without the marker", blocks.encrypt(unmarked, gas=50_000), expect="BAD_PLAINTEXT:BAD_BINDING")
    marked = make_wrapper(sequence=1, gas=50_000)
    blocks.add("with too little gas", blocks.encrypt(marked, gas=49_999), expect="BAD_PLAINTEXT:OVERSIZE")
    blocks.execute()
    for sequence in (2, 3):
        large = make_wrapper(sequence, gas=7_000_000)
        blocks.add("with more gas than the rollup has", blocks.encrypt(large, gas=7_000_000), plaintext="COMMIT")
    blocks.execute()


def _make_client_genesis() -> Genesis:
    return replace(_make_genesis(), rollups=(make_client_rollup(LEDGER, "ledger"),))


@_case("an encrypted client leg needs declared gas, and then ignores the budget", "H5 H8.3 A58.3", _make_client_genesis)
def _(blocks: Blocks) -> None:
    small = blocks.bundle(execute(gas=50_000), no_verdict=True)
    blocks.add("with too little gas", blocks.encrypt(small, gas=49_999), expect="BAD_PLAINTEXT:OVERSIZE")
    blocks.execute()
    for sequence in (1, 2):
        large = blocks.bundle(execute(gas=7_000_000), no_verdict=True, sequence=sequence)
        blocks.add("with more gas than the rollup has", blocks.encrypt(large, gas=7_000_000), plaintext="COMMIT")
    blocks.execute()


def _change_shares(change: Callable[[bytes, bytes], bytes], validators: Sequence[int] = (0, 1, 2)) -> ShareSource:
    """Return a source in which the first validator sends what `change` makes of its two shares."""

    def release(decryption: Decryption) -> list[ValidatorShares]:
        faulty, *others = release_shares(decryption, validators)
        changed = change(faulty.shares[: pvss.SHARE_BYTES], faulty.shares[pvss.SHARE_BYTES :])
        return [replace(faulty, shares=changed), *others]

    return release


def _add_share_case(name: str, shares: ShareSource, waits: bool = True) -> None:
    """Add a case whose block has two encrypted bundles and these shares."""

    @_case(name, "H7.2 H7.3")
    def _(blocks: Blocks) -> None:
        for sequence in (0, 1):
            blocks.add("encrypted: an empty item", blocks.encrypt(b"", sequence=sequence), expect="BAD_PLAINTEXT:*")
        blocks.execute(shares, waits=waits)


_add_share_case("a block waits for a third validator", partial(release_shares, validators=(0, 1, 1)))
_add_share_case("shares in the wrong order do not count", _change_shares(lambda first, last: last + first))
_add_share_case("shares with a surplus byte do not count", _change_shares(lambda first, last: first + last + b"\0"))
_add_share_case("shares do not count if the last is invalid", _change_shares(lambda first, last: first + first))
_add_share_case(
    "invalid shares do not keep others from counting",
    _change_shares(lambda first, last: first, validators=range(5)),
    waits=False,
)


def _make_genesis_without_recipients() -> Genesis:
    """Return a network with encryption in which the second validator has no encryption key."""
    genesis = add_encryption_keys(make_genesis())
    return replace(genesis, validators=(*genesis.validators, list_validators(1, 1)[1]))


@_case(
    "a block admits 64 encrypted bundles, even without recipients",
    "H3.1 H6.1 H6.2 H9.2",
    _make_genesis_without_recipients,
)
def _(blocks: Blocks) -> None:
    for sequence in range(64):
        blocks.add("", blocks.outer(sequence=sequence), expect="WRONG_RECIPIENTS")
    blocks.add("", blocks.outer(sequence=64), expect="DECRYPTION_FULL")
    blocks.execute()


@_case("86 shares leave a capacity of two, and rejected bundles use none", "H6.1 H6.2", validators=86, evm_gas_burst=1)
def _(blocks: Blocks) -> None:
    # A block has room for 256 shares, and 86 is the fewest per bundle for which three bundles exceed that.
    third = blocks.outer(sequence=2, gas=1)
    blocks.add("carol has no fee balance", blocks.outer(payer=CAROL), expect="UNFUNDED")
    blocks.add("", blocks.outer(), expect="WRONG_RECIPIENTS")
    blocks.add("", blocks.outer(sequence=1, gas=1), expect="WRONG_RECIPIENTS")
    blocks.add("a third, which also lacks gas", third, expect="DECRYPTION_FULL")
    blocks.add("carol has no fee balance", blocks.outer(payer=CAROL), expect="UNFUNDED")
    blocks.execute()
    blocks.add("a third, which also lacks gas", third, expect="WRONG_RECIPIENTS")
    blocks.execute()


def _make_genesis_with_room(room: int) -> Genesis:
    system_size = Chain(_make_genesis()).state.quotas.sizes[SYSTEM_NAMESPACE]
    return _make_genesis(system_state_quota=system_size + room, evm_gas_burst=1)


@_case("a new nonce key needs room in the state, before gas", "H6.1", _make_genesis_with_room, room=215)
def _(blocks: Blocks) -> None:
    # A nonce key takes 108 bytes, so the room is one byte too small for two.
    blocks.add("the first nonce key takes all gas", blocks.outer(gas=1), expect="WRONG_RECIPIENTS")
    blocks.add("a second nonce key with gas", blocks.outer(nonce_key=1, gas=1), expect="STATE_FULL")
    blocks.add("a second nonce key", blocks.outer(nonce_key=1), expect="STATE_FULL")
    blocks.add("the first nonce key again", blocks.outer(sequence=1), expect="WRONG_RECIPIENTS")
    blocks.execute()


def _make_changing_genesis() -> Genesis:
    return add_encryption_keys(make_staking_genesis(powers=(4, 4, 1, 1), epoch_ms=1_000))


@_case("two ciphertexts serve before and after a change of committee", "H3.2 H6.4 H7.2", _make_changing_genesis)
def _(blocks: Blocks) -> None:
    def add_encrypted(sequence: int, epochs: tuple[int, ...], **expected: str) -> None:
        inner = blocks.bundle(put(blocks.genesis.rollups[0].id, value=sequence), sequence=sequence)
        blocks.add(f"encrypted for the epochs {epochs}", blocks.encrypt(inner, epochs), **expected)

    # Each block closes an epoch.
    blocks.add("v0 will have the power 1 in epoch 2", blocks.bundle(leg(SYSTEM_NAMESPACE, op("unbond", 3 * UNIT))))
    blocks.execute()
    add_encrypted(sequence=1, epochs=(1, 2), plaintext="COMMIT")
    add_encrypted(sequence=2, epochs=(2,), expect="WRONG_RECIPIENTS")
    blocks.execute()
    add_encrypted(sequence=3, epochs=(1, 2), plaintext="COMMIT")
    add_encrypted(sequence=4, epochs=(1,), expect="WRONG_RECIPIENTS")
    add_encrypted(sequence=5, epochs=(2,), plaintext="COMMIT")
    blocks.execute(partial(release_shares, validators=(2, 1)), restart=True)


@_case(
    "plaintexts precede inbox entries, and an encrypted bundle cannot be forced",
    "H4.4 H8.1",
    has_l1=True,
    rollups=(ALPHA, BETA),
)
def _(blocks: Blocks) -> None:
    entries = (
        deposit(ALPHA, ALICE, 5),
        force(_to_bytes(blocks.outer(payer=BOB))),
        force(_to_bytes(blocks.bundle(put(BETA)))),
        force(_to_bytes(blocks.bundle(put(BETA), sequence=1))),
    )
    body = InboxBody(epoch=0, first_index=0, previous_hash=bytes(32), entries=entries, signers=())
    blocks.add(
        "a deposit | forced: an encrypted bundle | forced: sequence 0 | forced: sequence 1",
        certify(blocks.genesis.hash, body, ("v0", "v1", "v3")),
        entries=["COMMIT", "UNKNOWN_KIND", "SEQUENCE_USED", "COMMIT"],
    )
    spend = blocks.bundle(leg(ALPHA, op("transfer", "eth", BOB, 5)))
    blocks.add("encrypted: spends the deposit", blocks.encrypt(spend), plaintext="NO:alpha:INSUFFICIENT*")
    blocks.execute()


def _make_validity_genesis() -> Genesis:
    return add_encryption_keys(make_validity_genesis())


@_case("a plaintext ignores the budget of a secured rollup if all its gas was declared", "H8.3", _make_validity_genesis)
def _(blocks: Blocks) -> None:
    sends = leg(ALPHA, *[op("send", DELTA, "usd", BOB, 2_000)] * 2)
    # The first two plaintexts leave delta 1,000,000 gas beyond its reserve, and each needs 3,000,000.
    for sequence in (0, 1):
        undeclared = blocks.encrypt(blocks.bundle(sends, sequence=sequence))
        blocks.add("encrypted without gas: two sends to delta", undeclared, plaintext="NO:alpha:INSUFFICIENT*")
    short = blocks.encrypt(blocks.bundle(sends, sequence=2), gas=2_999_999)
    blocks.add("encrypted with too little gas", short, expect="BAD_PLAINTEXT:GAS_FULL", plaintext="GAS_FULL")
    exact = blocks.encrypt(blocks.bundle(sends, sequence=3), gas=3_000_000)
    blocks.add("encrypted with all its gas", exact, plaintext="NO:alpha:INSUFFICIENT*")
    blocks.execute(_SHARES_OF_V0)


@_case("a plaintext that declares no gas needs the budget of a secured rollup", "H8.2 W4.2", _make_validity_genesis)
def _(blocks: Blocks) -> None:
    # Each send takes 1,500,000 of the 7,000,000 gas that delta has beyond its reserve, even if its bundle aborts.
    sends = leg(ALPHA, *[op("send", DELTA, "usd", BOB, 2_000)] * 3)
    first = blocks.encrypt(blocks.bundle(sends))
    second = blocks.encrypt(blocks.bundle(sends, sequence=1))
    blocks.add("encrypted: three sends to delta", first, plaintext="NO:alpha:INSUFFICIENT*")
    blocks.add("encrypted: three sends to delta", second, expect="BAD_PLAINTEXT:GAS_FULL", plaintext="GAS_FULL")
    blocks.execute(_SHARES_OF_V0)


def _make_development_genesis() -> Genesis:
    return add_encryption_keys(make_devnet_genesis(evms=1, is_development=True))


@_case("a decrypted transaction makes an exclusive control abort", "H8.1 A44c.1", _make_development_genesis)
def _(blocks: Blocks) -> None:
    control = leg(SYSTEM_NAMESPACE, op("control"), entries=[encode(Mine(count=1, interval=0))])
    blocks.add("a control that mines", blocks.bundle(control, nonce_key=1), expect="BUSY")
    marker = compute_payer_marker(blocks.outer())
    payment = encode_plain(pay(ONE, access_list=((PAYER_MARKER_ADDRESS, (marker,)),)))
    blocks.add("encrypted: a payment", blocks.encrypt(payment, gas=50_000), plaintext="COMMIT")
    blocks.execute(_SHARES_OF_V0)
