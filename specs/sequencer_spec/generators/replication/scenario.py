"""Write a case by playing the peers of a running model. `expect` states the outcome that its name promises."""

import re
from collections.abc import Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from sequencer_spec.generators.case import Case, Json, to_hex
from sequencer_spec.generators.consensus.steps import make_first_hello, write_message
from sequencer_spec.generators.obligations import ObligationRecorder
from sequencer_spec.generators.replication.network import ME, Network, get_l1_key
from sequencer_spec.generators.replication.steps import Run, describe_item
from sequencer_spec.generators.samples import fill, get_decryption_key, get_seed, to_wire
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import DecryptionShares, EpochChanges, Have, LinkReport, SnapshotOffer, SyncResponse
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import encode_signers
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.inbox import extend_hash

ALL = (0, 1, 2, 3)
"""The peers of a full node."""
NO_OFFER = SnapshotOffer(oldest=0, newest=0, manifest=None)
WRONG_DIGEST = fill(9)
"""A digest that no object of a case has."""
MEMBER = {
    "validator": ME,
    "secret_key": to_hex(get_seed(f"v{ME}")),
    "l1_key": to_hex(get_l1_key(ME)),
    "decryption_key": to_hex(get_decryption_key(ME)),
}
"""The input that makes the node a validator."""


class Scenario(ObligationRecorder):
    """The steps of one case, which the model performs as they are added.

    `observe` names the messages and fields that results have, separated by spaces. The options are further fields of
    the input. `steps.DESCRIPTION` defines both, and also the fields of a step. Peers are named by their ids.
    """

    def __init__(self, network: Network, observe: str = "", **options: Any) -> None:
        super().__init__()
        self.network = network
        self.genesis = network.genesis
        self.input: Json = {"genesis": to_wire(self.genesis), "start_ms": 0, "observe": observe.split(), **options}
        self.input["steps"] = []
        self._run = Run(self.input)
        self.result = self._run.start
        self.is_negative = False

    @property
    def node(self) -> Node:
        """The model of the node under test."""
        return self._run.node

    @property
    def sync_peer(self) -> int:
        """The peer that block sync has chosen last, whose response the node accepts."""
        return self.node.block_sync.last

    def reveal_history(self) -> None:
        """Give the model the network's blocks, so that it can continue after a snapshot."""
        self.input["history"] = [to_wire(replace(block, finalization=None)) for block in self.network.blocks]
        self.node.settings = replace(self.node.settings, history=list(self.network.blocks))

    # Steps

    def step(self, **step: Any) -> None:
        """Add a step with these fields and perform it. A ban or an alarm makes the case negative."""
        self.input["steps"].append(step)
        self.result = self._run.step(step) or {}
        if self.result:
            self._last_result += 1
        self.is_negative |= "banned" in self.result or "alarm" in self.result

    def receive(self, peers: int | Sequence[int], message: Any, **options: Any) -> None:
        """Deliver a message from one peer or from several. The options are further fields of the step."""
        text = abbreviate(write_message(message))
        senders = [peers] if isinstance(peers, int) else list(peers)
        if len(senders) == 1 and self._run.take_request(senders[0], message):
            options["on_request"] = True
        self.step(comment=type(message).__name__, message=text, **{"from": senders}, **options)

    def hello(self, peers: int | Sequence[int], **changes: Any) -> None:
        """Deliver the HELLO of a peer at the genesis, to which `changes` apply."""
        self.receive(peers, replace(make_first_hello(self.genesis), **changes))

    def greet(self, *peers: int, **options: Any) -> None:
        """Deliver HELLOs of the node's own epoch, and leave time for a batch."""
        committee = self.node.committee
        have = Have(entries=(), delivered=(0,) * committee.size, late=(), epoch=committee.epoch)
        hello = replace(make_first_hello(self.genesis), epoch=committee.epoch, newest_epoch=committee.epoch, have=have)
        self.receive(peers, hello, wait=200, **options)

    def respond(self, peer: int, *blocks: FinalizedBlock, **fields: Any) -> None:
        """Deliver a SyncResponse. With the field `oldest`, the peer says that it has pruned the blocks below that."""
        newest = blocks[-1].header.height if blocks else fields.get("oldest", 0)
        response = SyncResponse(blocks, commitment=None, oldest=min(1, newest), newest=newest)
        self.receive(peer, replace(response, **fields))

    def receive_changes(self, peer: int, *changes: EpochChange, **options: Any) -> None:
        """Deliver epoch changes in one message."""
        self.receive(peer, EpochChanges(changes), **options)

    def receive_shares(self, *, height: int, peers: Sequence[int]) -> None:
        """Deliver each peer's decryption shares for a block of epoch 0."""
        for peer in peers:
            shares = self.network.shares[height][peer].shares
            self.receive(peer, DecryptionShares(epoch=0, height=height, shares=shares))

    def report_missing_link(self, *, author: int, unreachable: int) -> None:
        """Deliver a peer's report that it cannot reach another member, and wait until it may report again."""
        report = LinkReport(
            epoch=0,
            author=author,
            unreachable_bitmap=encode_signers([unreachable]),
            needs_reports=False,
            time_ms=self.network.genesis.time_ms,
            view=1,
            positions=(0, 0, 0, 0),
        )
        self.receive(author, report, wait=500)

    def finalize(self, *blocks: FinalizedBlock, **options: Any) -> None:
        """Finalize blocks through the finalization of the last one."""
        self.step(finalize=[to_wire(block) for block in prove_by_last(blocks)], **options)

    def read_l1(self, entries: Sequence[bytes], *, start: int = 0) -> None:
        """Let the node read the inbox's entries from the index `start` on, each in an L1 block of its own."""
        self.step(l1=[make_l1_block(entries[: index + 1], start=index) for index in range(start, len(entries))])

    def wait(self, duration_ms: int) -> None:
        """Let time pass."""
        self.step(wait=duration_ms)

    # Expectations

    def expect(self, *sent: str, **fields: Any) -> None:
        """Check that the last result has exactly these messages, these fields, and no ban unless a field names it.

        Each of `sent` is a glob pattern such as "sync_request 1 to 0 2". A field that must be absent is None.
        """
        result = self.result
        actual = [f"{name} to {' '.join(map(str, peers))}" for name, peers in sorted(result["sent"].items())]
        assert len(actual) == len(sent), (sent, result)
        assert all(map(fnmatchcase, actual, sent, strict=True)), (sent, result)
        expected = {"banned": None} | fields
        assert all(result.get(name) == value for name, value in expected.items()), (expected, result)

    def expect_silence(self) -> None:
        """Check that the last step sent no observed message and banned nobody."""
        self.expect()

    def expect_after(self, duration_ms: int, *sent: str) -> None:
        """Let time pass, and check that these messages are sent in its last millisecond and none earlier."""
        self.wait(duration_ms - 1)
        self.expect_silence()
        self.wait(1)
        self.expect(*sent)

    def expect_voting(self, is_voting: bool) -> None:
        """Let the node's view time out, and check whether it has voted. If it has not, the case is negative."""
        self.is_negative |= not is_voting
        self.step(wait=3_000, observe=["voting"])
        self.expect(voting=is_voting)

    def expect_lane(self, items: Sequence[bytes]) -> None:
        """Check the items that the last step added to the node's lane."""
        self.expect(lane=sorted(map(describe_item, items)))

    def expect_published(self, prefixes: list[str]) -> None:
        """Check that the descriptions of what the last step published begin with these glob patterns."""
        actual = self.result.get("published", [])
        assert len(actual) == len(prefixes), (prefixes, actual)
        for description, prefix in zip(actual, sorted(prefixes), strict=True):
            assert fnmatchcase(description, f"{prefix}*"), actual


class _Entry(NamedTuple):
    name: str
    rules: str
    scenario: Scenario


class Suite:
    """Collects scenarios as cases."""

    def __init__(self) -> None:
        self._entries: list[_Entry] = []

    def case[ScenarioT: Scenario](
        self, name: str, rules: str, scenario: ScenarioT, *, is_negative: bool = False
    ) -> ScenarioT:
        """Make a scenario the next case, and return it so that the caller can add its steps."""
        scenario.is_negative |= is_negative
        self._entries.append(_Entry(name, rules, scenario))
        return scenario

    def list_cases(self) -> list[Case]:
        """Return the finished cases."""
        return [
            Case(
                name=name,
                rules=rules,
                input=scenario.input,
                is_negative=scenario.is_negative,
                obligations=scenario.obligations,
                choice=scenario.choice,
            )
            for name, rules, scenario in self._entries
        ]


def abbreviate(digits: str) -> str:
    """Replace each long run of N zero bytes in hex digits with <N>."""
    return re.sub("0{2048,}", lambda run: f"<{len(run[0]) // 2}>" + "0" * (len(run[0]) % 2), digits)


def start_member(network: Network, observe: str = "", **options: Any) -> Scenario:
    """Return the scenario of a validator."""
    return Scenario(network, observe, **MEMBER | options)


def start_follower(network: Network, observe: str = "sync_request", **options: Any) -> Scenario:
    """Return the scenario of a full node that has found no snapshot and has asked peer 0 for block 1."""
    scenario = Scenario(network, observe, **options)
    scenario.receive(ALL, NO_OFFER)
    return scenario


def make_l1_block(entries: Sequence[bytes], *, start: int) -> Json:
    """Return an element of the step `l1`, which has the inbox's entries from the index `start` on."""
    return {
        "first_index": start,
        "previous_hash": to_hex(extend_hash(ZERO_DIGEST, entries[:start])),
        "entries": [to_hex(entry) for entry in entries[start:]],
    }


def strip_batches(blocks: Sequence[FinalizedBlock]) -> list[FinalizedBlock]:
    """Return the headers, with the last one's finalization."""
    return [replace(block, batches=()) for block in prove_by_last(blocks)]


def strip_finalizations(blocks: Sequence[FinalizedBlock]) -> list[FinalizedBlock]:
    """Return the blocks without their finalizations."""
    return [replace(block, finalization=None) for block in blocks]


def prove_by_last(blocks: Sequence[FinalizedBlock]) -> list[FinalizedBlock]:
    """Remove all finalizations but the last."""
    return [*strip_finalizations(blocks[:-1]), blocks[-1]]
