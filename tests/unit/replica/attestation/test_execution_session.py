"""Executors whose rollup runs in an execution client, here a small deterministic one (A36-A38)."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
from msgspec import structs

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.genesis import CLIENT_VM
from sequencer.protocol.codec import encode
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import decode_transaction
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import (
    MAX_TENTATIVE_BLOCKS,
    BuiltBlock,
    ExecutionCall,
    ExecutionCallError,
    ExecutionCallResult,
    FinalBlock,
    FinalizeBlock,
    InvalidTransaction,
    OpenExecutionClient,
)
from sequencer.protocol.items.attestation import Attestation, RootAttestation, Verdict, VerdictAttestation
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.evm_bundle import EvmBundle
from sequencer.protocol.items.item import SignedBundle, check_item
from sequencer.protocol.items.legacy_wrapper import check_wrapped_transactions, make_wrapper_legs
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.attestation.attester import Attester, ExecutorIdentity
from sequencer.testing.byzantine.faulty_executor import falsify
from sequencer.vm.client import read_block_hash, read_head_number
from tests.support.core import executors
from tests.support.core.committee import VERIFY, make_payer
from tests.support.core.evm import ALICE, BOB, CAROL, FOREVER, EvmHarness, sign
from tests.support.core.executors import ALPHA, DELTA, GAMMA, LogHarness, make_executor_signer

CHAINS = {GAMMA: 903, DELTA: 904}
GENESIS = replace(
    executors.GENESIS,
    rollups=tuple(
        replace(rollup, vm=CLIENT_VM, chain_id=CHAINS[rollup.id]) if rollup.id in CHAINS else rollup
        for rollup in executors.GENESIS.rollups
    ),
)
REVERT = b"\xfd"


@dataclass
class NonceClient:
    """A client whose state is the senders' nonces. A transaction with the data `REVERT` reverts."""

    salt: bytes = b""
    """Makes its state roots differ from those of a correct client."""
    chain: list[tuple[Digest, Counter[bytes]]] = field(default_factory=lambda: [(keccak(b"genesis"), Counter())])
    final: int = 0
    is_open: bool = False

    def respond(self, call: ExecutionCall) -> ExecutionCallResult:
        if isinstance(call, OpenExecutionClient):
            self.is_open = True
            del self.chain[self.final + 1 :]
            return FinalBlock(self.final, self.chain[-1][0])
        if not self.is_open:
            return ExecutionCallError("not open")
        if isinstance(call, FinalizeBlock):
            assert self.chain[call.number][0] == call.hash
            self.final = call.number
            return FinalBlock(call.number, call.hash)
        assert self.final < call.number <= self.final + MAX_TENTATIVE_BLOCKS
        del self.chain[call.number :]
        parent, nonces = self.chain[call.number - 1][0], self.chain[-1][1].copy()
        assert call.number == 1 or parent == call.parent_hash
        transactions = list(map(decode_transaction, call.transactions))
        for index, transaction in enumerate(transactions):
            if transaction.nonce != nonces[transaction.sender]:
                return InvalidTransaction(index, "wrong nonce")
            nonces[transaction.sender] += 1
        root = keccak(self.salt + encode(sorted(nonces.items())))
        self.chain.append((keccak(parent + root + encode(call)), nonces))
        reverts = [index for index, each in enumerate(transactions) if each.data == REVERT]
        return BuiltBlock(self.chain[-1][0], root, min(reverts, default=None))


class Executor:
    """An engine and its attester, whose client answers only when a test lets it."""

    def __init__(self, rollup: RollupId, client: NonceClient | None = None) -> None:
        self.rollup = rollup
        self.client = client or NonceClient()
        self._start(ExecutionEngine(GENESIS, frozenset({rollup})))

    def _start(self, engine: ExecutionEngine) -> None:
        self.engine = engine
        identity = ExecutorIdentity(self.rollup, 0, make_executor_signer(self.rollup, 0))
        self.attester = Attester(identity, GENESIS, engine)
        assert self.attester.client is not None
        self.session = self.attester.client
        self.call: ExecutionCall | None = None

    def restart(self) -> None:
        engine = self.engine
        self._start(ExecutionEngine.restore(GENESIS, engine.take_snapshot(), engine.header, frozenset({self.rollup})))

    def get_verdicts(self, bundle_id: Digest, rollup: RollupId) -> list[VerdictAttestation]:
        return []

    def run(self, max_calls: int = 1_000, error: ExecutionCallError | None = None) -> list[Attestation]:
        """Answer up to `max_calls` calls, and return what the executor signs meanwhile."""
        signed: list[Attestation] = []
        for answered in range(max_calls + 1):
            signed += [vote.attestation for vote in self.attester.sign_due_votes(self, False)]
            self.call = self.call or self.session.poll()
            if self.call is None or answered == max_calls:
                break
            call, self.call = self.call, None
            self.attester.on_execution_response(ExecutionClientResponded(call, error or self.client.respond(call)))
        return signed

    def vote(self, max_calls: int = 1_000) -> list[VerdictAttestation]:
        return [each for each in self.run(max_calls) if isinstance(each, VerdictAttestation)]

    @property
    def head(self) -> tuple[int, Digest]:
        state = self.engine.get_state(self.rollup)
        return read_head_number(state), read_block_hash(state, read_head_number(state))


class Network(LogHarness):
    """A validator and some executors on one log."""

    def __init__(self, *members: Executor) -> None:
        self.validator = ExecutionEngine(GENESIS)
        super().__init__(self.validator, genesis=GENESIS)
        self.members = members
        self.evm = EvmHarness(GENESIS)

    def make_legs(self, *legs: tuple[RollupId, bytes, int], valid_until: int = FOREVER, **last: Any) -> tuple[Leg, ...]:
        """Bind a transaction for each (rollup, sender, nonce). `last` holds further fields of the last one."""
        unsigned = [self.evm.make(CHAINS[rollup], sender, nonce=nonce) for rollup, sender, nonce in legs]
        unsigned[-1] = structs.replace(unsigned[-1], **last)
        raws = self.evm.bind(*unsigned, valid_until=valid_until) if valid_until else [sign(unsigned[0]).raw]
        bundle = check_wrapped_transactions(raws, valid_until, GENESIS.item_rules)
        assert isinstance(bundle, EvmBundle), bundle
        return make_wrapper_legs(bundle, make_payer(0))

    def make(self, *legs: tuple[RollupId, bytes, int], **options: Any) -> SignedBundle:
        return self.sign(*self.make_legs(*legs, **options))

    def add(self, *items: bytes, step_ms: int = 250) -> ExecutedBlock:
        self.nodes = (self.validator, *(member.engine for member in self.members))
        block = super().add(*items, step_ms=step_ms)
        for member in self.members:
            assert member.engine.commitment == block.commitment
            member.attester.on_executed(block, self.items)
        return block

    def get_status(self, bundle: SignedBundle) -> Status | None:
        return self.validator.get_decided_status(bundle.id)


def test_A36_lifted_reordered_spliced_and_altered_legs_are_rejected() -> None:
    network = Network()
    first, second = network.make_legs((GAMMA, ALICE, 0), (DELTA, ALICE, 0))
    _, foreign = network.make_legs((GAMMA, BOB, 0), (DELTA, ALICE, 0))
    (plain,) = network.make_legs((DELTA, BOB, 0), valid_until=0)
    later = network.make_legs((GAMMA, ALICE, 0), valid_until=FOREVER + 1)[0].conditions

    def check(*legs: Leg) -> Reason | None:
        checked = check_item(network.sign(*legs).item_bytes, GENESIS.item_rules, VERIFY)
        return checked.reason if isinstance(checked, Rejection) else None

    assert check(first, second) is check(plain) is None
    for legs in (
        (first,),
        (replace(first, conditions=()),),
        (second, first),
        (first, foreign),
        (first, second, replace(plain, conditions=first.conditions)),
        (replace(first, conditions=later), replace(second, conditions=later)),
    ):
        assert check(*legs) is Reason.BAD_BINDING
    for legs in (
        (first, replace(second, rollup=GAMMA)),
        (first, replace(second, conditions=())),
        (replace(first, access=()), second),
        (replace(first, operations=(Operation("set", ()),)), second),
        (first, second, executors.put(ALPHA, "key")),
        (replace(plain, entries=(b"junk",)),),
    ):
        assert check(*legs) is Reason.MALFORMED


def test_A38_bundles_commit_with_the_clients_hash_and_abort_without_a_block() -> None:
    network = Network(gamma := Executor(GAMMA))
    bundles = [
        network.make((GAMMA, ALICE, 0), (GAMMA, ALICE, 1)),
        network.make((GAMMA, BOB, 0), (GAMMA, ALICE, 2), data=REVERT),
        network.make((GAMMA, BOB, 0), (GAMMA, ALICE, 7)),
        network.make((GAMMA, BOB, 0), valid_until=1),
        network.make((GAMMA, BOB, 0), valid_until=0, data=REVERT),
    ]
    network.order(*bundles)
    block = network.certify(*gamma.vote())
    assert [decision.reason for decision in block.decisions] == [
        "",
        "NO:gamma:REVERTED@legs[1].entries[0]",
        "NO:gamma:INVALID_TRANSACTION@legs[1].entries[0]",
        "NO:gamma:OUTSIDE_TIMES@legs[0].conditions[0]",
        "",
    ]
    gamma.run()
    assert gamma.head == (gamma.client.final, gamma.client.chain[-1][0])
    assert (gamma.client.chain[-1][1], gamma.session.cached_results) == ({ALICE: 2, BOB: 1}, 0)
    assert gamma.engine.disputes == ()


def test_A37_errors_give_no_verdict_and_the_executor_recovers() -> None:
    network = Network(gamma := Executor(GAMMA))
    gamma.run()
    network.order(network.make((GAMMA, ALICE, 0)))
    assert not any(isinstance(each, VerdictAttestation) for each in gamma.run(5, ExecutionCallError("down")))
    network.add()
    assert gamma.run(5, ExecutionCallError("down")) == []
    assert gamma.attester.get_status().client_error == "down"
    assert [verdict.verdict for verdict in gamma.vote()] == [Verdict.YES]
    assert gamma.attester.get_status().client_error is None


def test_A38_bundle_behind_an_unanswered_one_gets_no_vote() -> None:
    network = Network(gamma := Executor(GAMMA))
    first, second = network.make((GAMMA, ALICE, 0)), network.make((GAMMA, BOB, 0), valid_until=1)
    network.order(first, second, network.make((GAMMA, ALICE, 1)))
    assert gamma.vote(1) == []
    assert [verdict.bundle_id for verdict in gamma.vote(1)] == [first.id, second.id]


def test_A38_answer_that_arrives_after_the_timeout_is_discarded() -> None:
    network = Network(gamma := Executor(GAMMA))
    network.order(bundle := network.make((GAMMA, ALICE, 0)))
    gamma.run(1)
    while network.get_status(bundle) is None:
        network.add()
    assert (gamma.vote(), gamma.head[0], gamma.client.final, gamma.session.cached_results) == ([], 0, 0, 0)


def test_A38_wrong_prediction_is_executed_again_on_the_real_parent() -> None:
    network = Network(gamma := Executor(GAMMA), delta := Executor(DELTA))
    joint, later = network.make((GAMMA, ALICE, 0), (DELTA, ALICE, 0), data=REVERT), network.make((GAMMA, ALICE, 0))
    network.order(joint, later)
    assert [verdict.verdict for verdict in gamma.vote()] == [Verdict.YES, Verdict.NO]
    network.certify(*delta.vote())
    network.certify(*gamma.vote())
    gamma.run()
    assert (network.get_status(joint), network.get_status(later)) == (Status.ABORT, Status.COMMIT)
    assert gamma.head == (1, gamma.client.chain[1][0])


@pytest.mark.parametrize("is_ahead", [False, True])
def test_A38_diverged_client_freezes_until_it_is_replaced(is_ahead: bool) -> None:
    network = Network(honest := Executor(GAMMA), diverged := Executor(GAMMA, NonceClient(b"salt")))
    network.order(network.make((GAMMA, ALICE, 0)))
    (verdict,), (other,) = honest.vote(), diverged.vote()
    assert (verdict.verdict, verdict.outputs != other.outputs) == (other.verdict, True)
    network.certify(verdict)
    if is_ahead:  # The client claims to have finalized its own block.
        diverged.client.final = 1
        diverged.restart()
    network.order(network.make((GAMMA, ALICE, 1)))
    for _ in range(2):
        assert diverged.run() == []
        assert (diverged.attester.get_status().is_frozen, diverged.session.final_number) == (True, None)
        assert [(each.offence, each.certificate.attestation) for each in diverged.engine.disputes] == [
            ("false outputs", verdict)
        ]
        diverged.restart()
    diverged.client = NonceClient()
    assert diverged.vote() == honest.vote() != []


@pytest.mark.parametrize("options", [{"data": REVERT}, {"nonce": 5}, {"valid_until": 1}])
def test_A38_false_yes_freezes_the_rollup(options: dict[str, Any]) -> None:
    network = Network(gamma := Executor(GAMMA))
    network.order(network.make((GAMMA, ALICE, 0), **options))
    network.certify(*map(falsify, gamma.vote()))
    assert (gamma.run(), gamma.engine.is_frozen(GAMMA), gamma.client.final) == ([], True, 0)
    assert [dispute.offence for dispute in gamma.engine.disputes] == ["a false YES"]


def test_A38_false_no_is_disputed_only_by_an_executor_that_has_the_result() -> None:
    network = Network(prompt := Executor(GAMMA), slow := Executor(GAMMA))
    network.order(network.make((GAMMA, ALICE, 0)))
    network.certify(*map(falsify, prompt.vote()))
    assert ([dispute.offence for dispute in prompt.engine.disputes], slow.engine.disputes) == (["a false NO"], ())
    assert not prompt.engine.is_frozen(GAMMA)


def test_A38_roots_are_signed_only_after_the_client_has_confirmed_them() -> None:
    network = Network(prompt := Executor(GAMMA), slow := Executor(GAMMA))
    network.order(network.make((GAMMA, ALICE, 0)))
    network.certify(*prompt.vote())
    assert (slow.head, slow.head[0], len(slow.client.chain)) == (prompt.head, 1, 1)
    assert slow.run(1) == []
    (roots,) = slow.run()
    assert isinstance(roots, RootAttestation)
    assert [roots] == prompt.run()


@pytest.mark.parametrize("seed", range(12))
def test_A38_random_delays_errors_and_restarts_keep_bundles_atomic(seed: int) -> None:
    randomness = random.Random(seed)
    network = Network(Executor(GAMMA), Executor(GAMMA), Executor(DELTA))
    bundles: list[SignedBundle] = []
    signed: dict[tuple[RollupId, Digest, Digest], VerdictAttestation] = {}
    for height in range(55):
        due: dict[Digest, Attestation] = {}
        for member in network.members:
            fault = randomness.random() if height < 40 else 1
            if fault < 0.08:
                member.client = NonceClient()
            if 0.05 < fault < 0.13:
                member.restart()
            for each in member.run(
                randomness.randrange(12), ExecutionCallError("down") if 0.13 < fault < 0.2 else None
            ):
                due[each.digest] = each
                if isinstance(each, VerdictAttestation):
                    assert signed.setdefault((each.rollup, each.bundle_id, each.assumption), each) == each
        network.certify(*due.values())
        if height < 40:
            sender = randomness.choice((ALICE, BOB, CAROL))
            nonce = sum(network.get_status(each) is not Status.ABORT for each in bundles if get_sender(each) == sender)
            legs = randomness.sample([(GAMMA, sender, nonce), (DELTA, sender, nonce)], 2)
            bundles.append(network.make(*legs, data=REVERT * (randomness.random() < 0.2)))
            network.order(bundles[-1])
    committed = [each for each in bundles if network.get_status(each) is Status.COMMIT]
    assert 0 < len(committed) < len(bundles)
    for member in network.members:
        member.run()
        assert member.head == (len(committed), member.client.chain[member.client.final][0])
        assert member.client.chain[member.client.final][1] == Counter(map(get_sender, committed))
        assert member.engine.disputes == ()


def get_sender(bundle: SignedBundle) -> bytes:
    return decode_transaction(bundle.bundle.legs[0].entries[0]).sender
