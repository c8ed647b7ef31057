"""Assert an optimistic rollup's segments, and challenge the false assertions of others (W10, W13).

Any node that executes the rollup watches it, whether or not its key has a seat. It pays for uploads from the fee
account of its executor key, which therefore needs `upload_deposit` and the fees.
"""

from __future__ import annotations

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.security.assertions import check_assertion, may_assert
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.host.effects import PublishItems
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.fees import compute_fee
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.primitives import Height, RollupId
from sequencer.protocol.security.records import read_upload
from sequencer.protocol.security.uploads import AccountAssertion, UploadContent, make_upload_legs
from sequencer.vm.steps import StepVM

ASSERTION_HEIGHTS = 4
"""An assertion that has not reached the log is signed anew at multiples of this height, as all executors do."""
RESEND_HEIGHTS = 8
VALID_HEIGHTS = 128
"""The parts of an upload expire after this many blocks, and are then signed anew."""
CHANNEL = 0
"""A full system state still lets an account open this channel (A28)."""


class Watcher:
    """Follows the assertions of one optimistic rollup after each block."""

    def __init__(self, rollup: RollupId, signer: Signer) -> None:
        self._rollup, self._signer = rollup, signer
        self._due_since: tuple[int, Height] = (-1, 0)
        """The segment that awaits an assertion, and the first height at which it did."""
        self._parts: list[SignedBundle] = []
        """Those of the current upload that the log has not admitted."""
        self._next_publication: Height = 0
        self._unfunded_balance: int | None = None
        self.problem: str | None = None
        """Why this node cannot protect the rollup at present."""

    def on_executed(self, engine: ExecutionEngine) -> Assertion | None:
        """Start an upload if one is due, and return the assertion that the seats are to sign at this height, if any."""
        account, height, log = self._signer.public_key, engine.height, engine.get_step_log(self._rollup)
        context = engine.make_security_context(self._rollup)
        progress, assertion = context.progress, None
        if log.fraud is None:
            self.problem = None
        if progress.asserted < progress.closed and log.fraud is None:
            count = len(context.get_segment(progress.asserted).steps)
            assertion = log.make_assertion(self._rollup, height, progress.asserted, count)
        if assertion is not None and assertion.start_root != progress.asserted_root:
            self.problem = f"segment {assertion.segment} starts from a root that differs from this node's state"
        if assertion is not None and check_assertion(context, assertion):
            assertion = None
        sequence, upload = engine.get_sequence(account, CHANNEL), read_upload(engine.get_system_value, account)
        self._parts = [
            each for each in self._parts if each.bundle.sequence >= sequence and each.bundle.valid_until > height
        ]
        is_idle = not self._parts and (upload is None or not upload.is_complete)
        if is_idle and engine.get_fee_balance(account) != self._unfunded_balance:
            if log.fraud is not None:
                vm = engine.create_vms()[self._rollup]
                assert isinstance(vm, StepVM)
                self._upload(engine, log.make_challenge(vm, engine.get_state(self._rollup)))
            elif assertion is not None and may_assert(context, account):
                self._upload(engine, AccountAssertion(assertion))
        if self._unfunded_balance is not None and (log.fraud or assertion):
            remedy = f"fund 0x{account.hex()} with upload_deposit and fees, using `sequencer account pay`"
            self.problem = f"this node cannot pay for a challenge or an assertion; {remedy}"
        return assertion if assertion is not None and self._is_due(assertion) else None

    def _is_due(self, assertion: Assertion) -> bool:
        if self._due_since[0] != assertion.segment:
            self._due_since = (assertion.segment, assertion.height)
            return True
        return assertion.height % ASSERTION_HEIGHTS == 0 and assertion.height >= self._due_since[1] + ASSERTION_HEIGHTS

    def _upload(self, engine: ExecutionEngine, content: UploadContent) -> None:
        account, genesis, last = self._signer.public_key, engine.genesis, engine.height + VALID_HEIGHTS
        bundles = [
            Bundle(genesis.chain_id, account, CHANNEL, sequence, 0, last, 0, (), (leg,))
            for sequence, leg in enumerate(make_upload_legs(content, account), engine.get_sequence(account, CHANNEL))
        ]
        deposit = 0 if read_upload(engine.get_system_value, account) else genesis.parameters.upload_deposit
        balance = engine.get_fee_balance(account)
        if balance < deposit + sum(compute_fee(bundle, genesis.parameters) for bundle in bundles):
            self._unfunded_balance = balance  # A challenge is too costly to build again after every block.
            return
        self._parts = [SignedBundle(bundle, (self._signer.sign(bundle.signing_bytes),)) for bundle in bundles]
        self._next_publication, self._unfunded_balance = 0, None

    def poll(self, height: Height) -> list[PublishItems]:
        """Return the parts to gossip, each in a message of its own."""
        if not self._parts or height < self._next_publication:
            return []
        self._next_publication = height + RESEND_HEIGHTS
        return [PublishItems((each.item_bytes,)) for each in self._parts]
