"""The high-level client, which adds failover, resending and proof verification to JSON-RPC calls.

A transaction is final once a quorum of validators has signed a commitment to its outcome. The methods that wait for
finality check those signatures against the genesis, so a faulty node cannot forge an outcome. Methods that return a
`*Response` struct pass on the node's report unverified.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Any

import trio

from sequencer.api import methods
from sequencer.api.encoding import to_json
from sequencer.api.errors import ErrorCode
from sequencer.api.results import (
    AccountResponse,
    BlocksResponse,
    DevAccount,
    ReceiptResponse,
    SimulationResponse,
    StatusResponse,
    SubmissionResponse,
    TransactionStatus,
)
from sequencer.api.transactions import RawTransaction, make_transaction_object, read_rollup
from sequencer.crypto.signatures import verify_ed25519
from sequencer.errors import DecodeError, LocalError, VerificationError
from sequencer.execution.atomicity.system_state import make_fee_balance_key, make_sequence_key
from sequencer.light import (
    EvidenceSummary,
    VerifiedAbsence,
    VerifiedCertificate,
    VerifiedFile,
    VerifiedInclusion,
    VerifiedList,
    VerifiedMessage,
    VerifiedReceipt,
    VerifiedState,
    verify_evidence,
    verify_file,
    verify_receipt,
    verify_state_proof,
)
from sequencer.sdk.errors import NotFinalError, RejectedError, ResponseError, UnreachableError
from sequencer.sdk.finality import FinalBlock, FinalityVerifier
from sequencer.sdk.transport import MAX_RESPONSE_BYTES, Endpoint, Params, RpcCaller
from sequencer.types.attestation import VerdictAttestation
from sequencer.types.bundle import Bundle
from sequencer.types.genesis import Genesis
from sequencer.types.item import SignedBundle
from sequencer.types.primitives import SYSTEM_NAMESPACE, Address, Digest, Height

DEFAULT_FAILOVER_SECONDS = 3.0
POLL_SECONDS = 0.05
DEFAULT_WAIT_SECONDS = 30.0
_RETRYABLE_CODES = (ErrorCode.UNAVAILABLE, ErrorCode.LIMIT_EXCEEDED)
"""Errors after which a retry, or another node, may succeed."""


class Client(RpcCaller):
    """A client for one or more nodes of a network. It uses one node at a time and fails over to the next."""

    def __init__(
        self,
        urls: str | Sequence[str],
        genesis: Genesis | None = None,
        *,
        failover_seconds: float = DEFAULT_FAILOVER_SECONDS,
        max_response_bytes: int = MAX_RESPONSE_BYTES,
    ) -> None:
        """Create a client without connecting.

        Args:
            urls: The RPC URLs, in order of preference.
            genesis: The trust root for proofs. If it is omitted, call `fetch_genesis` before verifying anything.
            failover_seconds: How long to wait for finality on one node before trying the next.
            max_response_bytes: A node that sends a larger response is treated as unreachable.
        """
        self.failover_seconds = failover_seconds
        self._endpoints = [Endpoint(url, max_response_bytes) for url in ([urls] if isinstance(urls, str) else urls)]
        if not self._endpoints:
            raise LocalError("a client needs at least one URL")
        self._current = 0
        self._genesis = genesis

    async def aclose(self) -> None:
        """Close all connections."""
        for endpoint in self._endpoints:
            await endpoint.aclose()

    @property
    def endpoint_count(self) -> int:
        return len(self._endpoints)

    @property
    def genesis(self) -> Genesis:
        """The genesis that proofs are verified against. Raises `LocalError` if it is not set."""
        if self._genesis is None:
            raise LocalError("the client has no genesis; pass one to Client() or await fetch_genesis(chain_id)")
        return self._genesis

    async def fetch_genesis(self, chain_id: Digest | None = None) -> Genesis:
        """Download the genesis and use it from now on. Without `chain_id`, this trusts the node.

        Raises:
            VerificationError: The genesis does not hash to `chain_id`.
        """
        genesis = Genesis.from_bytes((await self.request(methods.GENESIS, methods.NoParams())).genesis)
        if chain_id is not None and genesis.chain_id != chain_id:
            raise VerificationError(
                f"genesis: has chain id {genesis.chain_id.hex()}, not {chain_id.hex()}", check="genesis.chain_id"
            )
        self._genesis = genesis
        return genesis

    async def call(self, method: str, parameters: Params) -> Any:
        """Try each node once and return the first response. A call may reach several nodes, which is harmless."""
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
        """Return the status of the current node."""
        return await self.request(methods.STATUS, methods.NoParams())

    async def get_account(self, address: Address) -> AccountResponse:
        """Return a payer's fee balance and next sequence numbers, unverified."""
        return await self.request(methods.GET_ACCOUNT, methods.AccountParams(address))

    async def get_dev_accounts(self) -> list[DevAccount]:
        """Return a devnet's funded accounts. On other networks, raise `ResponseError`."""
        return await self.request(methods.DEV_ACCOUNTS, methods.NoParams())

    async def simulate(self, bundle: Bundle) -> SimulationResponse:
        """Dry-run an unsigned bundle on the node's latest state without submitting it."""
        draft = make_transaction_object(bundle, self.genesis)
        return await self.request(methods.SIMULATE_BUNDLE, methods.SimulateParams(draft))

    async def send(self, signed: SignedBundle) -> TransactionStatus:
        """Submit a transaction without waiting for finality. Raise `RejectedError` if the node rejects it."""
        return await self.request(methods.SEND_TRANSACTION, methods.SendParams(RawTransaction(signed.item_bytes)))

    async def send_many(self, transactions: Sequence[SignedBundle]) -> tuple[SubmissionResponse, ...]:
        """Submit up to 1,000 transactions and return one result for each, in order."""
        items = [RawTransaction(signed.item_bytes) for signed in transactions]
        results = (await self.request(methods.SEND_TRANSACTIONS, methods.SendManyParams(items))).results
        if len(results) != len(items):
            raise DecodeError("$.results", f"must have {len(items)} elements, not {len(results)}")
        return results

    async def get_receipt(self, bundle_id: Digest) -> ReceiptResponse:
        """Return a transaction's receipt, unverified. Pass its `proof` to `verify_receipt`."""
        return await self.request(methods.GET_TRANSACTION_RECEIPT, methods.IdParams(bundle_id))

    def verify_receipt(self, proof: bytes, bundle_id: Digest) -> VerifiedReceipt:
        """Verify that `proof` is a valid receipt for this bundle, or raise `VerificationError`."""
        receipt = verify_receipt(proof, self.genesis, verify_ed25519)
        if receipt.bundle_id != bundle_id:
            raise VerificationError(
                f"receipt: is for bundle {receipt.bundle_id.hex()}, not {bundle_id.hex()}", check="receipt.bundle_id"
            )
        return receipt

    async def get_state_proof(self, kind: str, **parameters: object) -> VerifiedState:
        """Like `get_proof_file`, but only for the kinds `state`, `sequence` and `fee_balance`."""
        request = methods.GET_PROOF.read_params(to_json({"kind": kind, **parameters}))
        if not isinstance(request, methods.ValueProofParams):
            raise DecodeError("$.kind", "must be state, sequence or fee_balance; use get_proof_file for other kinds")
        state = verify_state_proof((await self.request(methods.GET_PROOF, request)).proof, self.genesis, verify_ed25519)
        _check_matches_request(state, request, self.genesis)
        return state

    async def get_proof_file(self, kind: str, **parameters: object) -> VerifiedFile:
        """Fetch a proof with `seq_getProof`, verify it, and check that it matches the request.

        A proof cannot show that it is the latest. Without a `height` parameter the node may choose any certified
        height, and a verdict may have been superseded.

        Raises:
            DecodeError: A parameter or the response is malformed.
            VerificationError: The proof is invalid or proves something else.
        """
        request = methods.GET_PROOF.read_params(to_json({"kind": kind, **parameters}))
        proven = verify_file((await self.request(methods.GET_PROOF, request)).proof, self.genesis, verify_ed25519)
        _check_matches_request(proven, request, self.genesis)
        return proven

    async def get_evidence(self, start: int = 0) -> tuple[EvidenceSummary, ...]:
        """Fetch and verify a page of evidence against validators, from index `start`. An empty page marks the end.

        Raises:
            VerificationError: The node returned invalid evidence.
        """
        page = (await self.request(methods.GET_EVIDENCE, methods.EvidenceParams(start)))[
            : methods.MAX_EVIDENCE_PER_QUERY
        ]
        return tuple(verify_evidence(evidence.bytes, self.genesis, verify_ed25519) for evidence in page)

    async def send_and_wait(self, signed: SignedBundle, seconds: float = DEFAULT_WAIT_SECONDS) -> VerifiedReceipt:
        """Submit a transaction, wait until it is final, and return the verified receipt (COMMIT or ABORT).

        The same bytes are resent to the next node every `failover_seconds`. The sequence number prevents a second
        execution.

        Raises:
            RejectedError: The transaction was rejected before any node accepted it.
            UnreachableError: No node responded to the first attempt.
            NotFinalError: The transaction is not final after `seconds`.
        """
        is_sent = False
        with trio.move_on_after(seconds):
            while True:
                with trio.move_on_after(self.failover_seconds):
                    is_sent = await self._send_once(signed, is_sent)
                    return await self._poll_receipt(signed.id)
                self.switch_endpoint()
        raise NotFinalError(signed.id, seconds)

    async def _send_once(self, signed: SignedBundle, is_sent: bool) -> bool:
        """Submit once and return whether any node may now have the transaction.

        `is_sent` is the previous result. While it is true, failures are ignored, because the earlier copy can still
        commit.
        """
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
            if error.code not in _RETRYABLE_CODES:
                raise
            self.switch_endpoint()
            return is_sent or error.code != ErrorCode.LIMIT_EXCEEDED
        return True

    async def wait_for_final(self, bundle_id: Digest, seconds: float = DEFAULT_WAIT_SECONDS) -> VerifiedReceipt:
        """Return the verified receipt of a submitted transaction, or raise `NotFinalError` after `seconds`."""
        with trio.move_on_after(seconds):
            while True:
                with trio.move_on_after(self.failover_seconds):
                    return await self._poll_receipt(bundle_id)
                self.switch_endpoint()
        raise NotFinalError(bundle_id, seconds)

    async def _poll_receipt(self, bundle_id: Digest) -> VerifiedReceipt:
        """Poll until a valid proof arrives, switching nodes after any error or invalid proof."""
        while True:
            try:
                receipt = await self.get_receipt(bundle_id)
                if receipt.proof is not None:
                    return self.verify_receipt(receipt.proof, bundle_id)
            except (VerificationError, DecodeError, UnreachableError, ResponseError):
                self.switch_endpoint()
            await trio.sleep(POLL_SECONDS)

    async def get_blocks(self, start: Height) -> BlocksResponse:
        """Return up to 100 blocks from `start` and the latest certificate, unverified."""
        return await self.request(methods.GET_BLOCKS, methods.BlocksParams(start))

    async def follow_final(self, start: Height, poll_seconds: float = POLL_SECONDS) -> AsyncGenerator[FinalBlock, None]:
        """Yield each block from `start` once it is verified as final. Use `contextlib.aclosing` to stop.

        Raises:
            ResponseError: The blocks have been pruned.
            VerificationError: Every node returned invalid data.
        """
        follower = BlockFollower(self, start)
        while True:
            final = await follower.poll()
            for block in final:
                yield block
            if not final:
                await trio.sleep(poll_seconds)


def _check_matches_request(proven: VerifiedFile, request: methods.ProofParams, genesis: Genesis) -> None:
    """Raise `VerificationError` if a valid proof differs from the request in its kind, rollup, key, id or height."""
    rollup = read_rollup(request.rollup, genesis, allow_system=True) if hasattr(request, "rollup") else SYSTEM_NAMESPACE
    match request, proven:
        case methods.StateProofParams(key=key), VerifiedState() as state:
            matches = {"rollup": state.namespace == rollup, "key": state.key == key}
        case methods.SequenceProofParams(address, channel), VerifiedState() as state:
            matches = {"rollup": state.namespace == rollup, "key": state.key == make_sequence_key(address, channel)}
        case methods.FeeBalanceProofParams(address), VerifiedState() as state:
            matches = {"rollup": state.namespace == rollup, "key": state.key == make_fee_balance_key(address)}
        case methods.OutcomeProofParams(item_id), VerifiedReceipt() as receipt:
            matches = {"id": receipt.bundle_id == item_id}
        case methods.InclusionProofParams(item_id), VerifiedInclusion() as inclusion:
            matches = {"id": inclusion.item_id == item_id}
        case methods.ListProofParams(), VerifiedList(namespace=namespace):
            matches = {"rollup": namespace == rollup}
        case methods.ListProofParams(), VerifiedAbsence(namespaces=namespaces):
            matches = {"rollup": rollup in namespaces}
        case methods.MessageProofParams(id=item_id), VerifiedMessage(message=message):
            matches = {"rollup": message.source == rollup, "id": message.id == item_id}
        case methods.VerdictProofParams(id=item_id), VerifiedCertificate(VerdictAttestation() as verdict):
            matches = {"rollup": verdict.rollup == rollup, "id": verdict.bundle_id == item_id}
        case _:
            matches = {"kind": False}
    if (height := getattr(request, "height", None)) is not None:
        matches["height"] = getattr(proven, "height", None) == height
    for field, is_match in matches.items():
        if not is_match:
            raise VerificationError(f"the proof is not for the requested {field}", check=f"request.{field}")


class BlockFollower:
    """Downloads blocks for `Client.follow_final` and verifies their finality."""

    def __init__(self, client: Client, start: Height) -> None:
        self._client = client
        self._tracker = FinalityVerifier(client.genesis, verify_ed25519, start)
        self._failures = 0
        self._deadline = trio.current_time() + self._client.failover_seconds

    async def poll(self) -> tuple[FinalBlock, ...]:
        """Make one request and return the blocks that have become final.

        The follower fails over if the node is busy, is unreachable, returns invalid data, or shows no progress for
        `failover_seconds`. It raises the same errors as `Client.follow_final`.
        """
        try:
            final = await self._read()
        except (UnreachableError, ResponseError) as error:
            if isinstance(error, ResponseError) and error.code not in _RETRYABLE_CODES:
                raise
            self._fail_over()
            return ()
        except (VerificationError, DecodeError):
            self._failures += 1
            if self._failures > self._client.endpoint_count:
                raise
            self._fail_over()
            return ()
        if final:
            self._failures, self._deadline = 0, trio.current_time() + self._client.failover_seconds
        elif trio.current_time() >= self._deadline:
            self._fail_over()
        return final

    def _fail_over(self) -> None:
        self._tracker.reset()
        self._client.switch_endpoint()
        self._deadline = trio.current_time() + self._client.failover_seconds

    async def _read(self) -> tuple[FinalBlock, ...]:
        page = await self._client.get_blocks(self._tracker.next_height)
        for block in page.blocks:
            self._tracker.add_block(block)
        # The latest certificate may be far beyond this page, so the page's own last certificate is tried first.
        last = next((block.certificate for block in reversed(page.blocks) if block.certificate is not None), None)
        certificates = [certificate.bytes for certificate in (last, page.certificate) if certificate is not None]
        return tuple(block for certificate in certificates for block in self._tracker.add_certificate(certificate))
