"""Challenge the false assertions on an optimistic rollup, and upload true ones (W13). Each upload has one part."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace

from sequencer_spec.encoding import U64_MAX, encode
from sequencer_spec.execution.security.challenges import apply_account_assertion
from sequencer_spec.execution.security.execution import list_executed, make_true_assertion
from sequencer_spec.execution.security.steps import run_step
from sequencer_spec.execution.security.window_clock import MAX_CHALLENGE_PRICE
from sequencer_spec.execution.security.witness import PartialTree
from sequencer_spec.execution.state import ChainState
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import get_public_key
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.bundle import Bundle, Leg, Operation
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Height, RollupId
from sequencer_spec.types.uploads import MAX_UPLOAD_BYTES, AccountAssertion, Announcement, Challenge, UploadContent

RESEND_HEIGHTS = 8
ANNOUNCEMENT_MARGIN_MS = 20_000
MIN_REMAINING_MS = 300_000
RESERVED_CHALLENGES = 2


def find_challenge(state: ChainState, rollup: RollupId) -> Challenge | None:
    """Return the challenge of the first false result in the oldest false assertion that is not final."""
    secured = state.secured[rollup]
    for assertion, *_ in secured.assertions[secured.final :]:
        executed = list_executed(state, rollup, assertion.segment)
        for index, (step, before, result) in enumerate(executed):
            if result != assertion.results[index]:
                run_step(tree := PartialTree.from_state(before), step, rollup, state.rollups)
                return Challenge(
                    assertion, tuple(each.step.digest for each in executed), index, step, tuple(tree.loaded)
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
    """The uploads of one executor key."""

    def __init__(self, rollup: RollupId, secret_key: bytes) -> None:
        self._rollup, self._account = rollup, get_public_key(secret_key)
        self.parts: list[Bundle] = []
        """Those that the log lacks. If there are two, the first is an announcement."""
        self._due_height = 0
        self._balance_to_recover = 0
        """The highest fee balance with which a challenge has started."""

    def on_executed(self, state: ChainState) -> None:
        """Start an upload if one is due."""
        sequence = state.sequences.get((self._account, 0), 0)
        while self.parts and self.parts[0].sequence < sequence:
            self.parts, self._due_height = self.parts[1:], 0
        challenge = find_challenge(state, self._rollup)
        end_ms = state.secured[self._rollup].assertions[challenge.assertion.segment].end_ms if challenge else 0
        remaining_ms = end_ms - state.window_block.time_ms - 1  # At the earliest next block.
        upload = state.uploads.open.get(self._account)
        funds = state.fee_balances.get(self._account, 0) - (0 if upload else state.parameters.upload_deposit)
        if not self.parts and funds > 0 and not (upload and upload.is_complete):
            contents = self._choose_uploads(state, challenge, remaining_ms, funds)
            self.parts = [self._make_part(state, each, number) for number, each in enumerate(contents, sequence)]
            self._due_height = 0

    def publish(self, height: Height, lag: int) -> list[Bundle]:
        """Return the parts to publish now."""
        if not self.parts or height + lag < self._due_height:
            return []
        self._due_height = height + lag + RESEND_HEIGHTS
        return self.parts if lag > RESEND_HEIGHTS else self.parts[:1]

    def _choose_uploads(
        self, state: ChainState, challenge: Challenge | None, remaining_ms: int, funds: int
    ) -> list[UploadContent]:
        if challenge is not None:
            balance = state.fee_balances.get(self._account, 0)
            margin_ms = max(state.parameters.challenge_ms // 4, MIN_REMAINING_MS)
            if balance < self._balance_to_recover and remaining_ms > margin_ms:
                return []
            self._balance_to_recover = max(self._balance_to_recover, balance)
            announcement = Announcement(hash_tagged(Tag.UPLOAD, self._account, encode(challenge)))
            return [announcement, challenge] if remaining_ms > ANNOUNCEMENT_MARGIN_MS else [challenge]
        assertion = find_next_assertion(state, self._rollup)
        max_fee = MAX_UPLOAD_BYTES * state.parameters.fee_per_byte * MAX_CHALLENGE_PRICE
        if assertion is None or funds <= RESERVED_CHALLENGES * max_fee:
            return []
        is_refused = apply_account_assertion(replace(state, secured=deepcopy(state.secured)), self._account, assertion)
        return [] if is_refused else [AccountAssertion(assertion)]

    def _make_part(self, state: ChainState, content: UploadContent, sequence: int) -> Bundle:
        data = encode(content)
        leg = Leg(SYSTEM_NAMESPACE, self._account, (), (Operation("upload", (len(data), 0)),), None, (data,))
        return Bundle(
            state.genesis.network_id,
            self._account,
            0,
            sequence,
            0,
            U64_MAX,
            0,
            (),
            (leg,),
            max_price=MAX_CHALLENGE_PRICE,
        )
