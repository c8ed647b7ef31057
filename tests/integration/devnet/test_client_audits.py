"""The audits of `sequencer chaos` pass on a correct devnet, and each notices a bug in what it observes."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
from msgspec import structs

from sequencer.api import transactions
from sequencer.api.genesis_condition import SUBMITTING_METHODS
from sequencer.execution.engine import history
from sequencer.execution.engine.evm_history import EvmHistory
from sequencer.node.rpc.dispatch import RpcDispatcher
from sequencer.node.rpc.eth.filters import LogCursor
from sequencer.node.rpc.eth.logs import LogMatcher
from sequencer.node.store.archive import ArchivedState
from sequencer.ordering.mempool.evm_index import EvmIndex
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.sending import submission
from sequencer.sdk.verification.finality import FinalityVerifier
from sequencer.testing import Devnet
from sequencer.testing.chaos import reconnection
from sequencer.testing.chaos.client_audits import ClientAudits
from sequencer.testing.checker.checker import Checker, ViolationError
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.release
AUDIT_PERIOD_SECONDS = 4
MAX_AUDITS = 10
UNAUDITED_METHODS = {
    "are constant": """
        rpc.discover seq_subscribe seq_networkId dev_accounts web3_clientVersion web3_sha3 net_version net_listening
        eth_chainId eth_accounts eth_coinbase eth_blobBaseFee debug_getBadBlocks ots_getApiLevel""",
    "describe the present, about which nodes may differ": """
        seq_votes seq_getDirectory net_peerCount eth_syncing eth_gasPrice eth_baseFee eth_maxPriorityFeePerGas
        eth_getFilterLogs""",
    "have nothing to report unless a node equivocates": "seq_getEvidence seq_getSlashings",
    "need an L1, or a secured or external rollup": """
        seq_bridgeStatus seq_getSecurity seq_getUnprovenSteps seq_getProvenBalances seq_getRollupState
        seq_getClientBlocks
        seq_queryClient""",
    "are left to the conformance checks, which the service audit runs": "seq_genesis seq_rollups",
    "is not needed, because the audits close their WebSockets": "eth_unsubscribe",
}
"""The methods whose answers neither the checker nor an audit of the clients checks, by the reason."""


@pytest.fixture(autouse=True)
def short_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let states leave the nodes' memory between two audits."""
    monkeypatch.setattr(history, "PROOF_HEIGHTS", 12)
    monkeypatch.setattr(history, "PROOF_MS", 0)


@pytest.fixture
def devnet() -> Iterator[Devnet]:
    options = ["--set", "storage.archive=true", "--epoch-seconds", "5"]
    with Devnet(validators=1, rollups="alpha,e:evm", options=options, time="virtual", seed=1) as devnet:
        yield devnet


def test_audits_pass_on_a_correct_devnet_and_call_every_method_that_is_not_exempt(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    served: set[str] = set()
    called: set[str] = set()
    invoke = RpcDispatcher.invoke

    async def record(dispatcher: RpcDispatcher, charge: Any, method: str, parameters: Any, **options: Any) -> object:
        served.update(dispatcher._handlers)
        called.add(method)
        return await invoke(dispatcher, charge, method, parameters, **options)

    def list_missing() -> set[str]:
        # The clients draw the method for each submission, so a short run may lack one.
        return {method for method in served - called - exempt if not method.startswith(SUBMITTING_METHODS)}

    exempt = {method for names in UNAUDITED_METHODS.values() for method in names.split()}
    monkeypatch.setattr(RpcDispatcher, "invoke", record)
    with Checker(devnet, rate=2) as checker:
        with ClientAudits(devnet, checker, seed=1, archive="val0") as audits:
            for number in range(MAX_AUDITS):
                trio.run(pass_virtual_time, AUDIT_PERIOD_SECONDS)
                audits.run()
                if number and not list_missing():
                    break
        assert devnet.unchecked == []
    assert list_missing() == set()
    assert exempt <= served


def test_audits_report_bugs_in_the_archive_the_ethereum_methods_and_the_sdk(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    open_cursor = LogCursor.__init__
    list_arrivals = EvmIndex.list_arrivals
    to_bundle = transactions._to_bundle
    get_state = EvmHistory.get

    def open_cursor_at_genesis(cursor: LogCursor, source: Any, head: int, criteria: Any) -> None:
        open_cursor(cursor, source, 0, criteria)

    def get_next_state(states: EvmHistory, number: int) -> Any:
        return get_state(states, number + (number + 1 in states.numbers))

    def skip_a_block(verifier: FinalityVerifier) -> None:
        verifier.next_height += 1

    monkeypatch.setattr(LogCursor, "__init__", open_cursor_at_genesis)
    monkeypatch.setattr(LogMatcher, "may_match", lambda matcher, bloom: not matcher.size)
    monkeypatch.setattr(EvmHistory, "get", get_next_state)
    monkeypatch.setattr(EvmIndex, "list_arrivals", lambda index, rollup, seen: 2 * list_arrivals(index, rollup, seen))
    monkeypatch.setattr(transactions, "_to_bundle", lambda *given: structs.replace(to_bundle(*given), max_price=99))
    monkeypatch.setattr(ArchivedState, "list_entries", lambda state, prefix: ())
    monkeypatch.setattr(FinalityVerifier, "reset", skip_a_block)
    monkeypatch.setattr(submission, "make_timeout", AsyncMock(return_value=UnreachableError("nothing was sent")))
    checker = Checker(devnet, rate=2)
    details: list[str] = []
    monkeypatch.setattr(checker, "fail", lambda invariant, detail: details.append(detail))
    with checker, ClientAudits(devnet, checker, seed=1, archive="val0") as audits:
        for _ in range(2):
            trio.run(pass_virtual_time, AUDIT_PERIOD_SECONDS)
            audits.run()
    for expected in (
        "misreports the events of a filter for logs",
        "misreports the events of a subscription for logs",
        "misreports the events of a filter for pending transactions",
        "misreports eth_getLogs",
        "misreports eth_call",
        "refused a valid bundle",
        "misreports alpha at height",
        "the SDK's stream delivered block",
        "was executed, although send_and_wait raised UnreachableError",
    ):
        assert expected in "\n".join(details)


def test_follower_that_waits_long_to_redial_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    with Devnet(validators=1, rollups="alpha", full_nodes=1, time="virtual", seed=1) as devnet:
        checker = Checker(devnet, rate=1)
        with pytest.raises(ViolationError, match="full0 did not reconnect to val0"), checker:  # noqa: PT012
            links = reconnection.list_links(devnet, checker)
            monkeypatch.setattr("p2p.dialer.compute_backoff", lambda *_: 10.0)
            devnet.kill("val0")
            trio.run(pass_virtual_time, 1)
            reconnection.check_reconnection(devnet, checker, links)
