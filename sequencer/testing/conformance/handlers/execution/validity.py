"""The handlers for specs/extensions/validity-proofs.md."""

from sequencer.api.encoding import to_hex
from sequencer.protocol.validity_proofs.ledger import ValidityLedger
from sequencer.protocol.validity_proofs.state import list_genesis_balances, make_domain
from sequencer.protocol.validity_proofs.step import NOBODY, Payment, hash_balance_key
from sequencer.testing.conformance.handlers.execution.blocks import run_blocks
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.testing.simulated_proofs import accept_simulated_proofs


def _run_steps(given: Json) -> Json:
    domain = make_domain(from_hex(given["network_id"]), given["rollup"])
    ledger = ValidityLedger(domain, list_genesis_balances((key, int(value)) for key, value in given["state"].items()))
    first = ledger.state.compute_digest(domain)
    for number, step in enumerate(given["steps"]):
        payer, recipient = (hash_balance_key(step[role]) if step[role] else NOBODY for role in ("payer", "recipient"))
        ledger.run(Payment(number, payer, recipient, int(step["amount"])))
    state = ledger.state
    return {
        "first": to_hex(first),
        "last": to_hex(state.compute_digest(domain)),
        "root": to_hex(state.root),
        "step_chain": to_hex(state.step_chain),
        "void_chain": to_hex(state.void_chain),
        "size": state.size,
        "void_steps": ledger.void_steps,
    }


def _run_blocks(given: Json) -> Json:
    with accept_simulated_proofs():
        return run_blocks(given)


HANDLERS = {"validity_statement": _run_steps, "execution_validity": _run_blocks}
