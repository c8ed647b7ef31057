"""The stateless checks of an item, in their order of precedence (objects.md, "Stateless checks").

Start with `check_item` and `check_bundle`. A check that fails raises `RejectedError`, or `DecodeError` for `MALFORMED`.

In this module, `genesis` is the amended genesis of the epoch, so it also lists the registered rollups (A50).
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Annotated, Any

from sequencer_spec import wrappers
from sequencer_spec.encoding import U64, DecodeError, InvalidError, Range, convert, decode, decode_value
from sequencer_spec.ethereum import (
    MIN_BASE_FEE,
    SET_CODE_TYPE,
    EvmTerms,
    Transaction,
    compute_binding,
    decode_transaction,
    is_bound,
    is_sole_marker,
)
from sequencer_spec.evm_mailbox import MAX_MESSAGES, Message
from sequencer_spec.signatures import decode_signers, verify
from sequencer_spec.types import inbox
from sequencer_spec.types.attestation import (
    Assertion,
    Attestation,
    ExecutorBitmap,
    ExecutorCertificate,
    ExecutorSignatures,
    HeartbeatAttestation,
    ListDifferences,
    RootAttestation,
    VerdictList,
)
from sequencer_spec.types.bundle import Argument, Bundle, HeightWindow, Leg, Operation, OutputReference, TimeWindow
from sequencer_spec.types.control import (
    Control,
    EditAccounts,
    EditChain,
    Fragment,
    Reset,
    RestoreSnapshot,
    TakeSnapshot,
    read_control,
)
from sequencer_spec.types.directory import ExecutorKey, RollupRequest
from sequencer_spec.types.encryption import compute_payer_marker, get_declared_gas
from sequencer_spec.types.extension import EXTENSIONS_BY_KIND, EXTENSIONS_BY_OPERATION
from sequencer_spec.types.genesis import CLIENT_VM, DATA_VM, EVM_VM, GETH_VM, Genesis, Security
from sequencer_spec.types.item import CertifiedRange, CheckedEntry, CheckedItem, EvmBundle, SignedBundle, read_item_kind
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason, Reason, Rejection
from sequencer_spec.types.primitives import MAX_ITEM_BYTES, MAX_LEGS, MAX_VALUE_BYTES, Digest, RollupId
from sequencer_spec.types.staking import ACCUSATION_KIND, Accusation, L1Offence, Offence, Registration
from sequencer_spec.types.uploads import MAX_UPLOAD_BYTES
from sequencer_spec.validity import AMOUNT_LIMIT

CLIENT_KINDS = (SignedBundle.KIND, EvmBundle.KIND)
CERTIFICATE_KINDS = (VerdictList.KIND, HeartbeatAttestation.KIND, RootAttestation.KIND, Assertion.KIND)
BATCH_KINDS = (*CLIENT_KINDS, *CERTIFICATE_KINDS, inbox.InboxItem.KIND, ACCUSATION_KIND)
"""The kinds of item that a batch may hold."""
MAX_SENDS = {Security.OPTIMISTIC: 250, Security.VALIDITY: 5}
"""The most sends of one bundle to one secured rollup (W4)."""
PAYMENT_ARGUMENTS = {"transfer": (str, bytes), "mint": (str, bytes), "send": (int, str, bytes), "withdraw": (bytes,)}
"""The operations of a validity rollup, each with the types of its arguments before the amount (Z1)."""
MIN_WITHDRAWAL_GWEI = 1_000_000


class RejectedError(Exception):
    """A stateless check has failed for this reason (A3)."""

    def __init__(self, reason: Reason) -> None:
        """Record the reason that the node reports for the item (A4)."""
        self.reason = reason


def check(condition: object, reason: Reason) -> None:
    """Reject the item for this reason unless the condition of a stateless check holds (A3)."""
    if not condition:
        raise RejectedError(reason)


def check_item(item: bytes, genesis: Genesis, payer_marker: Digest | None = None) -> CheckedItem:
    """Apply the stateless checks, and return the decoded item or the reason of the first that fails (A3).

    For a plaintext, `payer_marker` is the storage key that the payer markers of its transactions must have (H5).
    """
    try:
        check(len(item) <= MAX_ITEM_BYTES, Reason.OVERSIZE)
        kind = read_item_kind(item)
        check(kind is not None, Reason.MALFORMED)
        check(kind in BATCH_KINDS, Reason.UNKNOWN_KIND)
        if kind in EXTENSIONS_BY_KIND:
            check(EXTENSIONS_BY_KIND[kind] in genesis.extensions, Reason.UNKNOWN_KIND)  # N3
        return _check_by_kind(decode_value(item), genesis, payer_marker)
    except DecodeError:
        return Rejection(Reason.MALFORMED)
    except RejectedError as error:
        return Rejection(error.reason)


def _check_by_kind(value: Any, genesis: Genesis, payer_marker: Digest | None) -> CheckedItem:
    """Apply to an item's decoded array the stateless checks of its kind (A3)."""
    kind, _, _ = value
    if kind == SignedBundle.KIND:
        return _check_signed_bundle(convert(value, SignedBundle), genesis)
    if kind in CERTIFICATE_KINDS:
        return _check_certificate_item(value, genesis)
    if kind == inbox.InboxItem.KIND:
        return _check_inbox_item(convert(value, inbox.InboxItem), genesis)
    if kind == ACCUSATION_KIND:
        return _check_accusation_item(value, genesis)
    assert kind == EvmBundle.KIND
    return _check_ethereum_item(value, genesis, payer_marker)


def _check_signed_bundle(signed: SignedBundle, genesis: Genesis) -> SignedBundle:
    """Check a bundle, its signatures and a system operation's argument ("Stateless checks", steps 5 to 14)."""
    check_bundle(signed.bundle, genesis)
    _check_signatures(signed.bundle.signers, signed.bundle.signing_bytes, signed.signatures)
    if signed.bundle.is_system:
        _check_system_argument(signed.bundle, genesis)
    return signed


def _check_certificate_item(value: Any, genesis: Genesis) -> ExecutorCertificate:
    """Return the executor certificate in an item's array, after checking its form and its signatures (A9)."""
    layout = tuple[U64, tuple[tuple[Any, ...], ExecutorBitmap, ListDifferences], ExecutorSignatures]
    kind, body, signatures = convert(value, layout)
    fields, bitmap, differences = body
    attestation = convert((kind, *fields), Attestation)

    certificate = ExecutorCertificate(attestation, decode_signers(bitmap), signatures, differences)
    certificate.check_differences()
    check_certificate(certificate, genesis)
    return certificate


def _check_accusation_item(value: Any, genesis: Genesis) -> Accusation:
    """Return the accusation in an unsigned item's array, after checking its offence (K3)."""
    accusation: Accusation = convert(value, tuple[U64, Accusation, tuple[()]])[1]
    _check_offence(accusation.offence, genesis)
    return accusation


def _check_ethereum_item(value: Any, genesis: Genesis, payer_marker: Digest | None) -> EvmBundle:
    """Return the Ethereum transactions in an item's array, after checking them and their payer markers (A29, H5).

    Each transaction of a plaintext needs one payer marker with the storage key `payer_marker`. For any other item that
    argument is None, and no transaction may have such a marker.
    """
    layout = tuple[U64, EvmTerms, Annotated[tuple[bytes, ...], Range(1, MAX_LEGS)]]
    _, terms, raw_transactions = convert(value, layout)
    bundle = check_transactions(raw_transactions, terms, genesis)

    for leg in bundle.transactions:
        if payer_marker is None:
            check(not leg.payer_markers, Reason.BAD_BINDING)
        else:
            check(is_sole_marker(leg.payer_markers, payer_marker), Reason.BAD_BINDING)
    return bundle


def _check_system_argument(bundle: Bundle, genesis: Genesis) -> None:
    """Check a system operation's validator keys (K2), offence (K3), new rollup (A51) or executor key (A52)."""
    operation = bundle.legs[0].operations[0]
    name = operation.name
    if name not in ("set_keys", "accuse", "register", "set_executor"):
        return

    (data,) = convert(operation.arguments, tuple[bytes])
    if name == "accuse":
        _check_offence(decode(data, Offence), genesis)
    elif name == "register":
        decode(data, RollupRequest)
    elif name == "set_executor":
        executor_key = decode(data, ExecutorKey)
        _check_verifies(lambda: executor_key.verify(genesis.network_id, bundle.payer))
    elif name == "set_keys":
        registration = decode(data, Registration)
        _check_verifies(lambda: registration.verify(genesis.network_id, bundle.payer))


def _check_offence(offence: Offence, genesis: Genesis) -> None:
    """Check that an offence concerns this network, and that the accused key made both signatures (K3)."""
    if isinstance(offence, L1Offence):
        check(offence.is_for(genesis.l1), Reason.WRONG_CHAIN)
    genesis_hash = genesis.hash
    if genesis.predecessor is not None and genesis.is_upgrade and offence.epoch < genesis.first_epoch:
        genesis_hash = genesis.predecessor.commitment.genesis_hash
    _check_verifies(lambda: offence.verify(genesis_hash))


def _check_verifies(verify_signatures: Callable[[], None]) -> None:
    """Reject the item as `BAD_SIGNATURE` if a proof of possession or an offence fails to verify (K2, K3, A52)."""
    try:
        verify_signatures()
    except InvalidError:
        raise RejectedError(Reason.BAD_SIGNATURE) from None


def _check_inbox_item(item: inbox.InboxItem, genesis: Genesis) -> CertifiedRange:
    """Check the entries and signatures of an inbox range, and return it with the items that it adds (B4)."""
    body = item.body
    for entry in body.entries:
        inbox.check_entry(entry)
    _check_signatures(body.signers, body.compute_signing_bytes(genesis.hash), item.signatures)

    items: list[tuple[bytes, CheckedEntry]] = []
    for index, entry in enumerate(body.entries, body.first_index):
        kind = inbox.get_entry_kind(entry)
        if kind == inbox.FORCED_ITEM:
            forced = entry[inbox.ITEM_FIELD]
            items.append((forced, check_forced_item(forced, genesis)))
        else:
            rollup_ids = {rollup.id for rollup in genesis.rollups}
            has_leg = kind == inbox.DEPOSIT and int.from_bytes(entry[inbox.ROLLUP_FIELD]) in rollup_ids
            items.append((entry, inbox.ListedEntry(index, entry, has_leg)))
    return CertifiedRange(body, tuple(items))


def check_forced_item(item: bytes, genesis: Genesis) -> SignedBundle | EvmBundle | Rejection:
    """Apply the stateless checks to an item that is forced through the L1, with its limits on kind and gas (B8)."""
    if read_item_kind(item) not in CLIENT_KINDS:
        return Rejection(Reason.UNKNOWN_KIND)
    checked = check_item(item, genesis)
    if isinstance(checked, EvmBundle) and sum(leg.gas for leg in checked.transactions) > inbox.MAX_FORCED_GAS:
        return Rejection(Reason.OVERSIZE)

    if isinstance(checked, SignedBundle):
        legs_with_gas = [leg for leg in checked.bundle.legs if leg.declared_gas > 0]
        if sum(leg.declared_gas for leg in legs_with_gas) > inbox.MAX_FORCED_GAS:
            return Rejection(Reason.OVERSIZE)
        if _is_mixed(checked.bundle, genesis):
            return Rejection(Reason.UNKNOWN_ROLLUP)
        if checked.bundle.is_encrypted:
            return Rejection(Reason.UNKNOWN_KIND)

    assert isinstance(checked, SignedBundle | EvmBundle | Rejection)
    return checked


def _is_mixed(bundle: Bundle, genesis: Genesis) -> bool:
    """Return whether a bundle is mixed, which means that it has an Ethereum leg on an embedded rollup (A48)."""
    return any(leg.gas > 0 and not genesis.get_rollup(leg.rollup).executors for leg in bundle.legs)


def check_mined_item(item: bytes, genesis: Genesis) -> CheckedItem | None:
    """Return a checked item that a test control mines, or None if it is left out of the block (A44e)."""
    try:
        check(read_item_kind(item) == EvmBundle.KIND, Reason.UNKNOWN_KIND)
        return _check_by_kind(decode_value(item), genesis, payer_marker=None)
    except DecodeError, RejectedError:
        return None


def check_plaintext(item: bytes, encrypted: Bundle, genesis: Genesis) -> CheckedItem:
    """Apply the stateless checks to a decrypted item, and check that it is bound to its encrypted bundle (H5)."""
    if read_item_kind(item) not in CLIENT_KINDS:
        return Rejection(Reason.UNKNOWN_KIND)

    checked = check_item(item, genesis, compute_payer_marker(encrypted))
    try:
        if isinstance(checked, EvmBundle):
            check(sum(leg.gas for leg in checked.transactions) <= get_declared_gas(encrypted), Reason.OVERSIZE)
        elif isinstance(checked, SignedBundle):
            _check_plaintext_bundle(checked.bundle, encrypted, genesis)
    except RejectedError as error:
        return Rejection(error.reason)
    return checked


def _check_plaintext_bundle(plaintext: Bundle, encrypted: Bundle, genesis: Genesis) -> None:
    """Check a decrypted bundle against the payer, sequence number and gas of its encrypted one (H5, steps 4 and 5)."""
    check(not plaintext.is_system, Reason.UNKNOWN_ROLLUP)
    if _is_mixed(plaintext, genesis):
        is_embedded = _get_external_rollups(genesis).isdisjoint(plaintext.rollups)
        check(is_embedded and plaintext.no_wait, Reason.UNKNOWN_ROLLUP)

    check(plaintext.payer == encrypted.payer, Reason.BAD_BINDING)
    check(plaintext.nonce_key == encrypted.nonce_key, Reason.BAD_BINDING)
    check(plaintext.sequence == encrypted.sequence, Reason.BAD_BINDING)
    check(sum(leg.declared_gas for leg in plaintext.legs) <= get_declared_gas(encrypted), Reason.OVERSIZE)

    # An invalid wrapper has no transactions (A36g).
    if _is_wrapper(plaintext) and not judge_entries(plaintext, genesis):
        for wrapped in wrappers.list_transactions(plaintext, genesis):
            check(wrapped.transaction.payer_markers, Reason.BAD_BINDING)


def _check_signatures(keys: Sequence[bytes], message: bytes, signatures: Sequence[bytes]) -> None:
    """Reject the item as `BAD_SIGNATURE` unless it has exactly one valid signature for each key (A3)."""
    check(len(signatures) == len(keys), Reason.BAD_SIGNATURE)
    for key, signature in zip(keys, signatures, strict=True):
        check(verify(key, message, signature), Reason.BAD_SIGNATURE)


def check_certificate(certificate: ExecutorCertificate, genesis: Genesis) -> None:
    """Raise `RejectedError` unless f + 1 of the rollup's executors signed the attestation (A9)."""
    check(certificate.attestation.rollup in _get_external_rollups(genesis), Reason.UNKNOWN_ROLLUP)
    rollup = genesis.get_rollup(certificate.attestation.rollup)
    signers = certificate.signers
    check(len(signers) >= rollup.executor_threshold and max(signers) < len(rollup.executors), Reason.BAD_SIGNATURE)
    check(len(certificate.signatures) == len(signers), Reason.BAD_SIGNATURE)

    messages = certificate.list_signing_bytes(genesis.hash)
    for signer, message, signature in zip(signers, messages, certificate.signatures, strict=True):
        check(verify(rollup.executors[signer].public_key, message, signature), Reason.BAD_SIGNATURE)


def _get_external_rollups(genesis: Genesis) -> set[RollupId]:
    """Return the ids of the external rollups, whose results come from executor certificates (A9)."""
    return {rollup.id for rollup in genesis.rollups if rollup.executors}


def check_bundle(bundle: Bundle, genesis: Genesis) -> None:
    """Apply the checks of a bundle that precede that of its signatures ("Stateless checks", steps 5 to 12)."""
    check(bundle.network_id == genesis.network_id, Reason.WRONG_CHAIN)
    if bundle.system_operation in EXTENSIONS_BY_OPERATION:
        check(EXTENSIONS_BY_OPERATION[bundle.system_operation] in genesis.extensions, Reason.UNKNOWN_KIND)  # N3

    if bundle.is_control:
        _check_control(bundle, genesis)
        return

    if bundle.is_upload:
        _check_part(bundle, genesis)
        return

    if bundle.is_encrypted:
        _check_encrypted_bundle(bundle.legs[0], genesis.parameters.evm_max_item_gas)
    else:
        _check_leg_formats(bundle, genesis)
    if _is_plain_client_bundle(bundle):
        return

    if _is_wrapper(bundle):
        _check_wrapper(bundle, genesis)
        if wrappers.is_plain(bundle):
            _check_secured_legs(bundle, genesis)
            return

    if bundle.is_system:
        _check_system_item(bundle)
        check(not bundle.legs[0].references, Reason.BAD_REFERENCE)
    else:
        _check_rollup_legs(bundle, genesis)


def _is_wrapper(bundle: Bundle) -> bool:
    """Return whether a bundle is a wrapper, which means that it has an Ethereum leg (A36)."""
    return any(leg.gas > 0 for leg in bundle.legs)


def _check_leg_formats(bundle: Bundle, genesis: Genesis) -> None:
    """Check that each leg has the format that its rollup's VM takes ("Stateless checks", step 6)."""
    vms = {rollup.id: rollup.vm for rollup in genesis.rollups}
    for leg in bundle.legs:
        vm = vms.get(leg.rollup)
        if vm == CLIENT_VM:
            _check_client_leg(bundle, leg)
        elif vm in (EVM_VM, GETH_VM):
            check(leg.gas > 0, Reason.UNKNOWN_ROLLUP)
        elif vm == DATA_VM:
            check(leg.declared_gas == 0, Reason.UNKNOWN_ROLLUP)
        else:
            check(not leg.entries, Reason.UNKNOWN_ROLLUP)


def _check_rollup_legs(bundle: Bundle, genesis: Genesis) -> None:
    """Apply the stateless checks that system items and plain bundles skip ("Stateless checks", steps 8 to 12)."""
    rollup_ids = {rollup.id for rollup in genesis.rollups}
    check(rollup_ids.issuperset(bundle.rollups), Reason.UNKNOWN_ROLLUP)

    external = _get_external_rollups(genesis).intersection(bundle.rollups)
    check(not bundle.no_verdict or _may_escape(bundle, genesis), Reason.MALFORMED)
    _check_references(bundle)
    _check_balance(bundle)
    check(not any(_flows_back(bundle, rollup) for rollup in external), Reason.BAD_REFERENCE)

    if external:
        embedded_legs = [leg for leg in bundle.legs if leg.rollup not in external]
        check(all(leg.access is not None for leg in embedded_legs), Reason.ACCESS_REQUIRED)
    _check_secured_legs(bundle, genesis)
    _check_secured_sends(bundle, genesis)


def _may_escape(bundle: Bundle, genesis: Genesis) -> bool:
    """Return whether a bundle may skip its verdict, because it is on one secured rollup and has no deps (A21, W3)."""
    return not bundle.deps and len(bundle.rollups) == 1 and bundle.rollups[0] in genesis.secured_rollups


def _check_references(bundle: Bundle) -> None:
    """Check that each reference points to an earlier leg of operations, and is no destination of a send (A15b)."""
    for index, leg in enumerate(bundle.legs):
        for reference in leg.references:
            check(reference.leg < index and not bundle.legs[reference.leg].declared_gas, Reason.BAD_REFERENCE)
    for destination in _list_destinations(bundle):
        check(not isinstance(destination, OutputReference), Reason.BAD_REFERENCE)


def _list_destinations(bundle: Bundle) -> list[Argument]:
    """Return the destination of each transfer that a bundle sends, which is the first argument of `send` (A19c)."""
    destinations = []
    for leg in bundle.legs:
        for operation in leg.operations:
            if operation.name == "send" and operation.arguments:
                destinations.append(operation.arguments[0])
    return destinations


def _check_secured_sends(bundle: Bundle, genesis: Genesis) -> None:
    """Check that a bundle's sends to each secured rollup stay within the limit on the gas of deliveries (W4)."""
    destinations = _list_destinations(bundle)
    for rollup in genesis.rollups:
        if rollup.is_secured:
            check(destinations.count(rollup.id) <= MAX_SENDS[rollup.security], Reason.OVERSIZE)


def _check_client_leg(bundle: Bundle, leg: Leg) -> None:
    """Check the form of a leg on a client rollup, and the gas of all such legs (A58)."""
    check(leg.entries and leg.client_gas >= sum(map(wrappers.compute_entry_gas, leg.entries)), Reason.MALFORMED)
    check(not leg.conditions and leg.access is None, Reason.MALFORMED)
    check(sum(other.client_gas for other in bundle.legs) <= wrappers.MAX_WRAPPER_GAS, Reason.OVERSIZE)


def _is_plain_client_bundle(bundle: Bundle) -> bool:
    """Return whether a bundle is one client leg that commits without a verdict (A58)."""
    first = bundle.legs[0]
    is_alone = len(bundle.legs) == 1 and not bundle.deps
    return is_alone and first.client_gas > 0 and first.signer == bundle.payer and bundle.no_verdict


def _check_secured_legs(bundle: Bundle, genesis: Genesis) -> None:
    """Check that no burn, output or message leaves a secured rollup before its step is final (W3)."""
    secured = genesis.secured_rollups
    for index, leg in enumerate(bundle.legs):
        if leg.rollup not in secured:
            continue

        check(all(operation.name != "burn" for operation in leg.operations), Reason.NOT_FINAL)
        for other in bundle.legs:
            if other.rollup != leg.rollup:
                check(all(reference.leg != index for reference in other.references), Reason.NOT_FINAL)
        if genesis.get_rollup(leg.rollup).security is Security.VALIDITY:
            _check_payment(bundle, leg)

    if secured and _is_wrapper(bundle) and not wrappers.is_opaque(bundle, genesis):
        _check_secured_wrapper(bundle, genesis)


def _check_secured_wrapper(bundle: Bundle, genesis: Genesis) -> None:
    """Check that no message goes to or from a secured rollup, and that a plain wrapper on one has one entry (W3)."""
    secured = genesis.secured_rollups
    secured_chain_ids = {genesis.get_rollup(rollup).chain_id for rollup in secured}
    for wrapped in wrappers.list_transactions(bundle, genesis):
        for _, message in wrapped.messages:
            check(wrapped.rollup not in secured and message.chain_id not in secured_chain_ids, Reason.NOT_FINAL)

    if wrappers.is_plain(bundle) and bundle.rollups[0] in secured:
        check(len(bundle.legs[0].entries) == 1, Reason.MALFORMED)


def _check_payment(bundle: Bundle, leg: Leg) -> None:
    """Check that a leg on a validity rollup is the bundle's only one there, and is a single payment (Z1)."""
    legs_on_rollup = [other for other in bundle.legs if other.rollup == leg.rollup]
    check(len(legs_on_rollup) == 1, Reason.MALFORMED)
    check(all(isinstance(condition, HeightWindow | TimeWindow) for condition in leg.conditions), Reason.MALFORMED)
    check(len(leg.operations) == 1, Reason.MALFORMED)

    operation = leg.operations[0]
    argument_types = tuple(type(argument) for argument in operation.arguments[:-1])
    check(argument_types == PAYMENT_ARGUMENTS.get(operation.name), Reason.MALFORMED)

    amount = operation.arguments[-1]
    if not isinstance(amount, OutputReference):
        min_amount = MIN_WITHDRAWAL_GWEI if operation.name == "withdraw" else 1
        check(isinstance(amount, int) and min_amount <= amount < AMOUNT_LIMIT, Reason.MALFORMED)


def _check_part(bundle: Bundle, genesis: Genesis) -> None:
    """Check that a part of an upload lies within its size, and fills whole state values unless it is the last (W8)."""
    _check_system_item(bundle)
    check(genesis.secured_rollups, Reason.UNKNOWN_KIND)

    size, offset = convert(bundle.legs[0].operations[0].arguments, tuple[U64, U64])
    (part,) = convert(bundle.legs[0].entries, tuple[bytes])
    check(size <= MAX_UPLOAD_BYTES, Reason.OVERSIZE)

    end = offset + len(part)
    check(end == size or (end < size and len(part) % MAX_VALUE_BYTES == 0), Reason.MALFORMED)


def _check_control(bundle: Bundle, genesis: Genesis) -> None:
    """Check that a test control is a well-formed system item that suits the network (A44b)."""
    _check_system_item(bundle)
    check_control_rules(read_control(bundle), genesis)


def check_control_rules(control: Control | Fragment, genesis: Genesis) -> None:
    """Check that a test control suits the network: its L1, its EVM rollups and its limit on gas (A44b)."""
    if isinstance(control, TakeSnapshot | RestoreSnapshot | EditAccounts | Reset):
        check(genesis.l1 is None, Reason.UNKNOWN_KIND)
    if isinstance(control, EditAccounts | EditChain):
        evm_rollups = [rollup.id for rollup in genesis.rollups if rollup.is_embedded_evm]
        check(control.rollup in evm_rollups, Reason.UNKNOWN_ROLLUP)
    if isinstance(control, EditChain) and control.gas_limit is not None:
        check(control.gas_limit <= genesis.parameters.evm_max_item_gas, Reason.OVERSIZE)


def _check_system_item(bundle: Bundle) -> None:
    """Check that a system item is one operation of its payer, whose only conditions are windows (A27b)."""
    leg = bundle.legs[0]
    check(len(bundle.legs) == 1 and not bundle.deps and not bundle.no_verdict, Reason.MALFORMED)
    check(leg.signer == bundle.payer and len(leg.operations) == 1 and leg.access is None, Reason.MALFORMED)
    check(all(isinstance(condition, HeightWindow | TimeWindow) for condition in leg.conditions), Reason.MALFORMED)


def _check_encrypted_bundle(leg: Leg, max_gas: int) -> None:
    """Check that an encrypted bundle has an allowed declared gas, no conditions, and one or two ciphertexts (H4)."""
    (gas,) = convert(leg.operations[0].arguments, tuple[U64])
    check(gas <= max_gas and not leg.conditions and len(leg.entries) in (1, 2), Reason.MALFORMED)


def _check_balance(bundle: Bundle) -> None:
    """Check that a bundle mints exactly as much of each asset as it burns (A20)."""
    burned: Counter[tuple[str, OutputReference | None]] = Counter()
    minted: Counter[tuple[str, OutputReference | None]] = Counter()
    for leg in bundle.legs:
        for operation in leg.operations:
            if operation.name == "burn":
                _add_amount(burned, operation, argument_count=2)
            elif operation.name == "mint":
                _add_amount(minted, operation, argument_count=3)
    check(burned == minted, Reason.UNBALANCED)


def _add_amount(totals: Counter[tuple[str, OutputReference | None]], operation: Operation, argument_count: int) -> None:
    """Add the amount of burn(asset, amount) or mint(asset, to, amount) to the totals that must balance (A20).

    A reference has no value yet, so its occurrences are counted apart from the known amounts.
    """
    check(len(operation.arguments) == argument_count, Reason.UNBALANCED)
    asset, *_, amount = operation.arguments
    if isinstance(asset, str) and isinstance(amount, int):
        totals[asset, None] += amount
    elif isinstance(asset, str) and isinstance(amount, OutputReference):
        totals[asset, amount] += 1
    else:
        raise RejectedError(Reason.UNBALANCED)


def _flows_back(bundle: Bundle, rollup: RollupId) -> bool:
    """Return whether references lead from the rollup through other rollups back to it (A15b)."""
    flows = set()
    for leg in bundle.legs:
        for reference in leg.references:
            source = bundle.legs[reference.leg].rollup
            if source != leg.rollup:
                flows.add((source, leg.rollup))

    reached: set[RollupId] = set()
    for _ in bundle.legs:  # No path needs more steps than there are legs.
        reached |= {target for source, target in flows if source == rollup or source in reached}
    return rollup in reached


def _check_wrapper(bundle: Bundle, genesis: Genesis) -> None:
    """Apply the stateless checks of a wrapper, which depend on whether it is plain and whether it is opaque (A36b)."""
    embedded = {rollup.id for rollup in genesis.rollups if rollup.is_embedded_evm}
    check(not embedded.issuperset(bundle.rollups), Reason.UNKNOWN_ROLLUP)
    check(sum(leg.gas for leg in bundle.legs) <= wrappers.MAX_WRAPPER_GAS, Reason.OVERSIZE)

    is_opaque = wrappers.is_opaque(bundle, genesis)
    if wrappers.is_plain(bundle):
        _check_plain_wrapper(bundle, genesis, is_opaque)
    elif is_opaque:
        _check_opaque_legs(bundle)
    else:
        _check_bound_wrapper(bundle, genesis)


def _check_plain_wrapper(bundle: Bundle, genesis: Genesis, is_opaque: bool) -> None:
    """Check that a plain wrapper is one unconditional leg of its payer that declares enough gas (A36b, step 4)."""
    leg = bundle.legs[0]
    if is_opaque:
        check(leg.gas >= sum(wrappers.compute_entry_gas(entry) for entry in leg.entries), Reason.MALFORMED)
    else:
        transactions = _check_entries(bundle, genesis)
        check(leg.gas == sum(wrapped.transaction.gas for wrapped in transactions), Reason.MALFORMED)

    check(len(bundle.legs) == 1 and not bundle.deps, Reason.MALFORMED)
    check(leg.signer == bundle.payer and not leg.conditions and leg.access is None, Reason.MALFORMED)
    check(bundle.no_verdict, Reason.MALFORMED)


def _check_opaque_legs(bundle: Bundle) -> None:
    """Check the Ethereum legs of an opaque wrapper that is not plain, without decoding their entries (A36b, step 5)."""
    legs = [leg for leg in bundle.legs if leg.gas > 0]
    message_count = sum(len(leg.entries) - 1 for leg in legs)
    check(message_count <= MAX_MESSAGES, Reason.MALFORMED)

    for leg in legs:
        _check_ethereum_leg(bundle, leg, is_external=True)
        check(leg.gas >= wrappers.compute_entry_gas(leg.entries[0]), Reason.MALFORMED)


def _check_ethereum_leg(bundle: Bundle, leg: Leg, is_external: bool) -> None:
    """Check the signer, time window and access set of an Ethereum leg in a wrapper that is not plain (A36b, step 5)."""
    # The window ends with the last millisecond of the second `valid_until`.
    window = TimeWindow(low_ms=0, high_ms=1_000 * wrappers.get_valid_until(bundle) + 999)
    expected_access = None if is_external else ()  # An embedded leg declares an empty access set.
    check(leg.signer == bundle.payer, Reason.MALFORMED)
    check(leg.conditions == (window,), Reason.MALFORMED)
    check(leg.access == expected_access, Reason.MALFORMED)


def judge_entries(bundle: Bundle, genesis: Genesis) -> FailureReason:
    """Return the reason for the executors' NO on an invalid wrapper, or `NO_FAILURE` for any other (A36g)."""
    if wrappers.is_plain(bundle) or not wrappers.is_opaque(bundle, genesis):
        return NO_FAILURE

    try:
        _check_bound_wrapper(bundle, genesis)
    except DecodeError, RejectedError:
        first = next(index for index, leg in enumerate(bundle.legs) if leg.gas > 0)
        return f"INVALID_WRAPPER@legs[{first}]"
    return NO_FAILURE


def _check_entries(bundle: Bundle, genesis: Genesis) -> list[wrappers.WrappedTransaction]:
    """Decode a wrapper's transactions, and return them unless one has a defect (A36b, steps 2 and 3)."""
    transactions = wrappers.list_transactions(bundle, genesis)
    for wrapped in transactions:
        reason = wrappers.find_defect(wrapped.transaction, genesis.get_rollup(wrapped.rollup), bundle, genesis)
        if reason is not None:
            raise RejectedError(reason)
    return transactions


def _check_bound_wrapper(bundle: Bundle, genesis: Genesis) -> None:
    """Check the entries, the legs and the binding of a wrapper that is not plain (A36b, steps 2, 3, 5 and 6)."""
    transactions = _check_entries(bundle, genesis)
    _check_declarations(bundle, transactions, genesis)

    legs = [wrapped.transaction for wrapped in transactions]
    _check_nonces(legs)

    other_legs = [(index, leg) for index, leg in enumerate(bundle.legs) if leg.gas == 0]
    terms = EvmTerms(wrappers.get_valid_until(bundle))
    binding = compute_binding(genesis.network_id, terms, legs, extra=wrappers.compute_extra(other_legs))
    check(all(is_sole_marker(leg.markers, binding) for leg in legs), Reason.BAD_BINDING)


def _check_declarations(bundle: Bundle, transactions: Sequence[wrappers.WrappedTransaction], genesis: Genesis) -> None:
    """Check that a wrapper's messages are distinct and reach a later leg, and its legs' declared gas (A36b, step 5)."""
    keys = []
    for wrapped in transactions:
        keys += [key for key, _ in wrapped.messages]
    check(len(keys) <= MAX_MESSAGES and len(set(keys)) == len(keys), Reason.MALFORMED)

    in_transit: list[Message] = []
    for wrapped in transactions:
        leg = bundle.legs[wrapped.position]
        rollup = genesis.get_rollup(wrapped.rollup)
        _check_ethereum_leg(bundle, leg, is_external=bool(rollup.executors))

        arriving = [message for message in in_transit if message.chain_id == rollup.chain_id]
        in_transit = [message for message in in_transit if message.chain_id != rollup.chain_id]
        in_transit += [message for _, message in wrapped.messages]

        gas = wrapped.transaction.gas
        if rollup.vm == GETH_VM:
            gas += sum(wrappers.compute_delivery_gas(message) for message in arriving)
            if wrapped.messages:
                gas += wrappers.PERMIT_GAS
        check(leg.gas == gas, Reason.MALFORMED)

    check(not in_transit, Reason.MALFORMED)


def _check_nonces(legs: Sequence[Transaction]) -> None:
    """Check that the Ethereum nonces of each sender on each rollup are consecutive within a bundle (A29, A36b)."""
    next_nonces: dict[tuple[int | None, bytes], int] = {}
    for leg in legs:
        account = (leg.chain_id, leg.sender)
        if account in next_nonces:
            check(leg.nonce == next_nonces[account], Reason.BAD_BINDING)
        next_nonces[account] = leg.nonce + 1


def check_transactions(raws: Sequence[bytes], terms: EvmTerms, genesis: Genesis) -> EvmBundle:
    """Apply the stateless checks to signed Ethereum transactions, and return them with their rollups (A29)."""
    # 1. Each transaction is well-formed and signed.
    may_impersonate = genesis.is_development and genesis.l1 is None
    limits_initcode = not genesis.is_development
    legs = tuple(decode_transaction(raw, may_impersonate, limits_initcode) for raw in raws)

    # 2. Each names an embedded EVM rollup, and has an allowed gas limit, fee and type.
    embedded = [rollup for rollup in genesis.rollups if rollup.is_embedded_evm]
    rollups: dict[int | None, RollupId] = {rollup.chain_id: rollup.id for rollup in embedded}
    chain_ids = [_get_chain_id(leg, terms, genesis) for leg in legs]
    total_gas = 0
    for leg, chain_id in zip(legs, chain_ids, strict=True):
        total_gas += leg.gas
        check(chain_id in rollups, Reason.WRONG_CHAIN)
        check(total_gas <= genesis.parameters.evm_max_item_gas, Reason.OVERSIZE)
        check(leg.max_fee >= MIN_BASE_FEE or genesis.is_development, Reason.UNDERPRICED)
        check(leg.type != SET_CODE_TYPE or terms.valid_until == 0, Reason.BAD_BINDING)

    # 3. Each condition names such a rollup too.
    check(all(condition.chain_id in rollups for condition in terms.conditions), Reason.WRONG_CHAIN)

    # 4. The transactions are bound to the item.
    _check_nonces(legs)
    check(is_bound(genesis.network_id, terms, legs), Reason.BAD_BINDING)
    return EvmBundle(terms, legs, tuple(rollups[chain_id] for chain_id in chain_ids))


def _get_chain_id(transaction: Transaction, terms: EvmTerms, genesis: Genesis) -> int | None:
    """Return a transaction's chain id, which on a development network a plain one can leave to a condition (A43).

    Return None if neither names a chain.
    """
    if transaction.chain_id is None and genesis.is_development and terms.valid_until == 0 and terms.conditions:
        return terms.conditions[0].chain_id
    return transaction.chain_id
