"""Write a case by playing the peers of a running model. `expect` states the outcome that its name promises."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, Self, TypeAlias

from sequencer_spec.generators.case import Case, Json, to_hex
from sequencer_spec.generators.consensus.steps import make_first_hello, write_message
from sequencer_spec.generators.obligations import ObligationRecorder
from sequencer_spec.generators.replication.network import ME, Network, get_l1_key
from sequencer_spec.generators.replication.steps import Run, describe_item
from sequencer_spec.generators.samples import get_decryption_key, get_seed, to_wire
from sequencer_spec.peer_messages import Have, SnapshotOffer, SyncResponse
from sequencer_spec.replication.node import Node
from sequencer_spec.types.block import FinalizedBlock

ALL = (0, 1, 2, 3)
NO_OFFER = SnapshotOffer(0, 0, None)
MEMBER = {
    "validator": ME,
    "secret_key": to_hex(get_seed(f"v{ME}")),
    "l1_key": to_hex(get_l1_key(ME)),
    "decryption_key": to_hex(get_decryption_key(ME)),
}
"""The input that makes the node a validator."""


class Scenario(ObligationRecorder):
    """One case. The options are further fields of its input."""

    def __init__(self, network: Network, observe: str, **options: Any) -> None:
        super().__init__()
        self.network = network
        self.genesis = network.genesis
        self.input: Json = {"genesis": to_wire(self.genesis), "start_ms": 0, "observe": observe.split(), **options}
        self.input["steps"] = []
        self._run = Run(self.input)
        self._result = self._run.start
        self.is_negative = False

    def step(self, **step: Any) -> Self:
        """Add a step with these fields and perform it."""
        self.input["steps"].append(step)
        self._result = self._run.step(step) or {}
        if self._result:
            self._last_result += 1
        self.is_negative |= "banned" in self._result or "alarm" in self._result
        return self

    def receive(self, peers: int | Sequence[int], message: Any, **options: Any) -> Self:
        """Deliver a message from one peer or from several."""
        text = abbreviate(write_message(message))
        senders = [peers] if isinstance(peers, int) else list(peers)
        if len(senders) == 1 and self._run.take_request(senders[0], message):
            options["on_request"] = True
        return self.step(comment=type(message).__name__, message=text, **{"from": senders}, **options)

    def hello(self, peer: int | Sequence[int], **changes: Any) -> Self:
        """Deliver the HELLO of a peer at the genesis, to which `changes` apply."""
        return self.receive(peer, replace(make_first_hello(self.genesis), **changes))

    def greet(self, *peers: int, **options: Any) -> Self:
        """Deliver HELLOs of the node's own epoch, and leave time for a batch."""
        committee = self.node.committee
        have = Have((), (0,) * committee.size, (), committee.epoch)
        hello = replace(make_first_hello(self.genesis), epoch=committee.epoch, newest_epoch=committee.epoch, have=have)
        return self.receive(peers, hello, wait=200, **options)

    @property
    def node(self) -> Node:
        return self._run.node

    def reveal_history(self) -> Self:
        """Give the model the network's blocks, so that it can continue after a snapshot."""
        self.input["history"] = [to_wire(replace(block, finalization=None)) for block in self.network.blocks]
        self.node.settings = replace(self.node.settings, history=list(self.network.blocks))
        return self

    def expect_voting(self, is_voting: bool) -> Self:
        """Check whether the node votes by the time that its view has timed out."""
        self.is_negative |= not is_voting
        return self.step(wait=3_000, observe=["voting"]).expect(voting=is_voting)

    def expect_lane(self, *items: bytes) -> Self:
        """Check the items that the last step added to the node's lane."""
        return self.expect(lane=sorted(map(describe_item, items)))

    def expect_published(self, *prefixes: str) -> Self:
        """Check that the descriptions of what the last step published begin with these glob patterns."""
        actual = self._result.get("published", [])
        assert len(actual) == len(prefixes), (prefixes, actual)
        for description, prefix in zip(actual, sorted(prefixes), strict=True):
            assert fnmatchcase(description, f"{prefix}*"), actual
        return self

    def respond(self, peer: int, *blocks: FinalizedBlock, **fields: Any) -> Self:
        """Deliver a SyncResponse."""
        newest = blocks[-1].header.height if blocks else fields.get("oldest", 0)
        return self.receive(peer, replace(SyncResponse(blocks, None, min(1, newest), newest), **fields))

    def finalize(self, *blocks: FinalizedBlock) -> Self:
        """Finalize blocks through the finalization of the last one."""
        return self.step(finalize=[*map(to_wire, prove_by_last(blocks))])

    def wait(self, duration_ms: int) -> Self:
        """Let time pass."""
        return self.step(wait=duration_ms)

    def expect(self, *sent: str, **fields: Any) -> Self:
        """Check the last result. Each of `sent` is a glob pattern such as "sync_request 1 to 0 2"."""
        result = self._result
        actual = [f"{name} to {' '.join(map(str, peers))}" for name, peers in sorted(result["sent"].items())]
        assert len(actual) == len(sent), (sent, result)
        assert all(map(fnmatchcase, actual, sent)), (sent, result)
        expected = {"banned": None} | fields
        assert all(result.get(name) == value for name, value in expected.items()), (expected, result)
        return self

    def expect_after(self, duration_ms: int, *sent: str) -> Self:
        """Check that messages are sent after exactly this time."""
        return self.wait(duration_ms - 1).expect().wait(1).expect(*sent)


def abbreviate(digits: str) -> str:
    """Replace each long run of N zero bytes in hex digits with <N>."""
    return re.sub("0{2048,}", lambda run: f"<{len(run[0]) // 2}>" + "0" * (len(run[0]) % 2), digits)


def start_member(network: Network, observe: str = "", **options: Any) -> Scenario:
    """Return a validator."""
    return Scenario(network, observe, **MEMBER | options)


def start_follower(network: Network, observe: str = "sync_request") -> Scenario:
    """Return a full node that has found no snapshot and has asked peer 0 for block 1."""
    return Scenario(network, observe).receive(ALL, NO_OFFER)


def strip_batches(blocks: Sequence[FinalizedBlock]) -> list[FinalizedBlock]:
    """Return the headers, with the last one's finalization."""
    return [replace(block, batches=()) for block in prove_by_last(blocks)]


Rows: TypeAlias = Iterator[tuple[str, str, Scenario]]
"""The name, the rules and the scenario of each case."""


def prove_by_last(blocks: Sequence[FinalizedBlock]) -> list[FinalizedBlock]:
    """Remove all finalizations but the last."""
    return [*(replace(block, finalization=None) for block in blocks[:-1]), blocks[-1]]


def collect_cases(groups: Iterable[Rows]) -> list[Case]:
    """Return the cases of all groups."""
    cases = []
    for group in groups:
        for name, rules, scenario in group:
            cases.append(Case(name, rules, scenario.input, scenario.is_negative, scenario.obligations))
    return cases
