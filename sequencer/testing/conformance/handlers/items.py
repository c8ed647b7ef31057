"""The handlers for the stateless checks of items, and for what bundles cost."""

from collections import Counter

from sequencer.api.encoding import to_hex
from sequencer.execution.atomicity.meters import Meters, make_meter_rules
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode
from sequencer.protocol.crypto.signatures import verify_ed25519, verify_ed25519_batch
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.deferred_checks import DeferredChecks
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.fees import compute_step_fee, list_usage
from sequencer.protocol.items.inbox_checks import check_forced_item
from sequencer.protocol.items.item import CheckedItem, check_item, compute_item_id, get_item_kind
from sequencer.protocol.items.outcome import Rejection
from sequencer.protocol.items.plaintext_checks import check_plaintext
from sequencer.protocol.pricing import Resource
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.testing.conformance.vectors import Json, from_hex


def _check_item(given: Json) -> Json:
    item = from_hex(given["item"])
    rules = Genesis.from_bytes(from_hex(given["genesis"])).item_rules
    checks = DeferredChecks(rules, verify_ed25519_batch)  # This is how a running node checks a batch.
    checks.add(item)
    checks.verify()
    (checked,) = checks.finish()
    legs = [{"rollup": rollup, "digest": to_hex(digest)} for rollup, digest in _list_legs(checked)]
    return {**_describe(item, checked), "kind": int(get_item_kind(checked)), "legs": legs}


def _check_limits(given: Json) -> Json:
    item = from_hex(given["item"])
    rules = Genesis.from_bytes(from_hex(given["genesis"])).item_rules
    checked: CheckedItem
    if "encrypted" in given:
        checked = check_plaintext(
            item, decode(from_hex(given["encrypted"]), Bundle, "encrypted"), rules, verify_ed25519
        )
    elif given.get("is_forced"):
        checked = check_forced_item(item, rules, verify_ed25519)
    else:
        checked = check_item(item, rules, verify_ed25519)
    transactions = checked.transactions if isinstance(checked, EvmBundle) else ()
    return {**_describe(item, checked), "senders": [to_hex(transaction.sender) for transaction in transactions]}


def _describe(item: bytes, checked: CheckedItem) -> Json:
    reason = checked.reason.value if isinstance(checked, Rejection) else None
    return {"reason": reason, "item_id": to_hex(compute_item_id(item, checked))}


def _list_legs(checked: CheckedItem) -> list[tuple[int, bytes]]:
    match checked:
        case SignedBundle(bundle) if not bundle.is_system:
            return [(leg.rollup, leg.digest) for leg in bundle.legs]
        case EvmBundle(transactions, rollups):
            return [(rollup, transaction.hash) for rollup, transaction in zip(rollups, transactions, strict=True)]
        case _:
            return []


def _measure(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    bundle = decode(from_hex(given["bundle"]), Bundle, "bundle")
    secured = genesis.item_rules.secured_kinds
    uses = Counter[str]()
    step_fees = 0
    for usage in list_usage(bundle, secured):
        step_fees += compute_step_fee(usage, secured, genesis.parameters)
        if usage.resource is not Resource.STATE:
            uses[f"{usage.namespace}/{usage.resource.value}"] += usage.amount
    return {"work": bundle.work, "excess_bytes": bundle.excess_bytes, "uses": uses, "step_fees": step_fees}


def _price_state(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    rules = make_meter_rules(genesis)
    system = Journal(StateTree())
    Meters(rules, system, genesis.time_ms).add(given["rollup"], Resource.STATE, given["bytes"])
    later = Meters(rules, system, genesis.time_ms + given["elapsed_ms"])
    return {"price": str(later.get_price(given["rollup"], Resource.STATE))}


HANDLERS = {
    "item_check": _check_item,
    "evm_item_check": _check_item,
    "item_limits": _check_limits,
    "inbox_item_check": _check_limits,
    "bundle_costs": _measure,
    "state_price": _price_state,
}
