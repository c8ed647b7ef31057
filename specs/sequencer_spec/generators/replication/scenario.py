"""Write a case by playing the peers of a running model. `expect` states the outcome that its name promises."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, TypeAlias

from sequencer_spec.generators.case import Case, Json, to_hex
from sequencer_spec.generators.consensus.steps import make_first_hello, write_message
from sequencer_spec.generators.replication.network import ME, Network, get_l1_key
from sequencer_spec.generators.replication.steps import Run
from sequencer_spec.generators.samples import get_decryption_key, get_seed, to_wire
from sequencer_spec.peer_messages import SyncResponse
from sequencer_spec.types.block import FinalizedBlock

MEMBER = {
    "validator": ME,
    "secret_key": to_hex(get_seed(f"v{ME}")),
    "l1_key": to_hex(get_l1_key(ME)),
    "decryption_key": to_hex(get_decryption_key(ME)),
}
"""The input that makes the node a validator."""


class Scenario:
    """One case. The options are further fields of its input."""

    def __init__(self, network: Network, observe: str, **options: Any) -> None:
        self.genesis = network.genesis
        self.input: Json = {"genesis": to_wire(self.genesis), "start_ms": 0, "observe": observe.split(), **options}
        self.input["steps"] = []
        self._run = Run(self.input)
        self._result, self.is_negative = self._run.start, False

    def step(self, **step: Any) -> Scenario:
        self.input["steps"].append(step)
        self._result = self._run.step(step)
        self.is_negative |= "banned" in self._result or "alarm" in self._result
        return self

    def receive(self, peers: int | Sequence[int], message: Any) -> Scenario:
        senders = [peers] if isinstance(peers, int) else list(peers)
        return self.step(comment=type(message).__name__, message=write_message(message), **{"from": senders})

    def hello(self, peer: int, **changes: Any) -> Scenario:
        return self.receive(peer, replace(make_first_hello(self.genesis), **changes))

    def respond(self, peer: int, *blocks: FinalizedBlock, **fields: Any) -> Scenario:
        """Deliver a SyncResponse."""
        newest = blocks[-1].header.height if blocks else fields.get("oldest", 0)
        return self.receive(peer, replace(SyncResponse(blocks, None, min(1, newest), newest), **fields))

    def finalize(self, *blocks: FinalizedBlock) -> Scenario:
        """Finalize blocks through the finalization of the last one."""
        return self.step(finalize=[*map(to_wire, prove_by_last(blocks))])

    def wait(self, duration_ms: int) -> Scenario:
        return self.step(wait=duration_ms)

    def expect(self, *sent: str, **fields: Any) -> Scenario:
        """Check the last result. Each of `sent` is a glob pattern such as "sync_request 1 to 0 2"."""
        result = self._result
        actual = [f"{name} to {' '.join(map(str, peers))}" for name, peers in sorted(result["sent"].items())]
        assert len(actual) == len(sent), (sent, result)
        assert all(map(fnmatchcase, actual, sent)), (sent, result)
        expected = {"banned": None} | fields
        assert all(result.get(name) == value for name, value in expected.items()), (expected, result)
        return self

    def expect_after(self, duration_ms: int, *sent: str) -> Scenario:
        """Check that messages are sent after exactly this time."""
        return self.wait(duration_ms - 1).expect().wait(1).expect(*sent)


Rows: TypeAlias = Iterator[tuple[str, str, Scenario]]
"""The name, the rules and the scenario of each case."""


def prove_by_last(blocks: Sequence[FinalizedBlock]) -> list[FinalizedBlock]:
    """Remove all finalizations but the last."""
    return [*(replace(block, finalization=None) for block in blocks[:-1]), blocks[-1]]


def collect_cases(groups: Iterable[Rows]) -> list[Case]:
    """Return the cases of all groups."""
    return [Case(name, rules, s.input, s.is_negative) for group in groups for name, rules, s in group]
