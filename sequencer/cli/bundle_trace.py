"""Explain a `seq_getBundleReceipt` response for `sequencer bundle trace`.

Each rollup in a bundle gives a yes or no verdict. Validators compute the verdicts of embedded rollups, while those of
external rollups arrive in certificates signed by their executors. The bundle commits only if every verdict is yes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_ETHEREUM_ADDRESS_LENGTH = 42


def list_ethereum_legs(receipt: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the legs if they are Ethereum transactions."""
    return [leg for leg in receipt["legs"] or () if len(leg["signer"]) == _ETHEREUM_ADDRESS_LENGTH]


def format_steps(receipt: Mapping[str, Any]) -> list[str]:
    """Return one line for each step: ordering, dependencies, verdicts and the decision."""
    steps = []
    if (position := receipt["ordered_at"]) is not None:
        steps.append(f"height {position['height']}: ordered at index {position['index']}")
    if receipt["is_decrypted"]:
        steps.append("decrypted after its block was finalized")
    if receipt["plaintext_id"]:
        steps.append(f"decrypted to {receipt['plaintext_id']}")
    template = "leg {index} on {rollup}: transaction {leg_hash} from {signer}"
    steps += map(template.format_map, list_ethereum_legs(receipt))
    steps += [f"depends on bundle {dependency}" for dependency in receipt["deps"] or ()]
    steps += [f"{wait['rollup']} waited for the earlier bundle {wait['id']}" for wait in receipt["waited_for"]]
    embedded = {leg["rollup"]: leg for leg in receipt["legs"] or () if leg["source"] == "embedded"}
    steps += [f"{_format_verdict(leg)}, computed by the validators" for leg in embedded.values()]
    for certificate in receipt["certificates"]:
        signers = ", ".join(certificate["signers"])
        ignored = "" if certificate["accepted"] else f" (ignored: {certificate['rejection_reason']})"
        steps.append(f"height {certificate['height']}: {_format_verdict(certificate)}, signed by {signers}{ignored}")
    steps += map(format_failure, receipt["failures"])
    if receipt["decided_at"] is not None:
        steps.append(f"height {receipt['decided_at']['height']}: {receipt['status']}")
    steps.append(explain(receipt))
    if receipt["is_final"]:
        steps.append(f"Save the proof with `sequencer receipt {receipt['id']} --out FILE`.")
    return steps


def format_failure(failure: Mapping[str, Any]) -> str:
    """Describe a failed condition or operation with its expected and actual values."""
    text = "{rollup} {path}: {code}, expected {expected}, got {actual}".format_map(failure)
    # A contract chooses its revert reason, which could otherwise contain terminal escape sequences.
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in text)


def explain(receipt: Mapping[str, Any]) -> str:
    """Explain the bundle's current status in a sentence or two."""
    from sequencer.api.errors import explain_decryption_abort

    code, _, detail = (receipt["reason"] or "").partition(":")
    match receipt["status"], code:
        case "committed", _ if receipt["is_encrypted"]:
            return (
                f"The plaintext was admitted. See its outcome with `sequencer bundle trace {receipt['plaintext_id']}`."
            )
        case "aborted", _ if receipt["is_encrypted"]:
            return f"The encrypted bundle paid its fee. {explain_decryption_abort(receipt['reason'])}"
        case "inadmissible" | "expired" | "replaced", _ if receipt["is_decrypted"]:
            return explain_decryption_abort(f"BAD_PLAINTEXT:{code}")
        case "committed", _:
            return "All legs took effect."
        case "expired", _:
            return "The validity window ended before the bundle was admitted, so it had no effect."
        case "replaced", _:
            return f"{receipt['replaced_by'] or 'Another bundle'} used the same sequence number or nonce."
        case "evicted", _:
            return "The node dropped the bundle. Check its sequence number and fee balance, and send it again."
        case "inadmissible", _:
            return f"The bundle was ordered but not admitted ({code}). It had no effect and can be sent again."
        case "pending", _ if receipt["ordered_at"] is None:
            return "The bundle is waiting to be ordered."
        case "pending", _:
            deadline = "" if receipt["deadline"] is None else f" until height {receipt['deadline']}"
            return f"The bundle is waiting for a verdict{deadline}."
        case _, "NO":
            rollup, _, failure = detail.partition(":")
            cost = "each used its nonce and paid for gas" if list_ethereum_legs(receipt) else "the fee was charged"
            return f"{rollup} failed with {failure.replace('@', ' at ')}. No leg took effect, but {cost}."
        case _, "RESERVE":
            return f"The executors of {detail} certified a burn of more than their rollup holds. No leg took effect."
        case _, "STATE_FULL":
            return "The network's state has reached max_state_bytes. Delete entries before adding new ones."
        case _, "STATE_UNFUNDED":
            return "The payer's fee balance does not cover the state that the bundle would add. No leg took effect."
        case _, "DEP":
            return f"The dependency {detail} did not commit. No leg took effect."
        case _, "TIMEOUT":
            return f"{detail} gave no valid verdict by the deadline. No leg took effect."
        case _, "CONTENDED":
            return "The bundle would have had to wait, but it sets no_wait or its keys are unknown."
        case _, "DEPOSIT_UNFUNDED":
            return "The bundle had to wait, but its payer cannot cover the deposit. Fund it with `sequencer tx pay`."
        case _, "SUSPENDED":
            return f"{detail} is suspended after missing a deadline. No leg took effect; the inclusion fee is due."
    return f"{code} {detail}"


def _format_verdict(entry: Mapping[str, Any]) -> str:
    return f"{entry['rollup']} verdict {entry['verdict']}" + (f" ({entry['reason']})" if entry["reason"] else "")
