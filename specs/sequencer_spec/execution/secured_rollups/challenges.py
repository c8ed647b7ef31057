"""What uploads carry: assertions of accounts, challenges and validity proofs (W8, W10, W12, Z6)."""

from sequencer_spec.encoding import DecodeError, convert
from sequencer_spec.execution.secured_rollups.bonds import has_bonded_threshold, is_bonded, slash
from sequencer_spec.execution.secured_rollups.rollup import SecuredRollup, compute_chain
from sequencer_spec.execution.secured_rollups.steps import replay_step
from sequencer_spec.execution.state import ChainState
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Address
from sequencer_spec.types.steps import StepResult
from sequencer_spec.types.uploads import Announcement, Challenge, ValidityProof
from sequencer_spec.types.version_22 import decode_upload

MAX_EXCLUSIVE_MS = 60_000
UNUSED_PLACE = bytes(48)


def apply_part(state: ChainState, bundle: Bundle) -> FailureReason:
    """Store a part and act on its upload if that is complete, or return why the part aborts (W8)."""
    account = bundle.payer
    leg = bundle.legs[0]
    size, offset = convert(leg.operations[0].arguments, tuple[int, int])
    reason = state.uploads.add_part(account, size, offset, part=leg.entries[0], block=state.window_block)
    if reason or not state.uploads.open[account].is_complete:
        return reason
    return apply_complete_upload(state, account)


def apply_complete_upload(state: ChainState, account: Address) -> FailureReason:
    """Queue or apply the content of a complete upload, or return why its last part aborts (W8, W16)."""
    data = state.uploads.open[account].data
    digest = hash_tagged(Tag.UPLOAD, account, data)
    place = state.uploads.announced.pop(digest, None)

    try:
        content = decode_upload(data)
    except DecodeError:
        state.uploads.settle(account, is_refunded=False)
        return "UPLOAD_MALFORMED"

    if isinstance(content, ValidityProof):
        return queue_proof(state, account, content, place)
    if isinstance(content, Challenge):
        return queue_challenge(state, account, content.assertion, place)

    state.uploads.settle(account, is_refunded=True)
    if isinstance(content, Announcement):
        state.uploads.announce(content.digest, state.window_block)
        return NO_FAILURE
    return apply_account_assertion(state, account, content.assertion)


def queue_challenge(state: ChainState, account: Address, assertion: Assertion, place: int | None) -> FailureReason:
    """Queue a challenge of an assertion that is admitted, and neither final nor dropped (W8).

    A challenge within the window keeps the assertion from becoming final until it is verified (W11). A stale one is
    refunded, and its last part aborts with the returned reason.
    """
    secured = state.secured.get(assertion.rollup)
    if secured is None or secured.find_target(assertion) is None:
        state.uploads.settle(account, is_refunded=True)
        return "UPLOAD_STALE"

    position = state.uploads.enqueue(account, place)
    target = secured.assertions[assertion.segment]
    if not target.has_window_passed(state.window_block):
        secured.assertions[assertion.segment] = target._replace(held_until=max(target.held_until, position + 1))

    secured.queued_challenges += 1
    return NO_FAILURE


def check_assertion(state: ChainState, assertion: Assertion) -> FailureReason:
    """Return `STALE` unless the assertion continues the asserted segments of an optimistic rollup (W10)."""
    if assertion.rollup not in state.secured:
        return "STALE"
    return state.secured[assertion.rollup].check_assertion(assertion)


def apply_account_assertion(state: ChainState, account: Address, assertion: Assertion) -> FailureReason:
    """Admit the assertion of a bonded account if the seats cannot assert or have not done so in time (W10)."""
    if check_assertion(state, assertion):
        return "UPLOAD_STALE"

    secured = state.secured[assertion.rollup]
    keys = [seat.public_key for seat in state.amended_genesis.get_rollup(assertion.rollup).executors]
    liable = secured.rollup.seat_accounts[keys.index(account)] if account in keys else account

    age_ms = state.block.time_ms - secured.segments[assertion.segment].opened.time_ms
    is_overdue = age_ms >= min(state.parameters.challenge_ms, MAX_EXCLUSIVE_MS)
    can_seats_assert = has_bonded_threshold(state, assertion.rollup, range(len(keys)))
    if not is_bonded(state, liable) or (can_seats_assert and not is_overdue):
        return "UPLOAD_NOT_ALLOWED"

    secured.admit_assertion(assertion, [liable], state.block, state.window_end_ms)
    return NO_FAILURE


def verify_challenge(state: ChainState, account: Address, challenge: Challenge) -> bool:
    """Slash and drop a false assertion, or else burn the deposit. Return False if the challenge is stale (W12)."""
    secured = state.secured[challenge.assertion.rollup]
    secured.queued_challenges -= 1
    target = secured.find_target(challenge.assertion)
    if target is None:
        state.uploads.settle(account, is_refunded=True)
        return False

    if proves_fraud(state, challenge):
        slash(state, target.accounts, rule="W12", accuser=account)
        secured.drop_assertions(challenge.assertion.segment)
        state.uploads.settle(account, is_refunded=True)
        cancel_stale_challenges(state, secured)
    else:
        state.uploads.settle(account, is_refunded=False)
    return True


def cancel_stale_challenges(state: ChainState, secured: SecuredRollup) -> None:
    """Refund the rollup's queued challenges whose assertions are dropped or final (W12)."""
    queue = state.uploads.completed.values
    for index, entry in enumerate(list(queue)):
        if entry not in state.uploads.open:
            continue

        content = decode_upload(state.uploads.open[entry].data)
        if not isinstance(content, Challenge) or content.assertion.rollup != secured.rollup.id:
            continue

        if secured.find_target(content.assertion) is None:
            queue[index] = UNUSED_PLACE
            secured.queued_challenges -= 1
            state.uploads.settle(entry, is_refunded=True)


def proves_fraud(state: ChainState, challenge: Challenge) -> bool:
    """Return whether a challenge's step is in the segment and has another result than the asserted one (W12)."""
    assertion = challenge.assertion
    digests = challenge.step_digests
    index = challenge.index
    if compute_chain(digests) != state.secured[assertion.rollup].segments[assertion.segment].chain:
        return False
    if index >= len(digests) or digests[index] != challenge.step.digest:
        return False

    result = replay_challenged_step(state, challenge)
    return result is not None and result != assertion.results[index]


def replay_challenged_step(state: ChainState, challenge: Challenge) -> StepResult | None:
    """Run the step of a challenge from its witness. Return its result, or None if the witness is invalid (W9b)."""
    rollup = challenge.assertion.rollup
    root = challenge.assertion.get_root(challenge.index)
    if rollup not in state.external_evms:
        return replay_step(root, challenge.witness, challenge.step, rollup, state.rollups)
    if state.environment.replay_evm_step is None:
        raise NotImplementedError("the result of the challenged EVM step is not given")
    return state.environment.replay_evm_step(rollup, root, challenge.witness, challenge.step)


def is_current(state: ChainState, proof: ValidityProof) -> bool:
    """Return whether a validity proof would advance each of its rollups from a known state (Z6)."""
    for segments in proof.rollups:
        rollup = state.proven.get(segments.rollup)
        if rollup is None or not rollup.is_current(segments):
            return False
    return True


def queue_proof(state: ChainState, account: Address, proof: ValidityProof, place: int | None) -> FailureReason:
    """Queue an uploaded validity proof for verification, or return its deposit if it is not current (Z6)."""
    if not is_current(state, proof):
        state.uploads.settle(account, is_refunded=True)
        return "UPLOAD_STALE"
    state.uploads.enqueue(account, place)
    return NO_FAILURE
