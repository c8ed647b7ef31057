"""Talk to one node, or to several that stand in for each other; believe only what is proven."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
from types import TracebackType
from typing import Any

import trio

from sequencer.api.encoding import Members, read_hex, to_hex
from sequencer.api.errors import ErrorCode
from sequencer.api.results import (
    MAX_EVIDENCE_PER_ANSWER,
    AccountResponse,
    BlocksResponse,
    DevelopmentAccountAnswer,
    ReceiptResponse,
    SimulationResponse,
    StatusResponse,
    SubmissionResponse,
    read_evidence_bytes,
)
from sequencer.api.transactions import bundle_to_json, make_rollup_namer
from sequencer.crypto.signatures import verify_ed25519
from sequencer.errors import DecodeError, LocalError, VerificationError
from sequencer.light import (
    EvidenceSummary,
    VerifiedFile,
    VerifiedReceipt,
    VerifiedState,
    verify_evidence,
    verify_file,
    verify_receipt,
    verify_state_proof,
)
from sequencer.sdk.errors import NotFinalError, RejectedError, ResponseError, UnreachableError
from sequencer.sdk.finality import FinalBlock, FinalityTracker
from sequencer.sdk.transport import Endpoint
from sequencer.types.bundle import Bundle
from sequencer.types.genesis import MAX_GENESIS_BYTES, Genesis
from sequencer.types.item import SignedBundle
from sequencer.types.primitives import Address, Digest, Height
from sequencer.types.receipt import MAX_PROOF_FILE_BYTES

RESEND_SECONDS = 3.0
"""A transaction that is not final this long after it was sent goes to the next node, the same bytes."""
POLL_SECONDS = 0.05
"""Between two questions whether something is final."""
DEFAULT_WAIT_SECONDS = 30.0
"""How long `send_and_wait` waits unless told otherwise."""
_BUSY = (ErrorCode.UNAVAILABLE, ErrorCode.LIMIT_EXCEEDED)
"""Refusals that another moment or another node may not repeat."""


class Client:
    """Calls one node at a time and moves on to the next when it does not answer."""

    def __init__(self, urls: str | Sequence[str], genesis: Genesis | None = None) -> None:
        """`genesis` is what proofs are checked against; without it, `fetch_genesis` can be asked for one."""
        self._endpoints = [Endpoint(url) for url in ([urls] if isinstance(urls, str) else urls)]
        if not self._endpoints:
            raise LocalError("a client needs at least one URL")
        self._current = 0
        self._genesis = genesis

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close all connections."""
        for endpoint in self._endpoints:
            await endpoint.aclose()

    @property
    def endpoint_count(self) -> int:
        """Nodes that stand in for each other."""
        return len(self._endpoints)

    @property
    def genesis(self) -> Genesis:
        """The network that proofs are checked against; raises `LocalError` if none is known."""
        if self._genesis is None:
            raise LocalError("no genesis: give one to the client, or await fetch_genesis(chain_id)")
        return self._genesis

    async def fetch_genesis(self, chain_id: Digest | None = None) -> Genesis:
        """Ask for the genesis and use it; without `chain_id` the node is trusted to name its own network.

        Raises `VerificationError` if it is not the network of `chain_id`.
        """
        read = Members(await self.call("seq_genesis", {}), "$")
        genesis = Genesis.from_bytes(read.read("genesis", lambda text, at: read_hex(text, at, MAX_GENESIS_BYTES)))
        if chain_id is not None and genesis.chain_id != chain_id:
            raise VerificationError(f"genesis: is of chain {genesis.chain_id.hex()}, not {chain_id.hex()}")
        self._genesis = genesis
        return genesis

    async def call(self, method: str, parameters: Mapping[str, object]) -> Any:
        """Return the result of one method from the first node that answers.

        Raises `AnswerError` if a node refuses, `UnreachableError` if none answers. A call may
        reach more than one node: sending a transaction twice is harmless.
        """
        failure = UnreachableError("no endpoint")
        for _ in self._endpoints:
            try:
                return await self._endpoints[self._current].call(method, parameters)
            except UnreachableError as error:
                failure = error
                self.switch_endpoint()
        raise failure

    def switch_endpoint(self) -> None:
        """Use the next node from now on."""
        self._current = (self._current + 1) % len(self._endpoints)

    async def get_status(self) -> StatusResponse:
        """Return how the node stands."""
        return StatusResponse.from_json(await self.call("seq_status", {}))

    async def get_account(self, address: Address) -> AccountResponse:
        """Return deposit and next sequences, as the node says."""
        return AccountResponse.from_json(await self.call("seq_getAccount", {"address": to_hex(address)}))

    async def get_dev_accounts(self) -> tuple[DevelopmentAccountAnswer, ...]:
        """Return the accounts of a devnet; raises `AnswerError` on any other network."""
        answer = {"accounts": await self.call("dev_accounts", {})}
        return Members(answer, "$").array("accounts", 1_024, DevelopmentAccountAnswer.from_json)

    async def simulate(self, bundle: Bundle) -> SimulationResponse:
        """Return what the node foretells of a bundle, signed or not; nothing is sent."""
        draft = bundle_to_json(bundle, make_rollup_namer(self.genesis))
        return SimulationResponse.from_json(await self.call("seq_checkBundle", {"transaction": draft}))

    async def send(self, signed: SignedBundle) -> SubmissionResponse:
        """Hand a transaction in; raises `RejectedError` if it is not taken."""
        item = {"item": to_hex(signed.item_bytes)}
        return SubmissionResponse.from_json(await self.call("seq_sendTransaction", {"transaction": item}))

    async def send_many(self, transactions: Sequence[SignedBundle]) -> tuple[SubmissionResponse, ...]:
        """Hand up to 1,000 transactions in; one answer each, in order."""
        items = [{"item": to_hex(signed.item_bytes)} for signed in transactions]
        read = Members(await self.call("seq_sendTransactions", {"transactions": items}), "$")
        return read.array("results", len(items), SubmissionResponse.from_json, len(items))

    async def get_receipt(self, bundle_id: Digest) -> ReceiptResponse:
        """Return what the node says about a transaction; its `proof` is not checked here."""
        answer = await self.call("seq_getTransactionReceipt", {"id": to_hex(bundle_id)})
        return ReceiptResponse.from_json(answer)

    def verify_receipt(self, proof: bytes, bundle_id: Digest) -> VerifiedReceipt:
        """Return what a receipt proves about this bundle; raises `VerificationError`."""
        view = verify_receipt(proof, self.genesis, verify_ed25519)
        if view.bundle_id != bundle_id:
            raise VerificationError(f"receipt: is about {view.bundle_id.hex()}, not {bundle_id.hex()}")
        return view

    async def get_state_proof(self, kind: str, **parameters: object) -> VerifiedState:
        """Return what a proof of `state`, `sequence` or `deposit` says, verified; raises `VerificationError`.

        The caller compares namespace and key with what it asked for.
        """
        read = Members(await self.call("seq_getProof", {"kind": kind, **parameters}), "$")
        proof = read.read("proof", lambda text, at: read_hex(text, at, MAX_PROOF_FILE_BYTES))
        return verify_state_proof(proof, self.genesis, verify_ed25519)

    async def get_proof_file(self, kind: str, **parameters: object) -> VerifiedFile:
        """Return what a proof of any kind proves (`inclusion`, `list`, …), verified; raises `VerificationError`.

        The caller compares what it is about with what it asked for.
        """
        read = Members(await self.call("seq_getProof", {"kind": kind, **parameters}), "$")
        proof = read.read("proof", lambda text, at: read_hex(text, at, MAX_PROOF_FILE_BYTES))
        return verify_file(proof, self.genesis, verify_ed25519)

    async def get_evidence(self, start: int = 0) -> tuple[EvidenceSummary, ...]:
        """Return what a node holds against validators from a place on, verified; at most 100 pieces, empty at the end.

        Raises `VerificationError` if a piece proves nothing.
        """
        answer = {"evidence": await self.call("seq_getEvidence", {"from": start})}
        pieces = Members(answer, "$").array("evidence", MAX_EVIDENCE_PER_ANSWER, read_evidence_bytes)
        return tuple(verify_evidence(piece, self.genesis, verify_ed25519) for piece in pieces)

    async def send_and_wait(self, signed: SignedBundle, seconds: float = DEFAULT_WAIT_SECONDS) -> VerifiedReceipt:
        """Send until it is final and return the verified outcome, COMMIT or ABORT.

        Not final after 3 s, the same bytes go to the next node, and so on. Raises
        `RejectedError` if a node does not take it in, `UnreachableError` if none answers the
        first time, `NotFinalError` after `seconds`.
        """
        is_sent = False
        with trio.move_on_after(seconds):
            while True:
                with trio.move_on_after(RESEND_SECONDS):
                    is_sent = await self._send_once(signed, is_sent)
                    return await self._poll_receipt(signed.id)
                self.switch_endpoint()
        raise NotFinalError(signed.id, seconds)

    async def _send_once(self, signed: SignedBundle, is_sent: bool) -> bool:
        """Hand it in, and tell whether a node may have it now; that one knows it already, or is busy, is no failure."""
        try:
            await self.send(signed)
        except RejectedError as error:
            is_known = error.reason == "DUPLICATE" or (error.reason == "SEQUENCE_USED" and "record" in error.data)
            if not (is_known or is_sent):
                raise
        except UnreachableError:
            if not is_sent:
                raise
        except ResponseError as error:
            if error.code not in _BUSY:
                raise
            self.switch_endpoint()
            return is_sent or error.code != ErrorCode.LIMIT_EXCEEDED
        return True

    async def wait_for_final(self, bundle_id: Digest, seconds: float = DEFAULT_WAIT_SECONDS) -> VerifiedReceipt:
        """Return the verified outcome of what was sent before; raises `NotFinalError` after `seconds`."""
        with trio.move_on_after(seconds):
            while True:
                with trio.move_on_after(RESEND_SECONDS):
                    return await self._poll_receipt(bundle_id)
                self.switch_endpoint()
        raise NotFinalError(bundle_id, seconds)

    async def _poll_receipt(self, bundle_id: Digest) -> VerifiedReceipt:
        """Ask until there is a proof; a node that lies, refuses or does not answer is left for the next."""
        while True:
            try:
                receipt = await self.get_receipt(bundle_id)
                if receipt.proof is not None:
                    return self.verify_receipt(receipt.proof, bundle_id)
            except (VerificationError, DecodeError, UnreachableError, ResponseError):
                self.switch_endpoint()
            await trio.sleep(POLL_SECONDS)

    async def get_blocks(self, start: Height) -> BlocksResponse:
        """Return blocks from `start` on, at most 100, with the newest certificate; nothing is checked here."""
        return BlocksResponse.from_json(await self.call("seq_getBlocks", {"from": start}))

    async def follow_final(self, start: Height, poll_seconds: float = POLL_SECONDS) -> AsyncGenerator[FinalBlock, None]:
        """Yield every block from `start` on once it is proven final, without end; close it after use.

        Raises `AnswerError` if blocks are pruned, `VerificationError` if each node in turn fails to verify.
        """
        follower = BlockFollower(self, start)
        while True:
            final = await follower.poll()
            for block in final:
                yield block
            if not final:
                await trio.sleep(poll_seconds)


class BlockFollower:
    """Asks for the next blocks and proves them; leaves a node that does not help."""

    def __init__(self, client: Client, start: Height) -> None:
        self._client = client
        self._tracker = FinalityTracker(client.genesis, verify_ed25519, start)
        self._failures = 0
        self._deadline = trio.current_time() + RESEND_SECONDS

    async def poll(self) -> tuple[FinalBlock, ...]:
        """Return what has become final since; empty if nothing has.

        A node that is busy or does not answer, whose blocks do not verify, or where nothing becomes final for
        3 s is left for the next. Raises as `Client.follow_final` does.
        """
        try:
            final = await self._read()
        except (UnreachableError, ResponseError) as error:
            if isinstance(error, ResponseError) and error.code not in _BUSY:
                raise
            self._leave()
            return ()
        except (VerificationError, DecodeError):
            self._failures += 1
            if self._failures > self._client.endpoint_count:
                raise
            self._leave()
            return ()
        if final:
            self._failures, self._deadline = 0, trio.current_time() + RESEND_SECONDS
        elif trio.current_time() >= self._deadline:
            self._leave()
        return final

    def _leave(self) -> None:
        self._tracker.reset()
        self._client.switch_endpoint()
        self._deadline = trio.current_time() + RESEND_SECONDS

    async def _read(self) -> tuple[FinalBlock, ...]:
        answer = await self._client.get_blocks(self._tracker.next_height)
        for block in answer.blocks:
            self._tracker.add_block(block)
        own = next((block.certificate for block in reversed(answer.blocks) if block.certificate is not None), None)
        certificates = [certificate for certificate in (own, answer.certificate) if certificate is not None]
        return tuple(block for certificate in certificates for block in self._tracker.add_certificate(certificate))
