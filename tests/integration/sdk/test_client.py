"""Tests of the SDK client against real RPC servers, including unreachable, busy and Byzantine ones."""

import gzip
import math
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from hashlib import sha256
from itertools import repeat

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from sequencer.api.errors import ErrorCode
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.runtime.recent_blocks import BlockRecord
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.host.effects import SubmissionResult, SubmissionStatus
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.light import EvidenceSummary
from sequencer.protocol.primitives import Digest
from sequencer.sdk.builder import Account, BundleBuilder, conditional, operation, sign_bundle
from sequencer.sdk.client import Client
from sequencer.sdk.connection.attempts import may_have_been_processed
from sequencer.sdk.connection.transport import Endpoint, Params
from sequencer.sdk.errors import NotFinalError, RejectedError, ResponseError, UnreachableError
from tests.integration.rpc.conftest import RunningServer, serve
from tests.integration.rpc.test_websockets import OverloadedNode
from tests.support.rpc_backend import (
    ALICE,
    BOB,
    GENESIS_TIME_MS,
    InMemoryBackend,
    make_evidence,
    make_genesis,
    make_transfer,
    sign_commitment,
)

DEAD_URL = "http://127.0.0.1:1"


@pytest.fixture
async def server(nursery: trio.Nursery) -> RunningServer:
    return await serve(nursery, InMemoryBackend())


@asynccontextmanager
async def producing_blocks(node: InMemoryBackend) -> AsyncIterator[None]:
    """Produce a block whenever the clients and servers have become idle."""

    async def run() -> None:
        while True:
            node.advance()
            await wait_all_tasks_blocked(cushion=0.01)  # The cushion lets loopback traffic arrive.

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        yield
        nursery.cancel_scope.cancel()


@pytest.fixture
def early_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the client take any new block of an `InMemoryBackend` for a current one, although it has a fixed date."""
    monkeypatch.setattr("sequencer.sdk.sending.shared_requests.get_time_ms", lambda: GENESIS_TIME_MS)


async def survey_once(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the client keep its present view of the nodes, so that a bad one looks healthy although it falls behind."""
    monkeypatch.setattr("sequencer.sdk.connection.routing.SURVEY_INTERVAL_SECONDS", math.inf)
    await client.router.rank()


def build_swap(node: InMemoryBackend, price: int) -> SignedBundle:
    """Return a swap of Alice's gold for Bob's silver that requires Bob to hold at least `price` silver."""
    alice, bob = Account(sha256(b"alice").digest()), Account(sha256(b"bob").digest())
    bundle = (
        BundleBuilder(node.amended_genesis)
        .add_leg("alpha", alice, [operation("transfer", "gold", bob.address, 10)])
        .add_leg(
            "beta",
            bob,
            [operation("transfer", "silver", alice.address, 20)],
            [AtLeast(f"balance/silver/{bob.address.hex()}", price)],
        )
        .build(alice, sequence=0, valid_from=node.engine.state.height)
    )
    return sign_bundle(bundle, (alice, bob))


@pytest.mark.parametrize(("price", "status", "moved"), [(20, Status.COMMIT, 10), (5_000, Status.ABORT, 0)])
async def test_swap_commits_or_aborts_on_both_rollups(
    server: RunningServer, price: int, status: Status, moved: int
) -> None:
    async with Client(server.url, server.node.amended_genesis) as client, producing_blocks(server.node):
        outcome = await client.send_and_wait(build_swap(server.node, price))
        gold = await client.get_state_proof("state", rollup="alpha", key=f"balance/gold/{BOB.public_key.hex()}")
    assert (outcome.status, outcome.rollups) == (status, (1, 2))
    assert gold.value == 1_000 + moved


async def test_signing_without_a_required_key_names_the_signer(server: RunningServer) -> None:
    alice = Account(sha256(b"alice").digest())
    with pytest.raises(LocalError, match=BOB.public_key.hex()):
        sign_bundle(build_swap(server.node, 1).bundle, (alice,))


async def test_unreachable_node_is_skipped(server: RunningServer) -> None:
    async with Client([DEAD_URL, server.url]) as client:
        assert (await client.get_status()).height == 0


async def test_call_fails_if_all_nodes_are_unreachable() -> None:
    async with Client([DEAD_URL, DEAD_URL]) as client:
        with pytest.raises(UnreachableError):
            await client.get_status()


@pytest.mark.parametrize("kind", ["censors", "hangs"])
async def test_transaction_is_resent_if_the_first_node_censors_or_hangs(
    nursery: trio.Nursery, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad, good = InMemoryBackend(), InMemoryBackend()
    bad.is_stuck = kind == "hangs"
    urls = [(await serve(nursery, node)).url for node in (bad, good)]
    async with Client(urls, good.amended_genesis, failover_seconds=1) as client:
        await survey_once(client, monkeypatch)
        async with producing_blocks(good):
            outcome = await client.send_and_wait(make_transfer(good.amended_genesis, 0))
    assert (outcome.status, bad.submissions, good.submissions) == (Status.COMMIT, 1, 1)


class BusyNode(InMemoryBackend):
    """Accepts transactions but fails the first three reads."""

    failures_left = 3

    def fail_at_first(self) -> None:
        if self.failures_left:
            self.failures_left -= 1
            raise UnavailableError("busy")

    async def get_receipt(self, bundle_id: Digest) -> bytes | None:
        self.fail_at_first()
        return await super().get_receipt(bundle_id)

    async def get_blocks(self, from_height: int, until_height: int) -> tuple[BlockRecord, ...]:
        self.fail_at_first()
        return await super().get_blocks(from_height, until_height)


async def test_wait_continues_after_a_node_was_busy(nursery: trio.Nursery) -> None:
    node = BusyNode()
    server = await serve(nursery, node)
    async with Client(server.url, node.amended_genesis) as client, producing_blocks(node):
        assert (await client.send_and_wait(make_transfer(node.amended_genesis, 0))).status is Status.COMMIT


async def test_wait_can_be_resumed_after_a_timeout(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)
    async with Client(server.url, server.node.amended_genesis) as client:
        with pytest.raises(NotFinalError) as caught:
            await client.send_and_wait(signed, seconds=0.2)
        server.node.advance()
        assert (await client.wait_for_final(caught.value.bundle_id)).status is Status.COMMIT


@pytest.mark.usefixtures("early_clock")
async def test_rejection_carries_reason_and_path(server: RunningServer) -> None:
    async with Client(server.url, server.node.amended_genesis) as client, producing_blocks(server.node):
        with pytest.raises(RejectedError) as caught:
            await client.send_and_wait(make_transfer(server.node.amended_genesis, 5))
    assert (caught.value.reason, caught.value.path) == ("SEQUENCE_GAP", "$.sequence")


async def test_rejection_is_not_believed_from_a_node_that_adds_only_old_blocks(server: RunningServer) -> None:
    """The node is catching up, so the transaction may have run in a block that it has yet to get."""
    async with Client(server.url, server.node.amended_genesis) as client, producing_blocks(server.node):
        with pytest.raises(NotFinalError, match="has run only if it was sent before"):
            await client.send_and_wait(make_transfer(server.node.amended_genesis, 5), seconds=0.5)


async def test_rejection_that_needs_no_state_is_believed_from_a_node_without_new_blocks(server: RunningServer) -> None:
    forged = SignedBundle(make_transfer(server.node.amended_genesis, 0).bundle, (bytes(64),))
    async with Client(server.url, server.node.amended_genesis) as client:
        with pytest.raises(RejectedError, match="BAD_SIGNATURE"):
            await client.send_and_wait(forged)


class CongestedNode(InMemoryBackend):
    """Rejects the first submission with `QUEUE_FULL`."""

    async def submit_items(self, items: Sequence[bytes]) -> tuple[SubmissionResult, ...]:
        if self.submissions:
            return await super().submit_items(items)
        self.submissions += 1
        return (
            SubmissionResult(
                SubmissionStatus.REJECTED, bytes(32), Rejection(Reason.QUEUE_FULL, "item", "is one too many")
            ),
        )


@pytest.mark.usefixtures("early_clock")
async def test_rejection_after_queue_full_is_raised(nursery: trio.Nursery) -> None:
    """No node accepted the first attempt, so no earlier copy can still commit."""
    server = await serve(nursery, CongestedNode())
    async with Client(server.url, server.node.amended_genesis) as client, producing_blocks(server.node):
        with pytest.raises(RejectedError) as caught:
            await client.send_and_wait(make_transfer(server.node.amended_genesis, 5))
    assert caught.value.reason == "SEQUENCE_GAP"


async def test_accepted_transaction_is_not_resent_while_the_chain_is_stalled(nursery: trio.Nursery) -> None:
    class StalledNode(InMemoryBackend):
        waits = 0

        async def wait_for_outcome(self, item_ids: Sequence[bytes]) -> None:
            self.waits += 1
            if self.waits == 4:
                self.advance()
            await super().wait_for_outcome(item_ids)

    node = StalledNode()
    async with Client((await serve(nursery, node)).url, node.amended_genesis, failover_seconds=0.1) as client:
        await client.send_and_wait(make_transfer(node.amended_genesis, 0))
    assert node.submissions == 1


@pytest.mark.parametrize(
    ("is_first_response_lost", "message"), [(False, "only if it was sent before"), (True, "may still become final")]
)
async def test_overload_until_the_deadline_says_whether_a_response_was_lost(
    autojump_clock: MockClock, is_first_response_lost: bool, message: str
) -> None:
    class OverloadedEndpoint(Endpoint):
        calls = 0

        async def call(self, method: str, parameters: Params, path: str = "") -> None:
            if method == "seq_status":
                raise UnreachableError("timed out")
            self.calls += 1
            if is_first_response_lost and self.calls == 1:
                raise UnreachableError("reset")
            raise ResponseError(ErrorCode.LIMIT_EXCEEDED, "busy", {"retry_after_ms": 1_000})

    async with Client(DEAD_URL, make_genesis()) as client:
        endpoint = client.endpoints[0] = OverloadedEndpoint(DEAD_URL)
        with pytest.raises(NotFinalError, match=message):
            await client.send_and_wait(make_transfer(client.genesis, 0), seconds=4.5)
    assert endpoint.calls == 5 + is_first_response_lost


async def test_client_leaves_a_node_that_stays_overloaded(nursery: trio.Nursery, server: RunningServer) -> None:
    urls = [(await serve(nursery, OverloadedNode())).url, server.url]
    async with Client(urls, server.node.amended_genesis, failover_seconds=1) as client, producing_blocks(server.node):
        assert (await client.send_and_wait(make_transfer(client.genesis, 0))).status is Status.COMMIT


async def test_resending_a_final_transaction_returns_the_same_receipt(server: RunningServer) -> None:
    signed = make_transfer(server.node.amended_genesis, 0)
    async with Client(server.url, server.node.amended_genesis) as client, producing_blocks(server.node):
        first = await client.send_and_wait(signed)
        second = await client.send_and_wait(signed)
    assert first == second


@pytest.mark.usefixtures("early_clock")
async def test_send_many_returns_results_in_order(server: RunningServer) -> None:
    genesis = server.node.amended_genesis
    async with Client(server.url, genesis) as client, producing_blocks(server.node):
        responses = await client.send_many([make_transfer(genesis, sequence) for sequence in (0, 1, 7)])
    assert [response.status for response in responses] == ["accepted", "accepted", "rejected"]
    assert responses[2].reason == "SEQUENCE_GAP"


class UnacknowledgingNode(InMemoryBackend):
    """A node that takes transactions and then fails to acknowledge them."""

    async def submit_items(self, items: Sequence[bytes]) -> tuple[SubmissionResult, ...]:
        await super().submit_items(items)
        raise UnavailableError("the node is stopping")


async def test_send_many_reports_no_rejection_if_an_earlier_node_may_have_the_item(nursery: trio.Nursery) -> None:
    first = await serve(nursery, UnacknowledgingNode())
    overloaded = await serve(nursery, OverloadedNode())
    healthy = await serve(nursery, InMemoryBackend())
    signed = make_transfer(first.node.amended_genesis, 0)
    async with Client([first.url, overloaded.url]) as client:
        with pytest.raises(ResponseError) as caught:
            await client.send_many([signed])
    assert may_have_been_processed(caught.value)
    for urls, status in (([first.url, healthy.url], "accepted"), ([DEAD_URL, overloaded.url], "unknown")):
        async with Client(urls) as client:
            (result,) = await client.send_many([signed])
        assert result.status == status


async def test_genesis_of_another_chain_is_rejected(server: RunningServer) -> None:
    async with Client(server.url) as client:
        with pytest.raises(VerificationError):
            await client.fetch_genesis(make_genesis(name="other").network_id)
        assert (await client.fetch_genesis(server.node.amended_genesis.network_id)) == server.node.amended_genesis


async def test_dev_account_seed_controls_a_funded_address(server: RunningServer) -> None:
    async with Client(server.url) as client:
        (account,) = await client.get_dev_accounts()
        state = await client.get_account(Account(account.seed).address)
    assert (Account(account.seed).address, state.fee_balance) == (ALICE.public_key, 10_000_000)


async def collect(client: Client, start: int, count: int) -> list[int]:
    """Return the heights of the first proven blocks."""
    heights: list[int] = []
    async with aclosing(client.follow_final(start)) as blocks:
        async for block in blocks:
            heights.append(block.height)
            if len(heights) == count:
                break
    return heights


async def test_follower_finalizes_five_blocks_with_one_certificate(server: RunningServer) -> None:
    for _ in range(4):
        server.node.advance(is_certified=False)
    server.node.advance()
    async with Client(server.url, server.node.amended_genesis) as client:
        with trio.fail_after(60):
            assert await collect(client, 1, 5) == [1, 2, 3, 4, 5]


async def test_follower_skips_an_unreachable_node(nursery: trio.Nursery, server: RunningServer) -> None:
    server.node.advance()
    async with Client([DEAD_URL, server.url], server.node.amended_genesis) as client:
        with trio.fail_after(60):
            assert await collect(client, 1, 1) == [1]


async def test_follower_rejects_a_certificate_without_a_quorum_and_fails_over(
    nursery: trio.Nursery, server: RunningServer
) -> None:
    byzantine = InMemoryBackend()
    block = byzantine.advance(is_certified=False).block
    byzantine.records[0] = BlockRecord(block, sign_commitment(byzantine.amended_genesis, block.commitment, (0, 1)))
    server.node.advance()
    byzantine_server = await serve(nursery, byzantine)
    async with Client([byzantine_server.url, server.url], server.node.amended_genesis) as client:
        with trio.fail_after(60):
            assert await collect(client, 1, 1) == [1]
    async with Client(byzantine_server.url, server.node.amended_genesis) as client:
        with pytest.raises(VerificationError) as caught:
            await collect(client, 1, 1)
        assert caught.value.check == "certificate.quorum"


async def test_follower_resumes_after_a_stalled_node_and_a_pruned_one(nursery: trio.Nursery) -> None:
    stalled, pruned, good = nodes = [InMemoryBackend() for _ in range(3)]
    for node in [stalled] * 2 + [pruned, good] * 5:
        node.advance()
    pruned.oldest_height = 5
    async with Client(
        [(await serve(nursery, node)).url for node in nodes], good.amended_genesis, failover_seconds=1
    ) as client:
        assert await collect(client, 1, 5) == [1, 2, 3, 4, 5]


async def test_follower_retries_a_busy_node(nursery: trio.Nursery) -> None:
    node = BusyNode()
    server = await serve(nursery, node)
    node.advance()
    async with Client(server.url, node.amended_genesis) as client:
        with trio.fail_after(60):
            assert await collect(client, 1, 1) == [1]


async def test_follower_waits_for_a_busy_node_although_another_has_pruned_the_block(nursery: trio.Nursery) -> None:
    nodes = [InMemoryBackend(), BusyNode()]
    nodes[0].oldest_height = 2
    nodes[1].advance()
    async with Client([(await serve(nursery, node)).url for node in nodes], nodes[0].amended_genesis) as client:
        assert await collect(client, 1, 1) == [1]


async def test_follower_leaves_a_node_that_delays_each_block(nursery: trio.Nursery, mock_clock: MockClock) -> None:
    slow, good = InMemoryBackend(), InMemoryBackend()
    for node in [slow] + [good] * 10:
        node.advance()
    client = Client(
        [(await serve(nursery, node)).url for node in (slow, good)], good.amended_genesis, failover_seconds=3
    )

    async def trickle() -> None:
        while True:
            await wait_all_tasks_blocked(cushion=0.05)
            mock_clock.jump(2)
            slow.advance()

    nursery.start_soon(trickle)
    async with client:
        assert await collect(client, 1, 10) == list(range(1, 11))
    assert len(slow.records) < 10


async def test_follower_raises_if_blocks_are_pruned(server: RunningServer) -> None:
    for _ in range(4):
        server.node.advance()
    server.node.oldest_height = 3
    async with Client(server.url, server.node.amended_genesis) as client:
        with pytest.raises(ResponseError):
            await collect(client, 1, 1)


async def test_valid_evidence_is_returned_from_the_start_index(server: RunningServer) -> None:
    server.node.evidence = tuple(make_evidence(server.node.amended_genesis, view) for view in (3, 5))
    async with Client(server.url, server.node.amended_genesis) as client:
        (verified,) = await client.get_evidence(1)
        assert isinstance(verified, EvidenceSummary)
        assert (verified.name, verified.number) == ("val1", 5)


async def test_evidence_from_another_chain_is_rejected(server: RunningServer) -> None:
    foreign = make_evidence(make_genesis(name="other"), 3)
    server.node.evidence = (foreign,)
    async with Client(server.url, server.node.amended_genesis) as client:
        with pytest.raises(VerificationError) as caught:
            await client.get_evidence()
        assert caught.value.check == "evidence.signatures[0]"


async def test_simulate_predicts_the_outcome_of_an_unsigned_bundle(server: RunningServer) -> None:
    alice = Account(sha256(b"alice").digest())
    account = {f"0x{alice.address.hex()}": {"balance": {"gold": "0x1"}}}
    async with Client(server.url, server.node.amended_genesis) as client:
        checks = [
            await client.simulate(
                BundleBuilder(client.genesis)
                .add_leg("alpha", alice, [operation("transfer", "gold", BOB.public_key, 1)], conditions)
                .build(alice, 0, 1)
            )
            for conditions in ((), conditional({"knownAccounts": account}))
        ]
    assert [check.predicted_status for check in checks] == ["commit", "abort"]
    assert [(entry.code, entry.expected, entry.actual) for entry in checks[1].failures] == [("NOT_EQUAL", "1", "1000")]


RESPONSE = b'{"jsonrpc":"2.0","id":1,"result":7}'


async def serve_body(nursery: trio.Nursery, chunks: Iterable[bytes], headers: bytes = b"") -> str:
    """Start an HTTP server that responds with `chunks` without declaring their length, and return its URL."""

    async def respond(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.receive_some()
            await stream.send_all(b"HTTP/1.1 200 OK\r\n" + headers + b"\r\n")
            for chunk in chunks:
                await stream.send_all(chunk)
            await stream.send_eof()
            async for _ in stream:  # Closing with unread input would reset the connection.
                pass

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(trio.serve_listeners, respond, listeners)
    return f"http://127.0.0.1:{listeners[0].socket.getsockname()[1]}"


@pytest.mark.parametrize("chunks", [[RESPONSE + b" "], repeat(b" " * 4_096)], ids=["one byte over", "endless"])
async def test_oversized_response_is_rejected(nursery: trio.Nursery, chunks: Iterable[bytes]) -> None:
    async with Client(await serve_body(nursery, chunks), max_response_bytes=len(RESPONSE)) as client:
        with pytest.raises(UnreachableError) as caught:
            await client.call("any", {})
    assert caught.value.check == "response.size"


async def test_response_at_the_size_limit_is_accepted(nursery: trio.Nursery) -> None:
    async with Client(await serve_body(nursery, [RESPONSE]), max_response_bytes=len(RESPONSE)) as client:
        assert await client.call("any", {}) == 7


async def test_compressed_response_is_not_decompressed(nursery: trio.Nursery) -> None:
    """A small compressed body could expand far beyond the size limit."""
    async with Client(await serve_body(nursery, [gzip.compress(RESPONSE)], b"content-encoding: gzip\r\n")) as client:
        with pytest.raises(UnreachableError):
            await client.call("any", {})


@pytest.mark.parametrize("response", [RESPONSE, b'{"error":{"code":-32603}}'], ids=["malformed", "internal error"])
async def test_submission_leaves_a_broken_node(nursery: trio.Nursery, server: RunningServer, response: bytes) -> None:
    urls = [await serve_body(nursery, [response]), server.url]
    async with Client(urls, server.node.amended_genesis) as client, producing_blocks(server.node):
        assert (await client.send_and_wait(make_transfer(client.genesis, 0))).status is Status.COMMIT
