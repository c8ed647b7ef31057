"""What secured rollups do at the end of a block: verify one upload, and finalize segments (W7, W8, W11, Z6)."""

from sequencer_spec.claims import ETHER
from sequencer_spec.execution.growth import queue_transfer
from sequencer_spec.execution.layout import get_ethereum_address, pack_u64
from sequencer_spec.execution.quotas import SYSTEM
from sequencer_spec.execution.secured_rollups.bonds import slash
from sequencer_spec.execution.secured_rollups.challenges import is_current, verify_challenge
from sequencer_spec.execution.secured_rollups.rollup import SecuredRollup
from sequencer_spec.execution.secured_rollups.steps import L1_DESTINATION, MIN_WITHDRAWAL_GWEI
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import BALANCE_VMS
from sequencer_spec.types.primitives import Address, RollupId
from sequencer_spec.types.steps import Void
from sequencer_spec.types.transfer import Transfer
from sequencer_spec.types.uploads import Challenge, ValidityProof
from sequencer_spec.types.version_22 import decode_upload
from sequencer_spec.validity import simulate_proof

MAX_FINALIZED_PER_BLOCK = 4


def end_secured_block(state: ChainState) -> None:
    """Expire uploads, verify the oldest queued one, and finalize and close the segments that are due (W8, W11)."""
    state.uploads.expire(state.window_block)
    verify_next_upload(state)

    for _, secured in sorted(state.secured.items()):
        for _ in range(MAX_FINALIZED_PER_BLOCK):
            if secured.is_due(state.window_block, state.uploads.completed.head):
                finalize_segment(state, secured)
        secured.close_if_due(state.block)


def verify_next_upload(state: ChainState) -> None:
    """Take uploads from the head of the queue until one is not stale, and verify only that one (W8)."""
    is_verified = False
    while not is_verified:
        account = state.uploads.dequeue(state.window_block)
        if account is None:
            return
        is_verified = verify_upload(state, account)


def verify_upload(state: ChainState, account: Address) -> bool:
    """Verify a queued challenge or proof, or return False if it has become stale and keeps its deposit (W8, Z6)."""
    content = decode_upload(state.uploads.open[account].data)
    if isinstance(content, Challenge):
        return verify_challenge(state, account, content)

    assert isinstance(content, ValidityProof), "only challenges and proofs are queued"
    if not is_current(state, content):
        state.uploads.settle(account, is_refunded=True)
        return False

    is_valid = apply_proof(state, content, account)
    state.uploads.settle(account, is_refunded=is_valid)
    return True


def apply_proof(state: ChainState, proof: ValidityProof, prover: Address) -> bool:
    """Return whether a current proof is valid, and if so finalize its segments (Z6)."""
    parts = []
    for segments in proof.rollups:
        rollup = state.proven[segments.rollup]
        last_state = rollup.compute_last_state(segments)
        if last_state is None:
            return False
        parts.append((rollup, segments, last_state))

    public_inputs = [rollup.compute_transition(segments, last_state) for rollup, segments, last_state in parts]
    if proof.proof != simulate_proof(public_inputs):
        return False

    for rollup, segments, last_state in parts:
        rollup.accept(segments, last_state, state.block, prover)
        while rollup.final < segments.end_segment:
            finalize_segment(state, rollup)
    return True


def finalize_segment(state: ChainState, secured: SecuredRollup) -> None:
    """Make the oldest asserted segment final, slash the signers of its void steps, and release its transfers (W7).

    Those who have asserted or proven the segment are paid first (W15).
    """
    pay_rewards(state, secured)

    first_step = secured.segments[secured.final].first_step
    for step, (result, signers) in enumerate(secured.finalize(), first_step):
        sender = secured.senders.pop(step, None)
        if step in secured.counted_sends:
            destination = secured.counted_sends.pop(step)
            state.transfers.in_flight[secured.rollup.id, destination] -= 1
        if isinstance(result, Void):
            slash(state, signers, rule="W7", accuser=None)
        elif result.transfer is not None:
            release_transfer(state, secured.rollup.id, result.transfer, sender)


def pay_rewards(state: ChainState, secured: SecuredRollup) -> None:
    """Pay the oldest segment's share of the step fees to those who have asserted or proven it (W15)."""
    rewards = secured.step_fees - secured.paid_rewards
    segment_steps = len(secured.segments[secured.final].signers)
    steps_not_final = sum(len(segment.signers) for segment in secured.segments[secured.final :])
    accounts = secured.assertions[secured.final].accounts
    share = rewards * segment_steps // (steps_not_final * len(accounts))

    for account in accounts:
        state.fee_balances[account] = state.fee_balances.get(account, 0) + share
        secured.paid_rewards += share


def release_transfer(state: ChainState, source: RollupId, transfer: Transfer, sender: bytes | None) -> None:
    """Queue or withdraw the transfer of a step that has become final, or drop it if it is false (W7)."""
    if transfer.source != source or transfer.amount > state.reserves.amounts[source, transfer.asset]:
        return

    has_balances = state.rollups.vms.get(transfer.destination) in BALANCE_VMS
    if has_balances and sender == transfer.bundle_id + pack_u64(transfer.destination):
        state.reserves.amounts[source, transfer.asset] -= transfer.amount
        queue_transfer(state, transfer)
        return

    payee = get_ethereum_address(transfer.to)
    is_withdrawal = transfer.destination == L1_DESTINATION and transfer.asset == ETHER and any(payee)
    if is_withdrawal and transfer.amount >= MIN_WITHDRAWAL_GWEI and state.amended_genesis.l1 is not None:
        state.reserves.amounts[source, ETHER] -= transfer.amount
        growth = state.inbox.withdraw(payee, transfer.amount)
        state.quotas.sizes[SYSTEM] += growth
