"""The stateless checks of an item, in their order of precedence (objects.md, "Stateless checks")."""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated, Any

from sequencer_spec import wrappers
from sequencer_spec.encoding import U64, DecodeError, InvalidError, Range, convert, decode, decode_value
from sequencer_spec.ethereum import MIN_BASE_FEE, EvmTerms, Transaction, compute_binding, decode_transaction, is_bound
from sequencer_spec.evm_mailbox import Message
from sequencer_spec.signatures import decode_signers, verify
from sequencer_spec.types import inbox
from sequencer_spec.types.attestation import (
    Attestation,
    ExecutorBitmap,
    ExecutorCertificate,
    ExecutorSignatures,
    ListDifferences,
)
from sequencer_spec.types.bundle import Bundle, HeightWindow, Leg, OutputReference, TimeWindow
from sequencer_spec.types.control import (
    Control,
    EditAccounts,
    EditChain,
    Part,
    Reset,
    RestoreSnapshot,
    TakeSnapshot,
    read_control,
)
from sequencer_spec.types.directory import ExecutorKey, RollupRequest
from sequencer_spec.types.encryption import compute_payer_marker, get_declared_gas
from sequencer_spec.types.genesis import DATA_VM, EVM_VM, GETH_VM, Genesis, Security
from sequencer_spec.types.item import CertifiedRange, CheckedEntry, CheckedItem, EvmBundle, SignedBundle
from sequencer_spec.types.outcome import Reason, Rejection
from sequencer_spec.types.primitives import MAX_ITEM_BYTES, MAX_LEGS, MAX_VALUE_BYTES, Digest, RollupId
from sequencer_spec.types.staking import Accusation, L1Offence, Offence, Registration
from sequencer_spec.types.uploads import MAX_UPLOAD_BYTES


class RejectedError(Exception):
    """A stateless check has failed for this reason."""

    def __init__(self, reason: Reason) -> None:
        self.reason = reason


def check(condition: object, reason: Reason) -> None:
    """Reject the item unless the condition holds."""
    if not condition:
        raise RejectedError(reason)


def check_item(item: bytes, genesis: Genesis, marker: Digest | None = None) -> CheckedItem:
    """Return the decoded item, or the reason of the first check that it fails (A3). A plaintext has a `marker`."""
    try:
        check(len(item) <= MAX_ITEM_BYTES, Reason.OVERSIZE)
        check(len(item) >= 2 and item[0] == 0x93 and item[1] < 0x80, Reason.MALFORMED)
        check(item[1] in (1, 2, 3, 4, 7, 8, 9, 10), Reason.UNKNOWN_KIND)
        return _check_array(decode_value(item), genesis, marker)
    except DecodeError:
        return Rejection(Reason.MALFORMED)
    except RejectedError as error:
        return Rejection(error.reason)


def _check_array(value: Any, genesis: Genesis, marker: Digest | None) -> CheckedItem:
    match value[0]:
        case 1:
            signed: SignedBundle = convert(value, SignedBundle)
            check_bundle(signed.bundle, genesis)
            _check_signatures(signed.bundle.signers, signed.bundle.signing_bytes, signed.signatures)
            if signed.bundle.is_system:
                _check_system_argument(signed.bundle, genesis)
            return signed
        case 2 | 3 | 4 | 10:
            layout = tuple[U64, tuple[tuple[Any, ...], ExecutorBitmap, ListDifferences], ExecutorSignatures]
            kind, (fields, bitmap, differences), signatures = convert(value, layout)
            attestation = convert((kind, *fields), Attestation)
            certificate = ExecutorCertificate(attestation, decode_signers(bitmap), signatures, differences)
            certificate.check_differences()
            check_certificate(certificate, genesis)
            return certificate
        case 8:
            return _check_inbox_item(convert(value, inbox.InboxItem), genesis)
        case 9:
            accusation: Accusation = convert(value, tuple[U64, Accusation, tuple[()]])[1]
            _check_offence(accusation.offence, genesis)
            return accusation
        case _:
            _, terms, raws = convert(value, tuple[U64, EvmTerms, Annotated[tuple[bytes, ...], Range(1, MAX_LEGS)]])
            bundle = check_transactions(raws, terms, genesis)
            markers = [(marker,)] if marker else []
            check(all(leg.payer_markers == markers for leg in bundle.transactions), Reason.BAD_BINDING)
            return bundle


def _check_system_argument(bundle: Bundle, genesis: Genesis) -> None:
    """K2, K3, A51, A52."""
    name, arguments = bundle.legs[0].operations[0].name, bundle.legs[0].operations[0].arguments
    if name not in ("set_keys", "accuse", "register", "set_executor"):
        return
    (data,) = convert(arguments, tuple[bytes])
    if name == "accuse":
        _check_offence(decode(data, Offence), genesis)
    elif name == "register":
        decode(data, RollupRequest)
    elif name == "set_executor":
        _check_verifies(partial(decode(data, ExecutorKey).verify, genesis.network_id, bundle.payer))
    else:
        _check_verifies(partial(decode(data, Registration).verify, genesis.network_id, bundle.payer))


def _check_offence(offence: Offence, genesis: Genesis) -> None:
    check(not isinstance(offence, L1Offence) or offence.is_for(genesis.l1), Reason.WRONG_CHAIN)
    _check_verifies(partial(offence.verify, genesis.hash))


def _check_verifies(verify_signatures: Callable[[], None]) -> None:
    try:
        verify_signatures()
    except InvalidError:
        raise RejectedError(Reason.BAD_SIGNATURE) from None


def _check_inbox_item(item: inbox.InboxItem, genesis: Genesis) -> CertifiedRange:
    """B4."""
    body = item.body
    check(genesis.l1 is not None, Reason.UNKNOWN_KIND)
    for entry in body.entries:
        inbox.check_entry(entry)
    _check_signatures(body.signers, body.compute_signing_bytes(genesis.hash), item.signatures)
    items: list[tuple[bytes, CheckedEntry]] = []
    for index, entry in enumerate(body.entries, body.first_index):
        if entry[0] == inbox.FORCED_ITEM:
            items.append((entry[21:], check_forced_item(entry[21:], genesis)))
        else:
            exists = int.from_bytes(entry[21:25]) in {rollup.id for rollup in genesis.rollups}
            items.append((entry, inbox.ListedEntry(index, entry, has_leg=entry[0] == inbox.DEPOSIT and exists)))
    return CertifiedRange(body, tuple(items))


def check_forced_item(item: bytes, genesis: Genesis) -> SignedBundle | EvmBundle | Rejection:
    """B8."""
    if item[:2] not in (b"\x93\x01", b"\x93\x07"):
        return Rejection(Reason.UNKNOWN_KIND)
    checked = check_item(item, genesis)
    if isinstance(checked, EvmBundle) and sum(leg.gas for leg in checked.transactions) > inbox.MAX_FORCED_GAS:
        return Rejection(Reason.OVERSIZE)
    legs = [leg for leg in checked.bundle.legs if leg.gas] if isinstance(checked, SignedBundle) else []
    if sum(leg.gas for leg in legs) > inbox.MAX_FORCED_GAS:
        return Rejection(Reason.OVERSIZE)
    if not all(genesis.get_rollup(leg.rollup).executors for leg in legs):
        return Rejection(Reason.UNKNOWN_ROLLUP)
    if isinstance(checked, SignedBundle) and checked.bundle.is_encrypted:
        return Rejection(Reason.UNKNOWN_KIND)
    assert isinstance(checked, SignedBundle | EvmBundle | Rejection)
    return checked


def check_mined_item(item: bytes, genesis: Genesis) -> CheckedItem | None:
    """Return an item that a control names, or None if it is left out of the block (A44)."""
    try:
        check(item[:2] == b"\x93\x07", Reason.UNKNOWN_KIND)
        return _check_array(decode_value(item), genesis, None)
    except (DecodeError, RejectedError):
        return None


def check_plaintext(item: bytes, encrypted: Bundle, genesis: Genesis) -> CheckedItem:
    """H5."""
    if item[:2] not in (b"\x93\x01", b"\x93\x07"):
        return Rejection(Reason.UNKNOWN_KIND)
    checked = check_item(item, genesis, compute_payer_marker(encrypted))
    if isinstance(checked, EvmBundle) and sum(leg.gas for leg in checked.transactions) > get_declared_gas(encrypted):
        return Rejection(Reason.OVERSIZE)
    if isinstance(checked, SignedBundle):
        inner = checked.bundle
        is_mixed = any(leg.gas and not genesis.get_rollup(leg.rollup).executors for leg in inner.legs)
        if inner.is_system or (is_mixed and (inner.decide_within > 0 or not inner.no_wait)):
            return Rejection(Reason.UNKNOWN_ROLLUP)
        if (inner.payer, inner.nonce_key, inner.sequence) != (encrypted.payer, encrypted.nonce_key, encrypted.sequence):
            return Rejection(Reason.BAD_BINDING)
        if (gas := sum(leg.gas for leg in inner.legs)) > get_declared_gas(encrypted):
            return Rejection(Reason.OVERSIZE)
        has_transactions = gas and not judge_entries(inner, genesis)
        wrapped = wrappers.list_transactions(inner, genesis) if has_transactions else []
        if not all(each.transaction.payer_markers for each in wrapped):
            return Rejection(Reason.BAD_BINDING)
    return checked


def _check_signatures(keys: Sequence[bytes], message: bytes, signatures: Sequence[bytes]) -> None:
    check(len(signatures) == len(keys), Reason.BAD_SIGNATURE)
    for key, signature in zip(keys, signatures, strict=True):
        check(verify(key, message, signature), Reason.BAD_SIGNATURE)


def check_certificate(certificate: ExecutorCertificate, genesis: Genesis) -> None:
    """Raise `RejectedError` unless f + 1 of the rollup's executors signed the attestation (A9)."""
    check(certificate.attestation.rollup in _get_external_rollups(genesis), Reason.UNKNOWN_ROLLUP)
    rollup, signers = genesis.get_rollup(certificate.attestation.rollup), certificate.signers
    check(len(signers) >= rollup.executor_threshold and max(signers) < len(rollup.executors), Reason.BAD_SIGNATURE)
    check(len(certificate.signatures) == len(signers), Reason.BAD_SIGNATURE)
    messages = certificate.list_signing_bytes(genesis.hash)
    for signer, message, signature in zip(signers, messages, certificate.signatures, strict=True):
        check(verify(rollup.executors[signer].public_key, message, signature), Reason.BAD_SIGNATURE)


def _get_external_rollups(genesis: Genesis) -> set[RollupId]:
    return {rollup.id for rollup in genesis.rollups if rollup.executors}


def check_bundle(bundle: Bundle, genesis: Genesis) -> None:
    """Raise `RejectedError` or `DecodeError` if a bundle fails a check other than that of its signatures."""
    vms, external = {rollup.id: rollup.vm for rollup in genesis.rollups}, _get_external_rollups(genesis)
    check(bundle.network_id == genesis.network_id, Reason.WRONG_CHAIN)
    if bundle.is_control:
        _check_control(bundle, genesis)
        return
    if bundle.is_upload:
        _check_part(bundle, genesis)
        return
    if bundle.is_encrypted:
        _check_encrypted_bundle(bundle.legs[0], genesis.parameters.evm_max_item_gas)
    else:
        for leg in bundle.legs:
            check((vms.get(leg.rollup) in (EVM_VM, GETH_VM)) == bool(leg.gas), Reason.UNKNOWN_ROLLUP)
            check(vms.get(leg.rollup) == DATA_VM or leg.gas or not leg.entries, Reason.UNKNOWN_ROLLUP)
    if any(leg.gas for leg in bundle.legs):
        _check_wrapper(bundle, genesis)
        if wrappers.get_valid_until(bundle) == 0:
            _check_secured_legs(bundle, genesis)
            return
    if bundle.is_system:
        _check_system_item(bundle)
        check(not bundle.legs[0].references, Reason.BAD_REFERENCE)
        return
    check(all(leg.rollup in vms for leg in bundle.legs), Reason.UNKNOWN_ROLLUP)
    is_external = any(leg.rollup in external for leg in bundle.legs)
    is_timely = bundle.decide_within >= genesis.min_decide_within if is_external else bundle.decide_within == 0
    may_escape = len(bundle.rollups) == 1 and bundle.rollups[0] in genesis.secured_rollups and not bundle.deps
    check(is_timely or (may_escape and bundle.decide_within == 0), Reason.BAD_DECIDE_WITHIN)
    for index, leg in enumerate(bundle.legs):
        check(all(each.leg < index and not bundle.legs[each.leg].gas for each in leg.references), Reason.BAD_REFERENCE)
        destinations = [value for each in leg.operations if each.name == "send" for value in each.arguments[:1]]
        check(not any(isinstance(each, OutputReference) for each in destinations), Reason.BAD_REFERENCE)
    _check_balance(bundle)
    check(not any(_flows_back(bundle, rollup) for rollup in external), Reason.BAD_REFERENCE)
    if is_external:
        check(all(leg.access is not None or leg.rollup in external for leg in bundle.legs), Reason.ACCESS_REQUIRED)
    _check_secured_legs(bundle, genesis)
    sends = [each.arguments[:1] for leg in bundle.legs for each in leg.operations if each.name == "send"]
    for rollup in genesis.secured_rollups:  # W4
        limit = 5 if genesis.get_rollup(rollup).security is Security.VALIDITY else 250
        check(sends.count((rollup,)) <= limit, Reason.OVERSIZE)


def _check_secured_legs(bundle: Bundle, genesis: Genesis) -> None:
    """W3."""
    secured = genesis.secured_rollups
    for index, leg in enumerate(bundle.legs):
        check(leg.rollup not in secured or all(each.name != "burn" for each in leg.operations), Reason.NOT_FINAL)
        users = {other.rollup for other in bundle.legs for each in other.references if each.leg == index}
        check(leg.rollup not in secured or users <= {leg.rollup}, Reason.NOT_FINAL)
        if leg.rollup in secured and genesis.get_rollup(leg.rollup).security is Security.VALIDITY:
            _check_payment(bundle, leg)
    if secured and any(leg.gas for leg in bundle.legs) and not wrappers.is_opaque(bundle, genesis):
        chain_ids = {genesis.get_rollup(rollup).chain_id for rollup in secured}
        for _, rollup, _, messages in wrappers.list_transactions(bundle, genesis):
            check(not any(rollup in secured or each.chain_id in chain_ids for _, each in messages), Reason.NOT_FINAL)
        if wrappers.get_valid_until(bundle) == 0 and bundle.rollups[0] in secured:
            check(len(bundle.legs[0].entries) == 1, Reason.MALFORMED)


def _check_payment(bundle: Bundle, leg: Leg) -> None:
    """Z1."""
    check(sum(each.rollup == leg.rollup for each in bundle.legs) == len(leg.operations) == 1, Reason.MALFORMED)
    check(all(isinstance(each, HeightWindow | TimeWindow) for each in leg.conditions), Reason.MALFORMED)
    name, arguments = leg.operations[0].name, leg.operations[0].arguments
    forms = {"transfer": (str, bytes), "mint": (str, bytes), "send": (int, str, bytes), "withdraw": (bytes,)}
    check(tuple(map(type, arguments[:-1])) == forms.get(name), Reason.MALFORMED)
    amount, least = arguments[-1], 1_000_000 if name == "withdraw" else 1
    check(
        isinstance(amount, OutputReference) or (isinstance(amount, int) and least <= amount < 2**62), Reason.MALFORMED
    )


def _check_part(bundle: Bundle, genesis: Genesis) -> None:
    """W8."""
    _check_system_item(bundle)
    check(genesis.secured_rollups, Reason.UNKNOWN_KIND)
    size, offset = convert(bundle.legs[0].operations[0].arguments, tuple[U64, U64])
    (part,) = convert(bundle.legs[0].entries, tuple[bytes])
    check(size <= MAX_UPLOAD_BYTES, Reason.OVERSIZE)
    end = offset + len(part)
    check(end == size or (end < size and len(part) % MAX_VALUE_BYTES == 0), Reason.MALFORMED)


def _check_control(bundle: Bundle, genesis: Genesis) -> None:
    """A44."""
    _check_system_item(bundle)
    check(genesis.is_development, Reason.UNKNOWN_KIND)
    check_control_rules(read_control(bundle), genesis)


def check_control_rules(control: Control | Part, genesis: Genesis) -> None:
    """Apply the checks of A44 that follow that of the form."""
    if isinstance(control, TakeSnapshot | RestoreSnapshot | EditAccounts | Reset):
        check(genesis.l1 is None, Reason.UNKNOWN_KIND)
    if isinstance(control, EditAccounts | EditChain):
        evms = [rollup.id for rollup in genesis.rollups if rollup.vm == EVM_VM and not rollup.executors]
        check(control.rollup in evms, Reason.UNKNOWN_ROLLUP)
    if isinstance(control, EditChain) and control.gas_limit is not None:
        check(control.gas_limit <= genesis.parameters.evm_max_item_gas, Reason.OVERSIZE)


def _check_system_item(bundle: Bundle) -> None:
    """A27."""
    leg = bundle.legs[0]
    check(len(bundle.legs) == 1 and not bundle.deps and bundle.decide_within == 0, Reason.MALFORMED)
    check(leg.signer == bundle.payer and len(leg.operations) == 1 and leg.access is None, Reason.MALFORMED)
    check(all(isinstance(condition, HeightWindow | TimeWindow) for condition in leg.conditions), Reason.MALFORMED)


def _check_encrypted_bundle(leg: Leg, max_gas: int) -> None:
    """H4."""
    (gas,) = convert(leg.operations[0].arguments, tuple[U64])
    check(gas <= max_gas and not leg.conditions and len(leg.entries) in (1, 2), Reason.MALFORMED)


def _check_balance(bundle: Bundle) -> None:
    """A20. A reference has no value yet, so each occurrence counts as one unit of an unknown amount."""
    surplus: Counter[tuple[str, OutputReference | None]] = Counter()
    for operation in (operation for leg in bundle.legs for operation in leg.operations):
        sign = 1 if operation.name == "burn" else -1
        match operation.name, *operation.arguments:
            case ("burn", str(asset), int(amount)) | ("mint", str(asset), _, int(amount)):
                surplus[asset, None] += sign * amount
            case ("burn", str(asset), OutputReference() as output) | (
                "mint",
                str(asset),
                _,
                OutputReference() as output,
            ):
                surplus[asset, output] += sign
            case ("burn" | "mint", *_):
                raise RejectedError(Reason.UNBALANCED)
            case _:
                pass
    check(not any(surplus.values()), Reason.UNBALANCED)


def _flows_back(bundle: Bundle, rollup: RollupId) -> bool:
    """Return whether references lead from the rollup through other rollups back to it (A15)."""
    flows = {(bundle.legs[reference.leg].rollup, leg.rollup) for leg in bundle.legs for reference in leg.references}
    reached: set[RollupId] = set()
    for _ in bundle.legs:
        reached |= {target for source, target in flows if source != target and source in {rollup, *reached}}
    return rollup in reached


def _check_wrapper(bundle: Bundle, genesis: Genesis) -> None:
    """A36."""
    embedded = {rollup.id for rollup in genesis.rollups if rollup.vm == EVM_VM and not rollup.executors}
    check(not embedded.issuperset(bundle.rollups), Reason.UNKNOWN_ROLLUP)
    check(sum(leg.gas for leg in bundle.legs) <= wrappers.MAX_WRAPPER_GAS, Reason.OVERSIZE)
    is_opaque = wrappers.is_opaque(bundle, genesis)
    if wrappers.get_valid_until(bundle):
        if is_opaque:
            _check_opaque_legs(bundle)
        else:
            _check_bound_wrapper(bundle, _check_entries(bundle, genesis), genesis)
        return
    first = bundle.legs[0]
    if is_opaque:
        check(first.gas >= sum(map(wrappers.compute_entry_gas, first.entries)), Reason.MALFORMED)
    else:
        check(first.gas == sum(leg.transaction.gas for leg in _check_entries(bundle, genesis)), Reason.MALFORMED)
    check(len(bundle.legs) == 1 and not bundle.deps, Reason.MALFORMED)
    check((first.signer, first.conditions, first.access) == (bundle.payer, (), None), Reason.MALFORMED)
    check(bundle.decide_within == 0, Reason.BAD_DECIDE_WITHIN)


def _check_opaque_legs(bundle: Bundle) -> None:
    """Apply the checks that replace steps 5 and 6 of A36 for an opaque wrapper."""
    legs = [leg for leg in bundle.legs if leg.gas]
    window = TimeWindow(0, 1_000 * wrappers.get_valid_until(bundle) + 999)
    check(sum(len(leg.entries) - 1 for leg in legs) <= 16, Reason.MALFORMED)
    for leg in legs:
        check((leg.signer, leg.conditions, leg.access) == (bundle.payer, (window,), None), Reason.MALFORMED)
        check(leg.gas >= wrappers.compute_entry_gas(leg.entries[0]), Reason.MALFORMED)


def judge_entries(bundle: Bundle, genesis: Genesis) -> str:
    """Return the reason for the executors' NO on an invalid wrapper, or an empty string for any other (A36)."""
    if wrappers.get_valid_until(bundle) == 0 or not wrappers.is_opaque(bundle, genesis):
        return ""
    try:
        _check_bound_wrapper(bundle, _check_entries(bundle, genesis), genesis)
    except (DecodeError, RejectedError):
        first = next(index for index, leg in enumerate(bundle.legs) if leg.gas)
        return f"INVALID_WRAPPER@legs[{first}]"
    return ""


def _check_entries(bundle: Bundle, genesis: Genesis) -> list[wrappers.WrappedTransaction]:
    """Return a wrapper's transactions if they pass steps 2 and 3 of A36."""
    wrapped = wrappers.list_transactions(bundle, genesis)
    for _, rollup, transaction, _ in wrapped:
        if reason := wrappers.find_defect(transaction, genesis.get_rollup(rollup), bundle, genesis):
            raise RejectedError(reason)
    return wrapped


def _check_bound_wrapper(bundle: Bundle, wrapped: Sequence[wrappers.WrappedTransaction], genesis: Genesis) -> None:
    """Steps 5 and 6 of A36."""
    keys, valid_until = [key for each in wrapped for key, _ in each.messages], wrappers.get_valid_until(bundle)
    check(len(set(keys)) == len(keys) <= 16, Reason.MALFORMED)
    waiting: list[Message] = []
    for position, rollup_id, transaction, messages in wrapped:
        leg, rollup = bundle.legs[position], genesis.get_rollup(rollup_id)
        arriving = [each for each in waiting if each.chain_id == rollup.chain_id]
        waiting = [each for each in waiting if each not in arriving] + [message for _, message in messages]
        courier_gas = sum(map(wrappers.compute_delivery_gas, arriving)) + wrappers.PERMIT_GAS * bool(messages)
        gas = transaction.gas + courier_gas * (rollup.vm == GETH_VM)
        window, access = TimeWindow(0, 1_000 * valid_until + 999), None if rollup.executors else ()
        found = leg.signer, leg.conditions, leg.access, leg.gas
        check(found == (bundle.payer, (window,), access, gas), Reason.MALFORMED)
    check(not waiting, Reason.MALFORMED)
    legs = [each.transaction for each in wrapped]
    _check_nonces(legs)
    extra = wrappers.compute_extra([(index, leg) for index, leg in enumerate(bundle.legs) if not leg.gas])
    binding = compute_binding(genesis.network_id, EvmTerms(valid_until), legs, extra)
    check(all(leg.markers == [(binding,)] for leg in legs), Reason.BAD_BINDING)


def _check_nonces(legs: Sequence[Transaction]) -> None:
    next_nonces: dict[tuple[int | None, bytes], int] = {}
    for leg in legs:
        check(next_nonces.get((leg.chain_id, leg.sender), leg.nonce) == leg.nonce, Reason.BAD_BINDING)
        next_nonces[leg.chain_id, leg.sender] = leg.nonce + 1


def check_transactions(raws: Sequence[bytes], terms: EvmTerms, genesis: Genesis) -> EvmBundle:
    """Apply the four steps of A29."""
    embedded = (rollup for rollup in genesis.rollups if rollup.vm == EVM_VM and not rollup.executors)
    rollups: dict[int | None, RollupId] = {rollup.chain_id: rollup.id for rollup in embedded}
    may_impersonate = genesis.is_development and genesis.l1 is None
    legs = tuple(
        decode_transaction(raw, may_impersonate=may_impersonate, limits_initcode=not genesis.is_development)
        for raw in raws
    )
    chain_ids = [leg.chain_id for leg in legs]
    if genesis.is_development and terms.valid_until == 0 and terms.conditions:  # A43
        chain_ids = [terms.conditions[0].chain_id if each is None else each for each in chain_ids]
    for index, leg in enumerate(legs):
        check(chain_ids[index] in rollups, Reason.WRONG_CHAIN)
        check(sum(each.gas for each in legs[: index + 1]) <= genesis.parameters.evm_max_item_gas, Reason.OVERSIZE)
        check(leg.max_fee >= MIN_BASE_FEE or genesis.is_development, Reason.UNDERPRICED)
        check(leg.type != 4 or terms.valid_until == 0, Reason.BAD_BINDING)
    check(all(condition.chain_id in rollups for condition in terms.conditions), Reason.WRONG_CHAIN)
    _check_nonces(legs)
    check(is_bound(genesis.network_id, terms, legs), Reason.BAD_BINDING)
    return EvmBundle(terms, legs, tuple(rollups[chain_id] for chain_id in chain_ids))
