"""Directed scenarios: scripted runs for situations that random seeds rarely reach.

Each scenario drives four simulated validators through a `ScenarioHarness`, dropping or delaying chosen messages, and
returns whether the protocol reached the expected state. All checkers stay active. Tests run each scenario on the
unmodified product, and some mutants name a scenario that kills them.
"""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from itertools import combinations
from typing import NamedTuple

from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash, encode_payload
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.evidence import SignedDigest
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.peer_messages import (
    MAX_SYNC_BLOCKS,
    Batches,
    DecryptionShares,
    GetBatches,
    GetCertificates,
    Have,
    Hello,
    PeerMessage,
    SnapshotOffer,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Digest
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes, encode_signers
from sequencer.testing.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.testing.simulation.runner import Mutate
from sequencer.testing.simulation.runtime.network import LOST
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND
from sequencer.testing.simulation.simulator import Simulation

Intercept = Callable[[int, int, PeerMessage], int | None]
"""Maps (source, target, message) to a delay in microseconds, `LOST`, or None for the normal delay."""


class ScenarioHarness:
    """Four freshly started validators without random faults. The caller advances time."""

    def __init__(self, seed: int = 1) -> None:
        self._seed = seed
        self.reset(SIMULATION_PARAMETERS)

    def reset(self, parameters: Parameters, has_encrypted: bool = False) -> None:
        """Start a new network from genesis with the given protocol parameters."""
        options = SimulationOptions(faults=(), parameters=parameters, encrypted="always" if has_encrypted else "never")
        self.simulation = Simulation(self._seed, options)
        self.simulation.start()

    @property
    def nodes(self) -> list[SimulatedNode]:
        """The validators."""
        return self.simulation.nodes

    def get_leader(self, view: int) -> int:
        """Return the leader of a view."""
        return self.simulation.genesis.committee.get_leader(view)

    def intercept(self, intercept: Intercept | None) -> None:
        """Install a function that delays or drops messages, or remove it with None."""
        self.simulation.network.intercept = intercept

    def advance(self, seconds: float) -> None:
        """Run for `seconds` of simulated time."""
        self.simulation.advance(int(seconds * SECOND))

    def advance_until(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Run until the condition holds or `seconds` have passed, and return whether it holds."""
        for _ in range(int(seconds * 200)):
            if condition():
                return True
            self.simulation.advance(5 * MILLISECOND)
        return condition()

    def get_height(self, node: int) -> int:
        """Return the node's latest delivered height."""
        return max(self.nodes[node].store.durable.blocks, default=0)

    def get_position(self, node: int, lane: int) -> int:
        """Return how far a node has delivered a lane."""
        blocks = self.nodes[node].store.durable.blocks
        return blocks[max(blocks)].header.cut[lane].position if blocks else 0

    def has_logged(self, node: int, kind: RecordKind, number: int) -> bool:
        """Return whether the node's vote log has a durable record of this kind for the view `number`."""
        return any(record.kind is kind and record.number == number for record in self.nodes[node].store.durable.votes)

    def crash(self, node: int) -> None:
        """Kill a node and its connections."""
        self.nodes[node].crash()
        self.simulation.network.drop_node(node)

    def restart(self, node: int) -> None:
        """Restart a node from its disk and reconnect it."""
        self.nodes[node].boot()
        self.simulation.network.reconnect_node(node)

    def submit(self, node: int, item: bytes) -> None:
        """Submit an encoded item as a client."""
        self.nodes[node].submit(1, (item,))


DirectedScenario = Callable[[ScenarioHarness], bool]
"""A scripted run that returns whether the protocol reached the expected state."""


class ScenarioResult(NamedTuple):
    """The result of a scenario."""

    completed: bool
    rules: tuple[str, ...]
    """The violated rules, in the order in which they were reported."""
    detail: str = ""
    """A description of the first violation."""


def run_scenario(scenario: DirectedScenario, mutate: Mutate | None = None) -> ScenarioResult:
    """Run a scenario, inside the context `mutate()` if one is given."""
    with mutate() if mutate is not None else nullcontext():
        harness = ScenarioHarness()
        completed = scenario(harness)
    violations = harness.simulation.history.violations
    detail = violations[0].detail if violations else ""
    return ScenarioResult(completed, tuple(violation.rule for violation in violations), detail)


PASSED = ScenarioResult(completed=True, rules=())


def make_item(harness: ScenarioHarness, sequence: int, nonce_key: int = 0) -> bytes:
    """Return a signed transaction from the first account that sets one key."""
    workload = harness.simulation.users.workload
    payer = workload.accounts[0]
    leg = Leg(3, payer, (), (Operation("set", (f"kv/directed{sequence}", 1)),), None)
    network_id = harness.simulation.genesis.network_id
    bundle = Bundle(
        network_id=network_id,
        payer=payer,
        nonce_key=nonce_key,
        sequence=sequence,
        valid_from=0,
        valid_until=2**40,
        deps=(),
        legs=(leg,),
    )
    signed: SignedBundle = workload.sign_bundle(bundle)
    return signed.item_bytes


def forwarding_deadlock(harness: ScenarioHarness) -> bool:
    """The network must progress when only one validator sees view 1 notarized and the next leader is silent (F1-F4).

    Return whether the scripted run reached the expected state.
    """
    byzantine = harness.get_leader(2)
    proposer = harness.get_leader(1)
    late, chosen = (node for node in range(4) if node not in (byzantine, proposer))

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if source == byzantine:
            is_first_notarize = isinstance(message, Vote) and message.kind is VoteKind.NOTARIZE and message.view == 1
            return 1_000 if is_first_notarize and target == chosen else LOST
        is_first = isinstance(message, Proposal) and message.header.view == 1
        return LOST if is_first and target == late else 1_000

    harness.advance(0.1)
    harness.intercept(intercept)
    harness.advance(40)
    return all(harness.get_height(node) >= 3 for node in (proposer, late, chosen))


def lost_push(harness: ScenarioHarness) -> bool:
    """A batch lost with a connection must be pushed again and ordered, even with one validator down (L2b).

    Return whether the scripted run reached the expected state.
    """
    owner = harness.get_leader(1)
    dead = harness.get_leader(2)
    victim = harness.get_leader(3)
    harness.advance(1)
    harness.crash(dead)
    is_disconnected = False

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        nonlocal is_disconnected
        if source == victim and isinstance(message, GetBatches | SyncRequest):
            return LOST  # Fetching would hide a missing resend.
        if isinstance(message, Batch) and (source, target) == (owner, victim) and not is_disconnected:
            is_disconnected = True
            harness.simulation.network.break_connection(min(owner, victim), max(owner, victim))
            return LOST
        # Hold back proposals, or the victim's vote would get the batch ordered.
        is_early = harness.simulation.scheduler.now_us < 2_500_000
        if is_disconnected and is_early and isinstance(message, Proposal):
            return LOST
        return None

    harness.intercept(intercept)
    harness.submit(owner, make_item(harness, 0))
    harness.advance(30)
    return is_disconnected and all(harness.get_position(node, owner) == 1 for node in range(4) if node != dead)


def sequence_gap(harness: ScenarioHarness) -> bool:
    """Two transactions must both commit when they are submitted in reverse order to different validators (A6).

    Return whether the scripted run reached the expected state.
    """
    harness.advance(1)
    harness.submit(0, make_item(harness, 1))
    harness.advance(4)
    harness.submit(1, make_item(harness, 0))
    harness.advance(15)
    results = [result for block in harness.simulation.execution.get_blocks() for result in block.results]
    return [result.status for result in results if result.status is not Status.INADMISSIBLE] == [Status.COMMIT] * 2


def gap_below_tip(harness: ScenarioHarness) -> bool:
    """A validator that has a lane's second batch but not its first must not announce the second (L4).

    Return whether the scripted run reached the expected state.
    """
    owner = harness.get_leader(1)
    victim = harness.get_leader(4)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        is_first = isinstance(message, Batch) and message.header.position == 1 and (source, target) == (owner, victim)
        is_early = harness.simulation.scheduler.now_us < 3_000_000
        if is_early and (is_first or isinstance(message, Proposal)):
            return LOST
        return None

    harness.advance(1)
    harness.intercept(intercept)
    # With its view timeout already running, the victim announces the lane before it searches the lane for work.
    harness.submit(victim, make_item(harness, 0, nonce_key=1))
    for sequence in range(2):
        harness.submit(owner, make_item(harness, sequence))
        harness.advance(0.3)
    harness.advance(10)
    return harness.get_position(victim, owner) == 2


def restart_with_finalize(harness: ScenarioHarness) -> bool:
    """The network must recover when all validators crash after only two have logged a finalize vote (F5).

    Return whether the scripted run reached the expected state.
    """
    finalizers = (0, 1)
    others = (2, 3)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if isinstance(message, Vote) and message.view == 1 and (target in others or message.kind is VoteKind.FINALIZE):
            return LOST
        return None

    harness.advance(0.1)
    harness.intercept(intercept)
    ready = harness.advance_until(
        lambda: all(harness.has_logged(node, RecordKind.FINALIZE, 1) for node in finalizers), 10
    )
    for node in range(4):
        harness.crash(node)
    harness.intercept(None)
    harness.advance(2)
    for node in range(4):
        harness.restart(node)
    harness.advance(30)
    return ready and all(harness.get_height(node) >= 3 for node in range(4))


def late_notarization(harness: ScenarioHarness) -> bool:
    """A validator that restarts after voting in view 5 must not vote finalize on a notarization of view 3 (V12).

    Return whether the scripted run reached the expected state.
    """
    digest = bytes([3]) * 32
    for node in range(4):
        harness.crash(node)
    records = (VoteRecord(RecordKind.NOTARIZE, 0, 3, digest), VoteRecord(RecordKind.NULLIFY, 0, 5, ZERO_DIGEST))
    harness.nodes[0].store.plant_votes(records)
    harness.nodes[0].boot()
    message = compute_signing_bytes(harness.simulation.genesis.hash, 0, SignatureKind.NOTARIZE, 3, digest)
    signers = [peer.config.keys[0].signer for peer in harness.nodes[1:]]
    signatures = tuple(signer.sign(message) for signer in signers if signer is not None)
    harness.nodes[0].on_message(1, Certificate(VoteKind.NOTARIZE, 0, 3, digest, encode_signers((1, 2, 3)), signatures))
    harness.advance(1)
    return not harness.has_logged(0, RecordKind.FINALIZE, 3)


def restart_alone(harness: ScenarioHarness) -> bool:
    """A validator that logs a finalize vote and restarts without peers must not nullify that view (V11).

    Return whether the scripted run reached the expected state.
    """

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if isinstance(message, Vote) and message.kind is VoteKind.FINALIZE:
            return LOST
        return None

    harness.advance(0.1)
    harness.intercept(intercept)
    ready = harness.advance_until(lambda: harness.has_logged(0, RecordKind.FINALIZE, 1), 10)
    for node in range(4):
        harness.crash(node)
    harness.advance(1)
    harness.nodes[0].boot()
    harness.advance(20)
    return ready and not harness.has_logged(0, RecordKind.NULLIFY, 1)


def restart_with_own_batch(harness: ScenarioHarness) -> bool:
    """A validator that crashes with an unordered batch must extend that batch after it restarts (rule L1).

    Return whether the scripted run reached the expected state.
    """

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if isinstance(message, Proposal) and harness.simulation.scheduler.now_us < 4_000_000:
            return LOST
        return None

    harness.intercept(intercept)
    harness.advance(1)
    harness.submit(0, make_item(harness, 0))
    harness.advance(0.5)
    harness.crash(0)
    harness.restart(0)
    harness.submit(0, make_item(harness, 0, nonce_key=1))
    harness.advance(20)
    return all(harness.get_position(node, 0) == 2 for node in range(4))


def long_absence(harness: ScenarioHarness) -> bool:
    """A validator must catch up after missing more blocks than fit in one sync response (R2).

    Return whether the scripted run reached the expected state.
    """
    harness.advance(3)
    harness.crash(3)
    for sequence in range(10):
        harness.submit(sequence % 3, make_item(harness, sequence))
        harness.advance(8)
    gap = harness.get_height(0) - harness.get_height(3)
    harness.restart(3)
    harness.advance(10)
    return gap > MAX_SYNC_BLOCKS and harness.get_height(3) >= harness.get_height(0) - 1


def state_sync_without_finality(harness: ScenarioHarness) -> bool:
    """A validator that installs a snapshot must retain its certificates above the finalized view (R2g, F5).

    Return whether the scripted run reached the expected state.
    """
    hellos: list[Hello] = []

    def drop_proposals(source: int, target: int, message: PeerMessage) -> int | None:
        # Without proposals, nullifications accumulate above the finalized view.
        return LOST if isinstance(message, Proposal) else None

    def drop_proposals_and_offers(source: int, target: int, message: PeerMessage) -> int | None:
        return LOST if isinstance(message, Proposal | SnapshotOffer) else None

    def isolate(source: int, target: int, message: PeerMessage) -> int | None:
        if source == 3 and isinstance(message, Hello):
            hellos.append(message)
        return LOST  # Peers must not supply the certificates again.

    harness.reset(replace(SIMULATION_PARAMETERS, retain_heights=4, snapshot_interval_heights=4))
    harness.advance(3)
    harness.crash(3)
    harness.advance(40)  # The other validators prune the blocks that validator 3 lacks.
    harness.nodes[3].store.erase()  # A validator that votes would find the certificates in its vote log.
    harness.intercept(drop_proposals_and_offers)
    harness.restart(3)
    harness.advance(6)  # The nullifications must be newer than the peers' HELLOs, which the validator keeps.
    nullified = max(
        view for kind, view in harness.simulation.history.epochs[0].certificates if kind is VoteKind.NULLIFY
    )
    harness.intercept(drop_proposals)
    has_installed = harness.advance_until(lambda: harness.nodes[3].snapshots_installed > 0, 10)
    harness.intercept(isolate)
    harness.simulation.network.break_connection(0, 3)  # The next HELLO reveals the certificates that it holds.
    harness.advance(5)
    if not any(certificate.view == nullified for hello in hellos for certificate in hello.certificates):
        harness.simulation.history.report("F5", nullified, 3, "lost this view's nullification in state sync", "view")
    harness.intercept(None)
    harness.advance(20)
    return has_installed and harness.get_height(3) >= harness.get_height(0) - 1


def relayed_vote(harness: ScenarioHarness) -> bool:
    """A vote that a Byzantine validator relays as its own must not complete a quorum (G4).

    Return whether the scripted run reached the expected state.
    """
    # The Byzantine validator leads view 2, so that no proposal reveals the real certificate.
    witness = harness.get_leader(1)
    byzantine = harness.get_leader(2)
    victim, silent = (node for node in range(4) if node not in (witness, byzantine))
    harness.simulation.history.faulty.add(byzantine)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        is_vote = isinstance(message, Vote) and message.view == 1 and message.kind is VoteKind.NOTARIZE
        if is_vote and source == witness and target == victim:
            harness.simulation.scheduler.call_after(2_000, harness.nodes[victim].on_message, byzantine, message)
        is_lost = source == byzantine or (is_vote and source == silent) or isinstance(message, Certificate | Hello)
        return LOST if is_lost else 1_000

    harness.advance(0.1)
    harness.intercept(intercept)
    harness.advance(3)
    has_finalized = harness.has_logged(victim, RecordKind.FINALIZE, 1)
    harness.intercept(None)
    harness.advance(20)
    return not has_finalized and all(harness.get_height(node) >= 3 for node in (victim, witness, silent))


def malformed_evidence(harness: ScenarioHarness) -> bool:
    """A malformed nullify vote that names a block must not produce evidence that fails to verify (X3).

    Return whether the scripted run reached the expected state.
    """
    byzantine = harness.get_leader(2)
    view = 5
    digest = bytes([7]) * 32
    harness.simulation.history.faulty.add(byzantine)
    signer = harness.nodes[byzantine].config.keys[0].signer
    assert signer is not None
    finalize, nullify = (
        signer.sign(compute_signing_bytes(harness.simulation.genesis.hash, 0, kind, view, digest))
        for kind in (SignatureKind.FINALIZE, SignatureKind.NULLIFY)
    )
    harness.advance(0.1)
    others = [node for node in range(4) if node != byzantine]
    for node in others:
        harness.nodes[node].on_message(byzantine, Vote(VoteKind.FINALIZE, 0, view, digest, finalize))
        harness.nodes[node].on_message(
            byzantine, SignedDigest(SignatureKind.NULLIFY, 0, byzantine, view, digest, nullify)
        )
    harness.advance(5)
    return all(harness.get_height(node) >= 3 for node in others)


def skipped_view(harness: ScenarioHarness) -> bool:
    """Validators must reject a proposal that skips a view without a nullification (V3).

    Return whether the scripted run reached the expected state.
    """
    byzantine = harness.get_leader(4)
    others = [node for node in harness.nodes if node.index != byzantine]
    harness.simulation.history.faulty.add(byzantine)
    headers = harness.simulation.history.headers

    def send_forged(proposal: Proposal) -> None:
        header = proposal.header
        parent = headers[headers[header.parent_digest].parent_digest]
        forged_header = replace(
            header,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            cut=parent.cut,
        )
        signer = harness.nodes[byzantine].config.keys[0].signer
        assert signer is not None
        message = compute_signing_bytes(
            harness.simulation.genesis.hash, 0, SignatureKind.PROPOSAL, forged_header.view, forged_header.digest
        )
        forged = Proposal(forged_header, proposal.justification, signer.sign(message))
        harness.simulation.observers.on_sent(harness.nodes[byzantine], None, forged)
        for node in others:
            harness.simulation.scheduler.call_after(1_000, node.on_message, byzantine, forged)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if isinstance(message, Vote) and message.kind is VoteKind.FINALIZE and message.view == 3:
            return LOST  # If view 3 were finalized, the proposal would be rejected for a different reason.
        if source != byzantine or not isinstance(message, Proposal) or message.header.view != 4:
            return None
        if target == others[0].index:
            send_forged(message)
        return LOST

    harness.intercept(intercept)
    harness.advance(30)
    return all(harness.get_height(node.index) >= 5 for node in others)


def skipped_notarization(harness: ScenarioHarness) -> bool:
    """A validator must request a nullification that does not fit in a proposal's justification (P3).

    Return whether the scripted run reached the expected state.

    One validator sees view 1 notarized while the others see it nullified. Proposals are then dropped until more views
    have been skipped than one justification can cover. That validator must still vote for the next proposal.
    """
    view = 2 + harness.simulation.genesis.parameters.max_justification_certificates + 1
    witness = next(node for node in range(4) if node not in (harness.get_leader(1), harness.get_leader(view)))
    has_requested = False

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        nonlocal has_requested
        has_requested |= source == witness and isinstance(message, GetCertificates)
        if isinstance(message, Proposal):
            return LOST if 1 < message.header.view < view else None
        if isinstance(message, Vote) and message.view == 1:
            if (message.kind is VoteKind.NOTARIZE) != (target == witness):
                return LOST
            return None
        if isinstance(message, Vote) and message.view == view and target == witness:
            return LOST  # Keep the witness in this view until it has voted.
        certificate = message.entry_certificate if isinstance(message, Vote) else message
        is_withheld = isinstance(certificate, Certificate) and certificate.view == 1 and witness in (source, target)
        return LOST if is_withheld and not has_requested else None

    harness.advance(0.1)
    harness.intercept(intercept)
    return harness.advance_until(lambda: harness.has_logged(witness, RecordKind.NOTARIZE, view), 110)


def log_of_another_epoch(harness: ScenarioHarness) -> bool:
    """A restarting validator must ignore vote log records from another epoch (R1).

    Return whether the scripted run reached the expected state.
    """
    harness.advance(0.1)
    harness.crash(0)
    for kind in (RecordKind.NOTARIZE, RecordKind.FINALIZE):
        harness.nodes[0].store.plant_votes([VoteRecord(kind, 7, 1_000, bytes([7]) * 32)])
    harness.restart(0)
    harness.advance(20)
    return all(harness.get_height(node) >= 3 for node in range(4)) and not harness.has_logged(
        0, RecordKind.NULLIFY, 1_000
    )


def store_behind_the_log(harness: ScenarioHarness) -> bool:
    """A validator that loses its latest blocks but not its vote log must catch up without equivocating (D1).

    Return whether the scripted run reached the expected state.
    """
    for sequence in range(4):
        harness.submit(sequence % 3, make_item(harness, sequence))
        harness.advance(4)
    harness.crash(3)
    height = harness.get_height(3)
    harness.nodes[3].store.lose_blocks_from(height - 3)
    harness.restart(3)
    harness.advance(15)
    return height >= 4 and harness.get_height(3) >= max(height, harness.get_height(0) - 1)


def fork_above_finality(harness: ScenarioHarness) -> bool:
    """A validator must not announce two batches at one lane position, even across a restart (L4d).

    Return whether the scripted run reached the expected state.

    The victim holds one fork of a lane while the other is finalized, and announces a batch on top of the finalized
    fork. It crashes before the finalized block is durable, and then receives a batch that extends its original fork.
    """
    byzantine, victim, *others = (harness.get_leader(view) for view in (4, 3, 1, 2))
    harness.simulation.history.faulty.add(byzantine)
    is_isolated = False

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        informs_victim = target == victim and (is_isolated or isinstance(message, Batches | SyncResponse))
        # The other validators would stop ordering the lane if they learned of the fork.
        reveals_fork = source == victim and isinstance(message, Proposal | Have | SignedDigest)
        if byzantine in (source, target) or informs_victim or reveals_fork:
            return LOST
        return None

    harness.intercept(intercept)
    harness.advance(1)
    first = make_batch(harness, byzantine, 1, ZERO_DIGEST, 0)
    held, finalized = (make_batch(harness, byzantine, 2, first.digest, label) for label in (1, 2))
    push(harness, first, *others, victim)
    push(harness, held, victim)
    push(harness, finalized, *others)
    harness.advance(8)
    is_fork_finalized = [harness.get_position(node, byzantine) for node in (victim, *others)] == [1, 2, 2]
    push(harness, make_batch(harness, byzantine, 3, finalized.digest, 3), victim)
    harness.advance(1)
    is_isolated = True
    harness.crash(victim)
    harness.restart(victim)
    push(harness, make_batch(harness, byzantine, 3, held.digest, 4), victim)
    harness.advance(1)
    harness.crash(victim)
    harness.intercept(None)
    harness.restart(victim)
    harness.advance(10)
    return is_fork_finalized and harness.get_position(victim, byzantine) >= 2


def restart_below_the_window(harness: ScenarioHarness) -> bool:
    """A validator that loses finalized blocks in a crash may restore more batches than the lane window holds (I11).

    Return whether the scripted run reached the expected state.
    """
    harness.reset(
        replace(SIMULATION_PARAMETERS, lane_window=8, lane_window_slack=1, max_lane_advance=1, batch_target_bytes=1)
    )
    victim = 0
    busy = 1
    withheld = 2

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        # One missing batch stops the victim from storing blocks, while it keeps accepting the busy lane.
        is_needed = isinstance(message, Batches | SyncResponse) or (source == withheld and isinstance(message, Batch))
        return LOST if target == victim and is_needed else None

    harness.intercept(intercept)
    harness.advance(1)
    harness.submit(withheld, make_item(harness, 0, nonce_key=1))
    for sequence in range(40):
        harness.submit(busy, make_item(harness, sequence))
        harness.advance(0.1)
    harness.crash(victim)
    harness.intercept(lambda source, target, message: LOST if target == victim else None)
    harness.restart(victim)
    harness.advance(3)
    harness.simulation.bounds.check(harness.nodes)
    replica = harness.nodes[victim].replica
    return replica is not None and replica.get_bounds(harness.nodes[victim].get_instant())["lane_chain"][0] > 9


def restart_after_unordered_batch(harness: ScenarioHarness) -> bool:
    """An accepted item must survive when its epoch ends without it and its validator restarts in a later one (E5d).

    Return whether the scripted run reached the expected state.
    """
    harness.reset(replace(SIMULATION_PARAMETERS, epoch_ms=4_000))
    owner = harness.nodes[0]
    is_lane_blocked = True
    owner.config = replace(owner.config, is_gossip_enabled=False)  # Otherwise a peer would order the item.

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if source == 0 and is_lane_blocked and isinstance(message, Batch | Batches | Proposal):
            return LOST
        return None

    def restart() -> None:
        harness.crash(0)
        harness.restart(0)

    harness.intercept(intercept)
    restart()
    harness.advance(2)
    harness.submit(0, make_item(harness, 0))
    is_accepted = harness.advance_until(lambda: harness.has_logged(0, RecordKind.OWN_BATCH, 1), 1)
    owner.config = replace(owner.config, is_lane_enabled=False)  # Keep the item out of the next epoch's batches.
    restart()
    has_moved = harness.advance_until(
        lambda: any(block.header.epoch for block in owner.store.durable.blocks.values()), 20
    )
    owner.config = replace(owner.config, is_lane_enabled=True)
    is_lane_blocked = False
    restart()
    is_ordered = harness.advance_until(lambda: harness.simulation.execution.counts["final"] == 1, 15)
    return is_accepted and has_moved and is_ordered


def silent_leader(harness: ScenarioHarness) -> bool:
    """On a fast network, a leader that never proposes must cost no more in the tenth round than in the first (T6).

    Return whether the scripted run reached the expected state.
    """
    harness.reset(replace(SIMULATION_PARAMETERS, max_view_timeout_ms=60_000))
    harness.intercept(lambda source, _, message: LOST if source == 3 and isinstance(message, Proposal) else MILLISECOND)
    harness.advance(60)
    goal = harness.get_height(0) + 6  # Two rounds take 12 s at the base timeout.
    return harness.advance_until(lambda: harness.get_height(0) >= goal, 15)


def lost_shares(harness: ScenarioHarness) -> bool:
    """A block must be decrypted although every validator's shares were lost with its connections (H7, F5).

    Return whether the scripted run reached the expected state.
    """
    harness.reset(SIMULATION_PARAMETERS, has_encrypted=True)
    simulation = harness.simulation
    senders = set[int]()

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if not isinstance(message, DecryptionShares):
            return None
        senders.add(source)
        return LOST

    harness.intercept(intercept)
    harness.advance(1)
    harness.nodes[0].submit(1, tuple(simulation.users.make_item() for _ in range(10)))
    is_lost = harness.advance_until(lambda: len(senders) == 4, 5)
    harness.intercept(None)
    for first, second in combinations(range(4), 2):
        simulation.network.break_connection(first, second)
    simulation.wait_for_progress()
    return is_lost and harness.advance_until(lambda: "committed" in simulation.count_outcomes("encrypted"), 10)


def make_batch(harness: ScenarioHarness, lane: int, position: int, parent: Digest, label: int) -> Batch:
    """Return a batch signed by the lane's owner. Different labels give conflicting batches."""
    config = harness.nodes[lane].config
    assert config.keys[0].signer is not None
    payload = encode_payload((make_item(harness, 0, nonce_key=label),))
    header = BatchHeader(
        epoch=0,
        lane=lane,
        position=position,
        parent=parent,
        payload_hash=compute_payload_hash(payload),
        payload_bytes=len(payload),
        item_count=1,
    )
    signature = config.keys[0].signer.sign(header.compute_signing_bytes(config.genesis.hash))
    return Batch(header, signature, payload)


def push(harness: ScenarioHarness, batch: Batch, *targets: int) -> None:
    """Deliver a batch from its lane's owner to `targets`."""
    owner = harness.nodes[batch.header.lane]
    harness.simulation.observers.on_sent(owner, None, batch)
    for target in targets:
        harness.simulation.scheduler.call_after(1_000, harness.nodes[target].on_message, owner.index, batch)
