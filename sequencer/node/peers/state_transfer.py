"""Send a rollup's state from one of its nodes to another through `seq_getRollupState` (A49c)."""

import random
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import lru_cache

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.methods import GET_ROLLUP_STATE, RollupStateParams
from sequencer.api.results.state import RollupStateResponse
from sequencer.execution.engine.snapshot import ExternalSnapshot
from sequencer.node.home.config import ExecutorSettings
from sequencer.node.store.node_store import NodeStore
from sequencer.node.store.snapshots import RETAINED_SNAPSHOTS
from sequencer.node.store.states import StateStore
from sequencer.protocol.chain.rollup_state import MAX_ROLLUP_STATE_BYTES, StateOffer, StateRequirement
from sequencer.protocol.chain.snapshot import MAX_STATE_NODES_BYTES
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.signatures import Signer, verify_ed25519
from sequencer.protocol.errors import DecodeError, PeerError
from sequencer.protocol.ethereum.block import MAX_REVERT_DATA_BYTES, EvmBlock, IncludedTransaction
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import HEAD_KEY, is_well_formed, read_bytes
from sequencer.protocol.ethereum.transaction import InvalidTransactionError, decode_transaction
from sequencer.protocol.host.events import RollupStateFetched
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.state.state_tree import EMPTY, StateTree, encode_node
from sequencer.protocol.state.witness import InvalidWitnessError, parse_node
from sequencer.replica.sync.tree_download import MissingNodes
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import ResponseError, UnreachableError

ATTEMPTS = 5
RETRY_SECONDS = 1.0
"""The pause between attempts. The other executors may save the snapshot a little later than the validators."""
MIN_BYTES_PER_SECOND = 250_000
GRACE_SECONDS = 30.0
"""A download that is this much slower than the minimum rate is abandoned, so that no executor can stall a recovery."""
MAX_RESPONSE_BYTES = 4 << 20
_FAILURES = (UnreachableError, ResponseError, DecodeError, PeerError, InvalidWitnessError)
_LAST_REMEDY = "only a node that has those blocks can help, such as an archive node that you add to p2p.peers"


class StateServer:
    """Offers the rollup's state from this node's memory or snapshots. Its methods block."""

    def __init__(self, genesis_hash: Digest, rollup: RollupId, store: NodeStore) -> None:
        self._genesis_hash = genesis_hash
        self._rollup = rollup
        self._store = store
        self._load = lru_cache(RETAINED_SNAPSHOTS)(store.load_external_state)
        self._latest: tuple[Height, StateTree] | None = None
        """The last state that was offered. Its download may take longer than the engine or the store retains it."""

    def get(
        self,
        height: Height,
        retained: StateTree | None,
        heads: Sequence[EvmBlock],
        paths: Sequence[bytes],
        signer: Signer,
    ) -> RollupStateResponse | None:
        """Answer another node's request for the rollup's state at or near a height, or return None without one.

        The response identifies the state on offer, and has its encoded tree nodes at `paths`. These end before the
        first path that has no node or whose node does not fit.

        Without paths, an EVM rollup's response has the state's latest block. `heads` are those that the engine holds.
        """
        if (found := self._find(height, retained)) is None:
            return None
        self._latest = found
        offered_height, state = found
        offer = StateOffer.sign(self._genesis_hash, self._rollup, offered_height, state.root, signer)
        preimages = []
        size = 0
        for node in map(state.get_node, paths):
            if node is EMPTY:
                break
            preimage = encode_node(node)
            size += len(preimage)
            if size > MAX_STATE_NODES_BYTES:
                break
            preimages.append(preimage)
        head = self._find_head(offer.height, state, heads) if heads and not paths else None
        return RollupStateResponse(*offer, tuple(preimages), None if head is None else encode(head))

    def _find_head(self, height: Height, state: StateTree, heads: Sequence[EvmBlock]) -> EvmBlock | None:
        digest = keccak(read_bytes(state, HEAD_KEY))
        head = next((head for head in heads if head.hash == digest), None)
        head = head or self._store.reader.find_evm_block(self._rollup, digest)
        if head is None and (saved := self._load_near(height)) is not None:
            head = saved[1].head
        return head if head is not None and head.hash == digest else None

    def _find(self, height: Height, retained: StateTree | None) -> tuple[Height, StateTree] | None:
        """Return the state at a height if the engine has `retained` it, or else that of a snapshot near the height.

        Nodes with other storage settings take their snapshots at other heights. A frozen rollup has no state.
        """
        if (latest := self._latest) is not None and latest[0] == height:
            return latest
        if retained is not None:
            return height, retained
        saved = self._load_near(height)
        if saved is None or saved[1].state is None:
            return None
        return saved[0], saved[1].state

    def _load_near(self, height: Height) -> tuple[Height, ExternalSnapshot] | None:
        if not (heights := self._store.snapshot_heights):
            return None
        return self._load(
            max((candidate for candidate in heights if candidate <= height), default=heights[0]), self._rollup
        )


@dataclass(slots=True)
class _Responses:
    """What the other executors have answered during one recovery."""

    problems: dict[str, str] = field(default_factory=dict)
    """The latest offer or error of each URL."""
    newest_height: Height = 0
    """The greatest height of any offer."""
    min_bytes_per_second: float = MIN_BYTES_PER_SECOND
    """This halves whenever all downloads of an attempt have failed, because this executor's own link may be slow."""


class StateFetcher:
    """Downloads the rollup's state from the nodes in `executor.peers`."""

    def __init__(
        self, config: ExecutorSettings, storage: StateStore, get_height: Callable[[], Height], log: FilteringBoundLogger
    ) -> None:
        """Create the fetcher. `get_height` returns the height that this executor has executed."""
        self._get_height = get_height
        self._config = config
        self._storage = storage
        self._log = log

    async def fetch(self, requirement: StateRequirement) -> RollupStateFetched:
        """Return a state that meets the requirement, or else a sentence with the problem and its remedy."""
        config = self._config
        if not config.peers:
            return self._fail(
                requirement,
                "if another node of the rollup has executed them, list its RPC URL in executor.peers in config.toml; "
                f"otherwise {_LAST_REMEDY}",
            )
        responses = _Responses()
        async with AsyncExitStack() as stack:
            endpoints = [await stack.enter_async_context(Endpoint(url, MAX_RESPONSE_BYTES)) for url in config.peers]
            for attempt in range(ATTEMPTS):
                await trio.sleep(RETRY_SECONDS if attempt else 0)
                if (state := await self._try(endpoints, requirement, responses)) is not None:
                    return state
        if responses.newest_height < requirement.first_height:
            remedy = f"no node in executor.peers offers a state that recent, and without one {_LAST_REMEDY}"
        else:
            remedy = (
                f"executor.peers must list {requirement.executors.threshold} working executors whose keys had their "
                f"seats at height {requirement.height}, or any node of the rollup with executor.trust_peers = true"
            )
        details = "; ".join(f"{url}: {problem}" for url, problem in responses.problems.items())
        return self._fail(requirement, f"{remedy} ({details})")

    def _fail(self, requirement: StateRequirement, remedy: str) -> RollupStateFetched:
        return RollupStateFetched(
            f"cannot sync: this node's rollup needs the blocks {self._get_height() + 1} to "
            f"{requirement.first_height}, and peers have pruned at least the first; {remedy}"
        )

    async def _try(
        self, endpoints: Sequence[Endpoint], requirement: StateRequirement, responses: _Responses
    ) -> RollupStateFetched | None:
        problems = responses.problems
        heads: list[bytes] = []
        offers: list[tuple[Endpoint, StateOffer]] = []

        async def ask(endpoint: Endpoint) -> None:
            try:
                reply = await endpoint.request(GET_ROLLUP_STATE, RollupStateParams(requirement.height))
            except _FAILURES as error:
                problems[endpoint.url] = str(error).removeprefix(f"{endpoint.url}: ")[:200]
                return
            responses.newest_height = max(responses.newest_height, reply.height)
            if reply.head is not None:
                heads.append(reply.head)
            offers.append((endpoint, StateOffer(reply.height, reply.root, reply.executor, reply.signature)))
            problems[endpoint.url] = f"offers root 0x{reply.root.hex()[:8]} at height {reply.height}"

        async with trio.open_nursery() as nursery:
            for endpoint in endpoints:
                nursery.start_soon(ask, endpoint)
        selected = requirement.select((offer for _, offer in offers), verify_ed25519, self._config.trust_peers)
        for endpoint, offer in random.sample(offers, len(offers)):
            if offer in selected:
                missing = MissingNodes(self._storage, (requirement.rollup, offer.root))
                try:
                    await _download(endpoint, offer, missing, self._storage, responses.min_bytes_per_second)
                except (*_FAILURES, trio.TooSlowError) as error:
                    problems[endpoint.url] = str(error)[:200] or "the download is too slow"
                    self._log.warning("rollup_state_rejected", peer=endpoint.url, reason=problems[endpoint.url])
                else:
                    self._log.info(
                        "rollup_state_downloaded", peer=endpoint.url, height=offer.height, bytes=missing.stored_bytes
                    )
                    state = self._storage.open(requirement.rollup, offer.root)
                    head = await trio.to_thread.run_sync(select_head, heads, requirement.rollup, state)
                    return RollupStateFetched(state, head)
        if selected:
            responses.min_bytes_per_second /= 2
        return None


def select_head(candidates: Sequence[bytes], rollup: RollupId, state: StateTree) -> EvmBlock | None:
    """Return the first untrusted, encoded block that matches the header in a verified state, or None."""
    for data in candidates:
        with suppress(DecodeError, InvalidTransactionError):
            block = decode(data, EvmBlock, "head")
            header = read_bytes(state, HEAD_KEY)
            is_head = block == EvmBlock(rollup, header, block.transactions, True) and is_well_formed(HEAD_KEY, header)
            if is_head and block.matches_header() and all(map(_has_valid_annotations, block.transactions)):
                return block
    return None


def _has_valid_annotations(included: IncludedTransaction) -> bool:
    """Return whether the fields of a transaction that its block's header does not cover are plausible.

    Only the size of the item id and of the revert data can be checked.
    """
    is_bounded = len(included.item_id) == 32 and len(included.revert_data) <= MAX_REVERT_DATA_BYTES
    return (
        is_bounded and not included.remote_transactions and decode_transaction(included.raw).sender == included.sender
    )


async def _download(
    endpoint: Endpoint, offer: StateOffer, missing: MissingNodes, storage: StateStore, min_bytes_per_second: float
) -> None:
    started = trio.current_time()
    while missing:
        await trio.lowlevel.checkpoint()
        if missing.stored_bytes > MAX_ROLLUP_STATE_BYTES:
            raise DecodeError("state", f"exceeds {MAX_ROLLUP_STATE_BYTES} bytes")
        if missing.can_search:
            missing.search()
            continue
        nodes = missing.take()
        paths = tuple(path for path, _ in nodes)
        with trio.fail_at(started + GRACE_SECONDS + missing.stored_bytes / min_bytes_per_second):
            reply = await endpoint.request(GET_ROLLUP_STATE, RollupStateParams(offer.height, paths))
        if reply.root != offer.root or not reply.nodes:
            raise DecodeError("state", "is no longer offered")
        for path, preimage in zip(paths, reply.nodes, strict=False):
            parse_node(path, preimage)  # Validators have not computed this root, so it can be that of any bytes.
        await trio.to_thread.run_sync(storage.store_nodes, missing.receive(nodes, reply.nodes))
