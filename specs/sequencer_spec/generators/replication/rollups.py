"""A network with external rollups, whose blocks a case finalizes one at a time."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.execution.access import read_access
from sequencer_spec.executors.attester import Seat
from sequencer_spec.executors.lists import ListId, group_undecided
from sequencer_spec.executors.prediction import predict_verdicts
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.execution.scenario import READ, WRITE, leg, op
from sequencer_spec.generators.replication.network import Network
from sequencer_spec.generators.replication.scenario import MEMBER, Scenario, prove_by_last
from sequencer_spec.generators.replication.steps import describe_verdict
from sequencer_spec.generators.samples import (
    ALICE,
    BOB,
    CAROL,
    get_key,
    get_seed,
    list_executors,
    make_bundle,
    sign_bundle,
    to_wire,
)
from sequencer_spec.peer_messages import HeadProof, SyncResponse
from sequencer_spec.replication.state_sync import is_pruned
from sequencer_spec.signatures import sign
from sequencer_spec.types.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorVote,
    Verdict,
    VerdictList,
    combine_votes,
)
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.bundle import Bundle, Leg
from sequencer_spec.types.directory import ExecutorKey, compute_possession_bytes
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Rollup, RollupKind, Security
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.primitives import Digest

ALPHA = 1
"""An embedded rollup."""
OWN = 2
"""An external rollup with three seats, which the executor under test runs by default."""
OTHER = 3
"""An external rollup with one seat."""
NEW = 4
"""The rollup that a case registers."""
OPTIMISTIC: dict[str, Any] = {"gas_per_second": 4_000_000, "security": Security.OPTIMISTIC}
SHORTEST_TIMEOUT: dict[str, Any] = {"timeout_ticks": 12}
"""The parameter with which a bundle of block 1 that delays another one times out in block `TIMEOUT_HEIGHT` (A8f)."""
TIMEOUT_HEIGHT = 18
STEP_MS = 50
"""The time after each step, in which a node sends its next request or batch."""


def make_external(number: int, name: str, seats: int, owner: bytes | None = None, **changes: Any) -> Rollup:
    """Return a rollup on which Alice has 100 usd. `owner` is the account of its first seat."""
    first, *others = list_executors(f"{name}-", seats)
    state = (f"balance/usd/{ALICE.hex()}", 100), ("kv/n", 7)
    return replace(
        Rollup(number, name, "transfer", RollupKind.EXTERNAL, state, (replace(first, account=owner), *others)),
        **changes,
    )


class RollupScenario(Scenario):
    """A validator if it observes `lane`, and otherwise the executor in seat 0 of `executes`.

    The rollup `own` has three seats and takes the changes in `own`. The rollup `other` has one.
    With `has_seat_accounts`, Carol owns the first seat of each.
    """

    def __init__(
        self,
        observe: str,
        own: Mapping[str, Any] = {},
        key: str = "own-a",
        executes: int = OWN,
        funds: Mapping[bytes, int] = {},
        has_seat_accounts: bool = False,
        **parameters: Any,
    ) -> None:
        owner = CAROL if has_seat_accounts else None
        rollups = make_external(OWN, "own", 3, owner, **own), make_external(OTHER, "other", 1, owner)
        seat = {"executor": {"rollup": executes, "seat": 0, "secret_key": to_hex(get_seed(key))}}
        self._is_member = "lane" in observe
        super().__init__(
            Network(rollups=rollups, funds={CAROL: 10**9, **funds}, batch_interval_ms=1, **parameters),
            observe,
            **(MEMBER if self._is_member else seat),
        )
        self.network.may_lead_next = not self._is_member
        self.state = self.network.ledger.state
        self._items = list[bytes]()
        self._sequences = Counter[tuple[bytes, int]]()
        self._list_ids: dict[tuple[int, Digest], ListId] = {}
        self._revisions: dict[ListId, dict[tuple[BundleVerdict, ...], int]] = {}
        self._known: set[str] = set()
        """The executor's verdicts before the latest result."""
        self._is_merging = False

    @property
    def next_index(self) -> int:
        """The index in the next block of the bundle that is added next."""
        return len(self._items)

    def pad(self, index: int) -> None:
        """Fill the next block with undecodable items up to an index."""
        self._items += [b"x"] * (index - self.next_index)

    def step(self, **step: Any) -> None:
        if "restart" in step:
            self._known = set()
        elif self.node.attester is not None and not self._is_merging:
            self._known = set(map(describe_verdict, self.node.attester.verdicts.values()))
        self._is_merging = step.get("merge", False)
        super().step(**step)

    def add_bundle(self, *legs: Leg, **changes: Any) -> Digest:
        """Put a bundle in the next block, and return its id."""
        signed = self.make_bundle(*legs, **changes)
        self._items.append(signed.item_bytes)
        return signed.bundle.id

    def make_bundle(self, *legs: Leg, nonce_key: int = 0, **changes: Any) -> SignedBundle:
        """Return the next bundle of its first signer, who pays. Its legs declare their implied access sets."""
        payer = legs[0].signer
        bundle = make_bundle(
            *legs,
            network_id=self.genesis.network_id,
            payer=payer,
            nonce_key=nonce_key,
            sequence=self._sequences[payer, nonce_key],
            **changes,
        )
        self._sequences[payer, nonce_key] += 1
        if not bundle.no_verdict and not self.state.rollups.external.isdisjoint(bundle.rollups):
            declared = [part if part.gas or part.client_gas else self._declare(bundle, part) for part in legs]
            bundle = replace(bundle, legs=tuple(declared))
        return sign_bundle(bundle)

    def _declare(self, bundle: Bundle, part: Leg) -> Leg:
        """Return a leg that declares the keys which it would access if its rollup were embedded."""
        all_embedded = replace(self.state.rollups, external=frozenset())
        keys = read_access(replace(bundle, legs=(part,)), all_embedded)[part.rollup] or {}
        return replace(part, access=tuple((key, WRITE if keys[key] else READ) for key in sorted(keys)))

    def add_dependent(self, *deps: Digest) -> None:
        """Put an embedded bundle in the next block that waits for these deps, so that they use their ticks (A25)."""
        self.add_bundle(leg(ALPHA), deps=deps)

    def add_transfer(self, destination: int = OWN) -> None:
        """Put a transfer from `ALPHA` in the next block, whose delivery changes a rollup without a verdict."""
        self.add_bundle(leg(ALPHA, op("send", destination, "usd", BOB, 1)))

    def set_key(self, rollup: int, key: str) -> None:
        """Put an item in the next block that gives seat 0 a new key."""
        proof = sign(get_seed(key), compute_possession_bytes(self.genesis.network_id, CAROL, get_key(key)))
        request = encode(ExecutorKey(rollup, 0, get_key(key), proof))
        self.add_bundle(leg(0, op("set_executor", request), signer=CAROL))

    def extend(self, *items: bytes | Attestation | BundleVerdict) -> FinalizedBlock:
        """Return the next block, which has the added bundles and then these items or certificates."""
        added = self._items
        self._items = []
        block = self.network.extend(
            *added, *(item if isinstance(item, bytes) else self.certify(item) for item in items)
        )
        for list_id, entries in group_undecided(self.state).items():
            self._list_ids |= {(list_id.rollup, entry.item_id): list_id for entry in entries}
        return block

    def grow(self, count: int) -> list[FinalizedBlock]:
        """Return the next blocks without delivering them. The first has the added bundles."""
        return [self.extend() for _ in range(count)]

    def deliver(
        self, *blocks: FinalizedBlock, certified: int = 0, head: HeadProof | None = None, **options: Any
    ) -> None:
        """Pass blocks to the node, with the end of their epoch and perhaps the certificate of a height."""
        last = blocks[-1].header
        change = self.network.end_epoch(last.epoch) if last.is_closing else None
        if self._is_member:
            self.finalize(*blocks, wait=STEP_MS, **options)
            if change is not None:
                self._enter_next_epoch(change)
            return
        response = SyncResponse(
            blocks=tuple(prove_by_last(blocks)),
            commitment=self.network.certify_height(certified) if certified else None,
            oldest=1,
            newest=last.height,
            epoch_change=change,
            head=head,
        )
        self.receive(self.sync_peer, response, wait=STEP_MS, **options)

    def _enter_next_epoch(self, change: EpochChange) -> None:
        """Take a validator into the epoch after `change`, and allow it to create batches there."""
        epoch = change.commitment.epoch + 1
        self.receive_changes(0, change)
        if self.network.is_own_view(epoch, view=1):  # Only `expect_relayed` lets the node lead.
            self.receive(0, self.network.nullify(epoch, view=1), merge=True)
        self.greet(0, 1, merge=True)

    def prove_head(self) -> HeadProof:
        """Return the proof of the network's newest block."""
        header = self.network.blocks[-1].header
        return HeadProof(header, self.network.finalize(header), tuple(map(self.network.end_epoch, range(header.epoch))))

    def restart(self) -> None:
        """Restart an executor, and let it learn that it does not lag."""
        self.step(restart=True, merge=True)
        self.report_no_blocks()

    def report_no_blocks(self) -> None:
        """Tell the node that its peer has no newer block."""
        response = SyncResponse(blocks=(), commitment=None, oldest=1, newest=self.node.head.height)
        self.receive(self.sync_peer, response, wait=STEP_MS)

    def deliver_block(self, *items: bytes | Attestation | BundleVerdict, **options: Any) -> None:
        """Deliver the next block, which has the added bundles and then these items or certificates."""
        self.deliver(self.extend(*items), **options)

    def deliver_blocks(self, count: int) -> None:
        """Deliver the next blocks one at a time."""
        for _ in range(count):
            self.deliver_block()

    def deliver_at_once(self, count: int) -> None:
        """Deliver the next blocks in one step. A node may act after each or after the last, so nothing is observed."""
        self.deliver(*self.grow(count), observe=[])

    def install_snapshot(self) -> None:
        """Make the node download the snapshot of the network's newest block, because its next one is pruned."""
        height = self.network.blocks[-1].header.height
        self.reveal_history()
        self.wait(1_000)
        if self._is_member:
            self.hello((0, 1), finalized_height=99)
        pruned = SyncResponse(blocks=(), commitment=None, oldest=height + 1, newest=99)
        while not is_pruned(self.node):
            self.receive(self.sync_peer, pruned, wait=STEP_MS)
        self.send_snapshot()

    def send_snapshot(self) -> None:
        """Let all peers offer the snapshot of the network's newest block, and let one of them send it."""
        offer, chunk = self.network.take_snapshot()
        self.receive(sorted(self.node.peers), offer)
        self.receive(0, chunk, wait=STEP_MS)

    def send_state(self) -> None:
        """Complete the executor's download of the rollup `OWN` with its newest state (A49)."""
        self.step(rollup_state=to_wire(sorted(self.state.states[OWN].items())), wait=STEP_MS)

    def predict(self, bundle: Digest, rollup: int = OWN, *, known: Sequence[BundleVerdict] = ()) -> BundleVerdict:
        """Return the verdict of a rollup's executor that believes the `known` verdicts."""
        verdicts = predict_verdicts(self.state, rollup, known, self.node.client)
        return next(verdict for verdict in verdicts if verdict.bundle_id == bundle)

    def make_list(self, *verdicts: BundleVerdict) -> VerdictList:
        """Return the list of some verdicts. It has the next revision of their group, unless it was made before."""
        list_id = self._list_ids[verdicts[0].rollup, verdicts[0].bundle_id]
        revisions = self._revisions.setdefault(list_id, {})
        return VerdictList(*list_id, revisions.setdefault(verdicts, len(revisions)), verdicts)

    def sign(self, attestation: Attestation | BundleVerdict, *, seats: Sequence[int] = ()) -> list[ExecutorVote]:
        """Return the votes of some seats, by default those of the last ones that form a threshold."""
        if isinstance(attestation, BundleVerdict):
            attestation = self.make_list(attestation)
        rollup = self.state.amended_genesis.get_rollup(attestation.rollup)
        chosen = seats or range(len(rollup.executors))[-rollup.executor_threshold :]
        return [
            Seat(rollup.id, seat, get_seed(f"{rollup.name}-{'abc'[seat]}")).sign(self.genesis.hash, attestation)
            for seat in chosen
        ]

    def certify(self, attestation: Attestation | BundleVerdict) -> bytes:
        """Return the item with the certificate of the last seats that form a threshold."""
        return combine_votes(self.sign(attestation)).item_bytes

    def gossip(self, *entries: ExecutorVote | Attestation | BundleVerdict, **options: Any) -> None:
        """Deliver one message. An attestation or a verdict stands for the votes of its certificate."""
        votes: list[ExecutorVote] = []
        for entry in entries:
            votes += [entry] if isinstance(entry, ExecutorVote) else self.sign(entry)
        self.step(votes=[*map(to_wire, votes)], wait=STEP_MS, **options)

    def expect_relayed(self, items: Sequence[bytes]) -> None:
        """Let the node lead a view, and check the items that it adds to its lane."""
        nullifications = self.network.nullify_until_turn(self.node.get_parent(self.node.head))
        self.step(lead=[*map(to_wire, nullifications)], wait=self.genesis.parameters.idle_ms)
        self.expect_lane(items)

    def expect_verdicts(self, *, yes: Sequence[Digest] = (), no: Sequence[Digest] = ()) -> None:
        """Check the new verdicts in the published lists, or all their verdicts if none is new."""
        published = {text for text in self.result.get("published", ()) if text.startswith("verdict")}
        checked = (published - self._known) or published
        actual = sorted(text.rpartition(" ")[0] for text in checked)
        expected = sorted(f"verdict {to_hex(bundle[:4])} {'YES' if bundle in yes else 'NO'}" for bundle in (*yes, *no))
        assert actual == expected, (expected, actual)

    def make_false_yes(self, bundle: Digest) -> BundleVerdict:
        """Return a YES of the rollup `OWN` on a bundle that fails there."""
        return replace(self.predict(bundle), verdict=Verdict.YES, reason="")
