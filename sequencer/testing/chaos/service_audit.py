"""Check what a recovered network tells its clients and operators, which `Checker` leaves out to stay cheap.

Every node must give the same answers about the past, whether it has them in memory, on disk or from a peer. Its streams
must match its blocks, it must pass the conformance checks of the API, and it must not have banned an honest peer.
"""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from contextlib import aclosing, closing
from http.client import HTTPConnection
from typing import Any, NamedTuple

import trio

from sequencer.api.health import Problem
from sequencer.protocol.errors import SequencerError
from sequencer.sdk.client import Client
from sequencer.sdk.upgrades import UpgradeFollower
from sequencer.testing.chaos.checker import Checker
from sequencer.testing.conformance.comparison import find_difference
from sequencer.testing.conformance.results import CaseFailed, CaseSkipped
from sequencer.testing.conformance.rpc import client as conformance
from sequencer.testing.conformance.rpc.checks import bind_checks
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.rpc import call_batch

SAMPLED_BUNDLES = 3
REPEATED_QUERIES = 12
STREAMED_BLOCKS = 8
CONFORMANCE_PERIOD = 5
"""The conformance checks send bundles one at a time, so only one audit in this many runs them."""
_VARYING_FIELDS = frozenset({"certificate", "proof", "finality", "is_final", "failures", "steps", "legs", "index"})
"""The fields in which correct nodes may differ, such as the signers of a certificate."""


class _Query(NamedTuple):
    """A request whose answer never changes."""

    height: int
    """The oldest block that a node needs for the answer."""
    path: str
    method: str
    parameters: str
    """The parameters as JSON."""


class ServiceAudit:
    """Audits a devnet after each `Checker.heal`, and records violations in the checker. It spends from `alice`."""

    def __init__(self, devnet: Devnet, checker: Checker, seed: int) -> None:
        self.attackers: set[str] = set()
        """The nodes that have been Byzantine at some time, and may therefore be banned."""
        self._devnet = devnet
        self._checker = checker
        self._generator = random.Random(f"{seed} audit")
        self._answers: dict[_Query, tuple[str, Any]] = {}
        """The first node that answered each query, and its answer."""
        self._audits = 0
        self._audited_submissions = 0
        self._audited_height = checker.chain.height

    def run(self) -> None:
        """Audit the answers of all nodes, and the streams of the one whose turn it is."""
        nodes = list(self._devnet.states)
        self._checker.require(lambda: list(self._find_unhealthy(nodes)), "the health check did not pass on")
        if self._checker.violations:
            return
        recent = list(self._answers)[-4 * REPEATED_QUERIES :]
        queries = self._generator.sample(recent, min(len(recent), REPEATED_QUERIES))
        queries += self._draw_queries()
        self._checker.wait_for_nodes()
        for node in nodes:
            self._compare_answers(node, queries)
            for peer, reason in self._devnet.read_bans(node).items():
                if self.attackers.isdisjoint((node, peer)):
                    self._checker.fail("progress", f"{node} has banned the honest {peer}: {reason}")
        node = nodes[self._audits % len(nodes)]
        try:
            trio.run(self._check_streams, node)
            self._check_events(node)
        except (SequencerError, OSError, trio.TooSlowError) as error:
            self._checker.fail("progress", f"a stream of {node} failed with {type(error).__name__}: {error}")
        self._audits += 1
        if self._audits % CONFORMANCE_PERIOD == 0:
            self._check_conformance(node)

    def _find_unhealthy(self, nodes: list[str]) -> Iterator[str]:
        for node in nodes:
            status = self._devnet.call(node, "seq_status", self._checker.recovery_seconds)
            if problems := set(status["problems"]) - {Problem.JAILED}:
                yield f"{node} ({', '.join(sorted(problems))})"

    def _draw_queries(self) -> list[_Query]:
        """Return queries about some of the bundles and blocks since the previous audit."""
        submissions = self._checker.workload.submissions[self._audited_submissions :]
        decided = [(sent.marker.bundle_id, sent.decision.height) for sent in submissions if sent.decision]
        requests: list[tuple[str, str, object]] = []
        for bundle_id, height in self._generator.sample(decided, min(len(decided), SAMPLED_BUNDLES)):
            requests.append(("", "seq_getBlock", {"height": height}))
            requests.append(("", "seq_getTransactionReceipt", {"id": bundle_id}))
        for rollup in self._checker.workload.evm_rollups:
            path = f"/evm/{rollup.name}"
            number = self._ask(self._devnet.validators[0], _Query(0, path, "eth_blockNumber", "[]"))
            requests.append((path, "eth_getBlockByNumber", [number, True]))
            requests.append((path, "eth_getBlockReceipts", [number]))
        oldest_height = self._audited_height
        self._audited_submissions += len(submissions)
        self._audited_height = self._checker.chain.height
        return [_Query(oldest_height, path, method, json.dumps(parameters)) for path, method, parameters in requests]

    def _ask(self, node: str, query: _Query) -> Any:
        url = self._devnet.get_url(node) + query.path
        (response,) = call_batch(url, query.method, [json.loads(query.parameters)], self._checker.recovery_seconds)
        answer = response.get("result", response)
        if isinstance(answer, dict):
            return {field: value for field, value in answer.items() if field not in _VARYING_FIELDS}
        return answer

    def _compare_answers(self, node: str, queries: list[_Query]) -> None:
        answers = {query: self._ask(node, query) for query in queries}
        oldest_height = self._devnet.call(node, "seq_status", self._checker.recovery_seconds)["oldest_height"]
        for query, answer in answers.items():
            if oldest_height > max(1, query.height):
                continue
            first_node, expected = self._answers.setdefault(query, (node, answer))
            if difference := find_difference(expected, answer):
                request = f"{query.method}({query.parameters})"
                self._checker.fail("agreement", f"{node} answers {request} unlike {first_node} did: {difference}")

    async def _check_streams(self, node: str) -> None:
        """Read the latest blocks through the verified stream of each namespace."""
        url = self._devnet.get_url(node)
        all_urls = await trio.to_thread.run_sync(self._devnet.list_urls)
        genesis = self._checker.workload.genesis
        last = self._checker.chain.height
        with trio.fail_after(self._checker.recovery_seconds):
            async with Client(url, genesis) as client, Client(all_urls) as network:
                # A node that has joined after an upgrade cannot prove it.
                await UpgradeFollower(client.light, network.endpoints).update()
                status = await client.get_status()
                first = max(last - STREAMED_BLOCKS, status.oldest_height, 1)
                for namespace in (None, *(rollup.id for rollup in genesis.rollups)):
                    async with aclosing(client.follow_final(first, namespace)) as blocks:
                        for height in range(first, last + 1):
                            self._compare_block(node, height, "0x" + (await anext(blocks)).commitment.hex())

    def _check_events(self, node: str) -> None:
        """Resume a stream of server-sent events just before the latest block."""
        height = self._checker.chain.height
        address = self._devnet.get_url(node).removeprefix("http://")
        with closing(HTTPConnection(address, timeout=self._checker.recovery_seconds)) as connection:
            connection.request("GET", "/events", headers={"last-event-id": str(height - 1)})
            with connection.getresponse() as lines:
                events = (json.loads(line.removeprefix(b"data:")) for line in lines if line.startswith(b"data:"))
                commitment = next((event["commitment"]["digest"] for event in events if "header" in event), "")
        self._compare_block(node, height, commitment)

    def _compare_block(self, node: str, height: int, commitment: str) -> None:
        if commitment != self._checker.chain.get_commitment(height):
            self._checker.fail("agreement", f"a stream of {node} delivered another block in place of block {height}")

    def _check_conformance(self, node: str) -> None:
        for check in bind_checks(
            conformance.CheckingClient(self._devnet.get_url(node), self._checker.recovery_seconds)
        ):
            try:
                check.run()
            except CaseSkipped:
                self._devnet.unchecked.append(f"some of the API's checks of {check.handler} on {node}")
            except CaseFailed as error:
                self._checker.fail(
                    "progress", f'{node} fails the check "{check.name}": {error} {error.difference or ""}'
                )
                return
