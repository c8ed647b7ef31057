"""Challenge the false assertions on an optimistic rollup, and upload true ones (W13). Each upload has one part."""

from copy import deepcopy
from dataclasses import replace

from sequencer_spec.encoding import U64_MAX, encode
from sequencer_spec.execution.secured_rollups.challenges import apply_account_assertion
from sequencer_spec.execution.secured_rollups.execution import list_executed, make_true_assertion
from sequencer_spec.execution.secured_rollups.steps import run_step
from sequencer_spec.execution.secured_rollups.window_clock import MAX_CHALLENGE_PRICE
from sequencer_spec.execution.secured_rollups.witness import PartialTree
from sequencer_spec.execution.state import ChainState
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import get_public_key
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.bundle import Bundle, Leg, Operation
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Height, RollupId
from sequencer_spec.types.uploads import MAX_UPLOAD_BYTES, AccountAssertion, Announcement, Challenge, UploadContent

RESEND_HEIGHTS = 8
MAX_LAG_TO_WAIT = 8
"""A watcher that lags by more blocks than this does not wait for its announcement (W13)."""
ANNOUNCEMENT_MARGIN_MS = 20_000
MIN_REMAINING_MS = 300_000
RESERVED_CHALLENGES = 2
UPLOAD_NONCE_KEY = 0


def find_challenge(state: ChainState, rollup: RollupId) -> Challenge | None:
    """Return a watcher's challenge of the first false result in the oldest assertion that has one (W13).

    Return None if all assertions that are not final are true.
    """
    secured = state.secured[rollup]
    for admitted in secured.assertions[secured.final :]:
        assertion = admitted.assertion
        executed_steps = list_executed(state, rollup, assertion.segment)
        for index, executed in enumerate(executed_steps):
            if executed.result == assertion.results[index]:
                continue

            # The nodes that the step loads are its witness.
            tree = PartialTree.from_state(executed.before)
            run_step(tree, executed.step, rollup, state.rollups)
            return Challenge(
                assertion=assertion,
                step_digests=tuple(other.step.digest for other in executed_steps),
                index=index,
                step=executed.step,
                witness=tuple(tree.loaded),
            )
    return None


def find_next_assertion(state: ChainState, rollup: RollupId) -> Assertion | None:
    """Return the true assertion that would be admitted now, unless it follows a false one (W10)."""
    secured = state.secured[rollup]
    if len(secured.assertions) == secured.closed or find_challenge(state, rollup):
        return None
    assertion = make_true_assertion(state, rollup, len(secured.assertions))
    return None if secured.check_assertion(assertion) else assertion


class Watcher:
    """The challenges and assertions that one executor key uploads (W13)."""

    def __init__(self, rollup: RollupId, secret_key: bytes) -> None:
        """Start to watch a rollup, paying from the fee balance of the executor key (W13)."""
        self._rollup = rollup
        self._account = get_public_key(secret_key)
        self.parts: list[Bundle] = []
        """Those that the log lacks. If there are two, the first is an announcement."""
        self._due_height = 0
        self._balance_to_recover = 0
        """The highest fee balance with which a challenge has started."""

    def on_executed(self, state: ChainState) -> None:
        """Forget the parts that the log has, and start the watcher's next upload if it is due and funded (W13)."""
        next_sequence = state.sequences.get((self._account, UPLOAD_NONCE_KEY), 0)
        while self.parts and self.parts[0].sequence < next_sequence:
            self.parts = self.parts[1:]
            self._due_height = 0

        upload = state.uploads.open.get(self._account)
        is_queued = upload is not None and upload.is_complete
        funds = state.fee_balances.get(self._account, 0)
        if upload is None:
            funds -= state.parameters.upload_deposit
        if self.parts or is_queued or funds <= 0:
            return

        challenge = find_challenge(state, self._rollup)
        if challenge is not None:
            contents = self._start_challenge(state, challenge)
        else:
            contents = self._choose_assertion(state, funds)

        self.parts = [
            self._make_part(state, content, sequence) for sequence, content in enumerate(contents, next_sequence)
        ]
        self._due_height = 0

    def publish(self, height: Height, lag: int) -> list[Bundle]:
        """Return the parts that a watcher publishes now. Unless it lags, it waits for its announcement (W13).

        The parts become due again after `RESEND_HEIGHTS`. `lag` is the number of final blocks that the node has not
        executed.
        """
        if not self.parts or height + lag < self._due_height:
            return []
        self._due_height = height + lag + RESEND_HEIGHTS
        return self.parts if lag > MAX_LAG_TO_WAIT else self.parts[:1]

    def _start_challenge(self, state: ChainState, challenge: Challenge) -> list[UploadContent]:
        """Return a challenge after any announcement, or nothing while a watcher that has lost fees can wait (W13)."""
        target = state.secured[self._rollup].assertions[challenge.assertion.segment]
        earliest_next_block_ms = state.window_block.time_ms + 1
        remaining_ms = target.end_ms - earliest_next_block_ms

        balance = state.fee_balances.get(self._account, 0)
        margin_ms = max(state.parameters.challenge_ms // 4, MIN_REMAINING_MS)
        if balance < self._balance_to_recover and remaining_ms > margin_ms:
            return []
        self._balance_to_recover = max(self._balance_to_recover, balance)

        if remaining_ms <= ANNOUNCEMENT_MARGIN_MS:
            return [challenge]
        announcement = Announcement(hash_tagged(Tag.UPLOAD, self._account, encode(challenge)))
        return [announcement, challenge]

    def _choose_assertion(self, state: ChainState, funds: int) -> list[UploadContent]:
        """Return the watcher's own assertion if it would be admitted and leaves the fees of two challenges (W13)."""
        assertion = find_next_assertion(state, self._rollup)
        max_challenge_fee = MAX_UPLOAD_BYTES * state.parameters.fee_per_byte * MAX_CHALLENGE_PRICE
        if assertion is None or funds <= RESERVED_CHALLENGES * max_challenge_fee:
            return []

        trial_state = replace(state, secured=deepcopy(state.secured))
        rejection = apply_account_assertion(trial_state, self._account, assertion)
        return [] if rejection else [AccountAssertion(assertion)]

    def _make_part(self, state: ChainState, content: UploadContent, sequence: int) -> Bundle:
        """Return the only part of a watcher's upload, which never expires and limits the price (W13)."""
        data = encode(content)
        offset = 0
        operation = Operation("upload", (len(data), offset))
        leg = Leg(
            rollup=SYSTEM_NAMESPACE,
            signer=self._account,
            conditions=(),
            operations=(operation,),
            access=None,
            entries=(data,),
        )
        return Bundle(
            network_id=state.amended_genesis.network_id,
            payer=self._account,
            nonce_key=UPLOAD_NONCE_KEY,
            sequence=sequence,
            valid_from=0,
            valid_until=U64_MAX,
            deps=(),
            legs=(leg,),
            max_price=MAX_CHALLENGE_PRICE,
        )
