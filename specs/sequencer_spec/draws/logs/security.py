"""Draw the steps, assertions, challenges and validity proofs of secured rollups."""

from dataclasses import replace

from sequencer_spec.draws.corruption import corrupt
from sequencer_spec.draws.logs.bundles import LegAuthor, draw_terms, list_builtin
from sequencer_spec.draws.logs.executors import add_certificate
from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import ASSETS, USERS
from sequencer_spec.encoding import encode
from sequencer_spec.execution.secured_rollups.execution import list_executed, make_true_assertion
from sequencer_spec.execution.secured_rollups.steps import run_step
from sequencer_spec.execution.secured_rollups.witness import PartialTree
from sequencer_spec.generators.execution.scenario import op
from sequencer_spec.generators.execution.validity import prove
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.primitives import MAX_VALUE_BYTES, Address, RollupId
from sequencer_spec.types.steps import Applied, Step, StepResult, Void
from sequencer_spec.types.transfer import Transfer
from sequencer_spec.types.uploads import AccountAssertion, Announcement, Challenge, UploadContent


def add_steps(log: Log) -> None:
    """Add bundles that each have a single leg on a secured rollup."""
    for rollup in log.rng.subset([rollup for rollup in list_builtin(log) if rollup.is_secured], 0.7):
        author = LegAuthor(log, rollup, [])
        if log.rng.chance(0.2):
            author.asset = "none"  # Nobody holds it, so a payment is a void step.
        bundle = log.make_bundle(author.signer, [author.draw_leg()])
        log.add_bundle(draw_terms(log, bundle) if log.rng.chance(0.6) else replace(bundle, no_verdict=True))


def add_assertions(log: Log) -> None:
    """Assert the next segment of each optimistic rollup, through its executors or through an upload."""
    rng = log.rng
    for rollup, secured in log.state.secured.items():
        segment = len(secured.assertions)
        if rollup in log.state.proven or segment == secured.closed or not is_executed(log, rollup, segment):
            continue
        assertion = make_true_assertion(log.state, rollup, segment)
        if rng.option(0.1 + 5 * log.mistake_rate):
            assertion = _falsify(log, assertion)
        if not log.errs():
            assertion = replace(assertion, start_root=secured.asserted_root)
        if log.errs():
            assertion = replace(assertion, results=assertion.results[1:] or assertion.results * 2)
        if log.errs():
            assertion = replace(
                assertion, rollup=rng.choice(sorted(log.state.rollups.external)), segment=rng.near(segment)
            )
        if rng.chance(0.25):
            _upload(log, rng.choice([*USERS, *secured.rollup.seat_accounts]), AccountAssertion(assertion))
        else:
            add_certificate(log, assertion, f"assertion on segment {segment}")


def is_executed(log: Log, rollup: RollupId, segment: int) -> bool:
    """Return whether the executors have run all steps of a segment."""
    return len(list_executed(log.state, rollup, segment)) == len(log.state.secured[rollup].segments[segment].signers)


def _falsify(log: Log, assertion: Assertion) -> Assertion:
    """Return the assertion with another result for one step, most often a transfer from the rollup's reserve."""
    rng = log.rng
    results = list(assertion.results)
    index = rng.randrange(len(results))
    item_id = list_executed(log.state, assertion.rollup, assertion.segment)[index].step.item_id
    asset = rng.choice(ASSETS)
    theft = Transfer(
        source=assertion.rollup,
        destination=rng.choice([0, *log.state.base]),
        asset=asset,
        sender=rng.choice(USERS),
        to=rng.choice(USERS),
        amount=rng.near(rng.choice((2, 1_000_000, log.state.reserves.amounts[assertion.rollup, asset]))),
        bundle_id=item_id,
        leg=0,
        operation=0,
    )
    true_result = results[index]
    if isinstance(true_result, Applied) and true_result.transfer is not None:
        reserve = log.state.reserves.amounts[assertion.rollup, true_result.transfer.asset]
        theft = replace(true_result.transfer, amount=rng.near(reserve))
    if rng.chance(0.3):
        theft = replace(theft, bundle_id=rng.choice(log.bundle_ids or [item_id]))
    lies: list[StepResult] = [Void(item_id), Applied(rng.randbytes(32)), Applied(assertion.get_root(index + 1), theft)]
    results[index] = rng.choices(lies, weights=(1, 1, 3))[0]
    return replace(assertion, results=tuple(results))


def add_challenge(log: Log) -> None:
    """Challenge a recent assertion at its first false step, or at any step if it is true."""
    rng = log.rng
    state = log.state
    assertions: list[Assertion] = []
    for rollup, secured in state.secured.items():
        # The witness of an EVM step depends on what a particular engine reads (W9c).
        if rollup not in state.proven and rollup not in state.external_evms:
            first = max(0, secured.final - log.draw_off_by_one())
            assertions += [admitted.assertion for admitted in secured.assertions[first:]]
    if not assertions:
        return
    assertion = rng.choice(assertions)
    executed = list_executed(state, assertion.rollup, assertion.segment)
    false_steps = [index for index, step in enumerate(executed) if step.result != assertion.results[index]]
    index = false_steps[0] if false_steps else rng.randrange(len(executed))
    for account in rng.sample(USERS, rng.choice((1, 1, 2, 3))):
        challenge = _make_challenge(log, assertion, index, executed[index].step)
        if not false_steps and rng.chance(0.6):
            challenge = _forge_challenge(log, challenge)
        _upload(log, account, challenge)


def _make_challenge(log: Log, assertion: Assertion, index: int, step: Step) -> Challenge:
    """Return a challenge with the witness that `step` needs in the true state before the result at `index`."""
    executed = list_executed(log.state, assertion.rollup, assertion.segment)
    tree = PartialTree.from_state(executed[index].before)
    run_step(tree, step, assertion.rollup, log.state.rollups)
    digests = tuple(run.step.digest for run in executed)
    return Challenge(assertion, digests, index, step, tuple(tree.loaded))


def _forge_challenge(log: Log, challenge: Challenge) -> Challenge:
    """Return a challenge that would refute a true assertion if a node omitted one of its checks (W12)."""
    assertion = challenge.assertion
    match log.rng.choice(("step", "assertion", "witness")):
        case "step":
            other = log.rng.choice(log.state.executed[assertion.rollup])
            return _make_challenge(log, assertion, challenge.index, other.step)
        case "assertion":
            results = list(assertion.results)
            results[challenge.index] = Applied(log.rng.randbytes(32))
            return replace(challenge, assertion=replace(assertion, results=tuple(results)))
        case _:
            return replace(challenge, witness=challenge.witness[:-1])


def add_proof(log: Log) -> None:
    """Prove the closed segments of some validity rollups."""
    unproven = [rollup for rollup, proven in sorted(log.state.proven.items()) if proven.final < proven.closed]
    rollups = log.rng.subset(unproven[:4], 0.8)
    if rollups:
        proof = prove(log.state, *rollups, is_from_genesis=log.rng.chance(0.15))
        for account in log.rng.sample(USERS, log.rng.choice((1, 1, 2, 3))):
            _upload(log, account, proof)


def continue_upload(log: Log) -> None:
    """Send the next part of an upload that has been announced or begun."""
    if log.uploads:
        account, data, offset = log.uploads.pop(log.rng.randrange(len(log.uploads)))
        _add_part(log, account, data, offset)


def _upload(log: Log, account: Address, content: UploadContent) -> None:
    data = encode(content)
    if log.rng.option(0.15):
        data = corrupt(log.rng, data)
    if log.rng.option(0.15):
        log.uploads.append((account, data, 0))
        data = encode(Announcement(hash_tagged(Tag.UPLOAD, account, data)))
    _add_part(log, account, data, 0)


def _add_part(log: Log, account: Address, data: bytes, offset: int) -> None:
    end = offset + MAX_VALUE_BYTES * log.rng.choice((1, 2, 48, 48))
    log.add_system_item(account, op("upload", len(data), offset), [data[offset:end]])
    if end < len(data):
        log.uploads.append((account, data, end))
