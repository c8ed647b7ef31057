"""Read the state of all rollups after one block, for the checker to compare with its model."""

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from sequencer.protocol.ethereum.block import MIN_BASE_FEE, Header
from sequencer.protocol.items.assets import ETHER
from sequencer.testing.checker.client_rollups import HeadAudit, read_ledger
from sequencer.testing.checker.external_state import ExternalStateReader, read_markers
from sequencer.testing.checker.workload import ChaosBundle, ChaosWorkload
from sequencer.testing.devnet.comparison import read_state
from sequencer.testing.invariants import (
    Invariant,
    ObservedChain,
    Sample,
    State,
)
from sequencer.testing.rpc import CALL_SECONDS, CallError, call, call_batch

POLL_SECONDS = 0.2
PAGE_BLOCKS = 25
"""The blocks in one request, which a busy node must be able to serve before the call times out."""
SEAL_SECONDS = 2.0
"""How long an execution client may take to show a bundle that has committed."""


class StateSampler:
    """Reads samples, and compares the blocks of each external rollup's executors while it does."""

    def __init__(
        self,
        *,
        workload: ChaosWorkload,
        chain: ObservedChain,
        urls: Mapping[str, str],
        rollup_nodes: Mapping[str, Sequence[str]],
        untrusted: Collection[str],
        fail: Callable[[Invariant, str], None],
    ) -> None:
        """Take the checker's parts, whose contents change during the run.

        Args:
            urls: The RPC URL of each checked node.
            rollup_nodes: The checked nodes that execute each trusted external rollup.
            untrusted: The rollups whose state is not read.
            fail: Records a violation.
        """
        self._workload = workload
        self._genesis = workload.genesis
        self._chain = chain
        self._urls = urls
        self._rollup_nodes = rollup_nodes
        self._untrusted = untrusted
        self._fail = fail
        self._burned_wei = {rollup.name: [0] for rollup in workload.evm_rollups}
        self._clients = {
            rollup.name: ExternalStateReader(workload.evm_senders)
            for rollup in workload.external_chains
            if rollup.name not in untrusted
        }
        self._head_audits = {name: HeadAudit() for name in workload.client_commands if name in rollup_nodes}

    def read(self, node: str, executors: Mapping[str, str], height: int) -> Sample:
        """Read the embedded rollups from `node`, and each external one from its entry in `executors`.

        The sample is incomplete if an executor does not answer. This raises `CallError` if `node` does not.
        """
        sample = Sample(height, {}, read_state(self._urls[node], "system", height), node=node, executors=executors)
        trusted = [rollup for rollup in self._workload.native_rollups if rollup.name not in self._untrusted]
        sample.secured = {rollup.name: rollup.id for rollup in trusted if rollup.is_secured}
        untrusted = [rollup for rollup in self._genesis.rollups if rollup.name in self._untrusted]
        sample.untrusted = {rollup.name: rollup.id for rollup in untrusted}
        if self._genesis.l1 is not None:
            read = (*self._workload.evm_rollups, *self._workload.native_rollups, *untrusted)
            unread = [rollup.id for rollup in self._genesis.rollups if rollup not in read]
            sample.unread_gwei = sum(int(sample.system.get(f"reserve/{rollup}/{ETHER}", 0)) for rollup in unread)
        self._add_embedded_chains(sample)
        for rollup in trusted:
            with _mark_if_incomplete(sample):
                url = self._urls[executors.get(rollup.name, node)]
                sample.rollups[rollup.name] = read_state(url, rollup.name, height)
        for name in self._clients:
            with _mark_if_incomplete(sample):
                reading = self._read_external_chain(executors.get(name, node), name, height)
                sample.external_chains[name], sample.external_wei[name] = reading
        for name in self._head_audits:
            with _mark_if_incomplete(sample):
                self._check_heads(name)
                if name in self._workload.ledgers:
                    reading = self._read_ledger(executors[name], name, height)
                    sample.external_chains[name], sample.external_wei[name] = reading
        return sample

    def _add_embedded_chains(self, sample: Sample) -> None:
        for rollup in self._workload.evm_rollups:
            state = read_state(self._urls[sample.node], rollup.name, sample.height)
            recipients = list(self._workload.geth_recipients)
            accounts = {recipient: state.get(f"a/{recipient[2:]}", "") for recipient in recipients}
            markers = read_markers({account: int(value[18:82] or "0", 16) for account, value in accounts.items()})
            sample.evm_rollups[rollup.name] = {**state, **markers}
            number = Header.from_bytes(bytes.fromhex(state["head"][2:])).number if "head" in state else 0
            if rollup.id not in self._genesis.pins:  # The supply of a fork includes accounts that no node has.
                sample.burned_wei[rollup.name] = self._read_burned_wei(sample.node, rollup.name, number)

    def _query_client(self, executor: str, rollup: str, method: str | None = None) -> Any:
        return call(self._urls[executor], "seq_queryClient", rollup, method)

    def _check_heads(self, rollup: str) -> None:
        for executor in self._rollup_nodes[rollup]:
            head = self._query_client(executor, rollup)["head"]
            if problem := self._head_audits[rollup].check(executor, head):
                self._fail(*problem)

    def _list_last_commits(self, rollup: str, height: int) -> list[ChaosBundle]:
        """Return the bundles that have committed last on a rollup, up to a height.

        A client's blocks follow the order of commits. If these bundles never appear, the final check finds no state.
        """
        by_height: dict[int, list[ChaosBundle]] = {0: []}
        for submission in list(self._workload.submissions):
            decision = self._chain.decisions.get(submission.bundle.id)
            if rollup in submission.bundle.rollups and decision and decision.is_committed and decision.height <= height:
                by_height.setdefault(decision.height, []).append(submission)
        return by_height[max(by_height)]

    def _read_ledger(self, executor: str, rollup: str, height: int) -> tuple[State, int]:
        """Read the test ledger once it includes every bundle that had committed at `height`."""
        awaited = {submission.marker for submission in self._list_last_commits(rollup, height)}
        deadline = time.monotonic() + SEAL_SECONDS
        while time.monotonic() < deadline:
            balances = self._query_client(executor, rollup, "query_balances")["result"]
            markers, growth = read_ledger(balances)
            if awaited <= markers.keys():
                return markers, growth
            time.sleep(POLL_SECONDS)
        raise CallError(f"the client of {executor} lacks a committed bundle")

    def _read_external_chain(self, executor: str, rollup: str, height: int) -> tuple[State, int]:
        """Read an external Ethereum rollup at a block that includes every bundle that had committed at `height`."""
        url = f"{self._urls[executor]}/evm/{rollup}"
        deadline = time.monotonic() + SEAL_SECONDS
        for submission in self._list_last_commits(rollup, height):
            digest = submission.hashes[rollup]
            while call(url, "eth_getTransactionReceipt", digest) is None:
                if time.monotonic() > deadline:
                    raise CallError(f"{executor} has no block with {digest}")
                time.sleep(POLL_SECONDS)
        number = int(call(url, "eth_blockNumber"), 16)
        if (fork := self._clients[rollup].find_fork(url, number)) is not None:
            self._fail("agreement", f"{executor} and another executor disagree on block {fork} of {rollup}")
        # The recipients are listed after the block is chosen, so that none who was paid in it is missing.
        return self._clients[rollup].read(url, number, list(self._workload.geth_recipients))

    def _read_burned_wei(self, node: str, rollup: str, number: int) -> int:
        """Return the base fees of an EVM rollup's blocks up to `number`."""
        totals = self._burned_wei[rollup]
        url = f"{self._urls[node]}/evm/{rollup}"
        while len(totals) <= number:
            queries = [[hex(block_number), False] for block_number in range(len(totals), number + 1)[:PAGE_BLOCKS]]
            for response in call_batch(url, "eth_getBlockByNumber", queries, CALL_SECONDS):
                if (block := response.get("result")) is None:
                    raise CallError(f"{node} lacks block {len(totals)} of {rollup}")
                base_fee = int(block["baseFeePerGas"], 16)
                burned = int(block["gasUsed"], 16) * base_fee
                if self._genesis.l1 is not None and base_fee > MIN_BASE_FEE:  # A forced transaction may pay less (B8).
                    for receipt in call(url, "eth_getBlockReceipts", block["number"]):
                        burned -= int(receipt["gasUsed"], 16) * max(0, base_fee - int(receipt["effectiveGasPrice"], 16))
                totals.append(totals[-1] + burned)
        return totals[number]


@contextmanager
def _mark_if_incomplete(sample: Sample) -> Iterator[None]:
    try:
        yield
    except CallError:
        sample.is_complete = False
