"""The parcels that travel through Ethereum's methods, to the validators of embedded rollups or to a gateway.

Those methods respect the controls of a development network, such as manual mining. Their errors have geth's wording,
and do not say which transaction has used a nonce, so these parcels look that up.
"""

from typing import Any

from sequencer.api import methods
from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.ethereum import read_quantity
from sequencer.api.min_height import add_min_height
from sequencer.api.results.submissions import DROPPED_STATUSES, OutcomeResponse, TransactionStatus
from sequencer.protocol.items.extensions.control import check_mined_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.light import VerifiedReceipt
from sequencer.protocol.primitives import Digest, Height
from sequencer.sdk.client import Client
from sequencer.sdk.connection.attempts import is_already_known
from sequencer.sdk.connection.transport import Endpoint, use_connections_for
from sequencer.sdk.errors import RejectedError, ResponseError
from sequencer.sdk.evm import reports
from sequencer.sdk.evm.types import BundleReport, LegReport, Outcome, SignedItem
from sequencer.sdk.evm.wrappers import open_wrapper
from sequencer.sdk.sending.parcels import Parcel
from sequencer.sdk.sending.submission import NODE_FAULTS

_REASONS_BY_WORDING = {
    "nonce too low": Reason.SEQUENCE_USED,
    "insufficient funds": Reason.UNFUNDED,
    "bundle expired": Reason.EXPIRED,
}
_PENDING = OutcomeResponse("pending", None, None)
_UNKNOWN = OutcomeResponse("unknown", None, None)


class EthereumParcel(Parcel):
    """A transaction or bundle on embedded rollups, which needs no wrapper."""

    client: Client
    is_replaced_on_purpose = True

    def __init__(self, client: Client, item: SignedItem) -> None:
        chains = [reports.find_chain(client.genesis, chain_id) for chain_id in item.chain_ids]
        super().__init__(client, item.id, item.item_bytes, frozenset(chain.id for chain in chains))
        self._item = item
        self._paths = [f"evm/{chain.name}" for chain in chains]
        self._version = item
        """The version that has been decided. One signer can sign its leg again with other fees (A30)."""

    def find_defect(self) -> Reason | None:
        if not self.client.genesis.is_development:
            return super().find_defect()
        result = check_mined_item(self.item_bytes, self.client.genesis.item_rules)
        return result.reason if isinstance(result, Rejection) else None

    async def offer(self, node: Endpoint, query: str, *, may_have_run: bool) -> TransactionStatus:
        item = self._item
        raws = [transaction.raw for transaction in item.transactions]
        try:
            with use_connections_for(self.list_external_rollups()):
                if item.valid_until:
                    bundle = {"txs": raws, "validUntil": hex(item.valid_until), "conditions": item.conditions}
                    await node.call("seq_sendRawBundle", [bundle], self._paths[0] + query)
                else:
                    await node.call("eth_sendRawTransaction", raws, self._paths[0] + query)
        except ResponseError as error:
            if not is_already_known(error):
                if error.code not in (ErrorCode.SERVER_ERROR, ErrorCode.REJECTED):
                    raise
                defect = self.find_defect()
                # The transactions of a misbound item may have run, but only in the bundle to which they are bound.
                if not may_have_run or defect is Reason.BAD_BINDING or not await self._has_run(node, query, error):
                    raise _make_rejection(error, defect) from None
            return TransactionStatus(self.id, "accepted", already_known=True)
        return TransactionStatus(self.id, "held")

    async def _has_run(self, node: Endpoint, query: str, refusal: ResponseError) -> bool:
        """Return whether a refused item has run before, or raise `ResponseError` if the node cannot tell."""
        try:
            with use_connections_for(self.list_external_rollups()):
                used = await self._list_used_nonces(node, query)
                for path, transaction in zip(self._paths, self._item.transactions, strict=True):
                    if await node.call("eth_getTransactionReceipt", [transaction.hash], path + query):
                        return True
                if not all(used) or (oldest_height := await self._find_pruned_height(node)) is None:
                    return False
        except NODE_FAULTS as error:
            problem = f"it has run only if it was sent before ({refusal.message}), and the lookup has failed: {error}"
            raise ResponseError(ErrorCode.UNAVAILABLE, problem, {}) from error
        cause = f"the node has pruned the blocks that would tell whether it has used its own nonce ({refusal.message})"
        raise ResponseError(ErrorCode.NOT_FINAL, cause, {"oldest_height": oldest_height})

    async def _list_used_nonces(self, node: Endpoint, query: str = "") -> list[bool]:
        """Return for each transaction whether its nonce is used."""
        used = []
        for path, transaction in zip(self._paths, self._item.transactions, strict=True):
            count = await node.call("eth_getTransactionCount", [transaction.sender, "latest"], path + query)
            used.append(read_quantity(count, "$") > transaction.nonce)
        return used

    async def _find_pruned_height(self, node: Endpoint) -> Height | None:
        """Return the node's oldest height if it lacks any block of the item's first chain, and otherwise None."""
        oldest_height = (await node.request(methods.STATUS, methods.NoParams())).oldest_height
        if oldest_height > 1:
            return oldest_height
        try:  # The node may relay to an executor with a shorter history.
            first_block = await node.call("eth_getBlockByNumber", ["0x1", False], self._paths[0])
        except ResponseError as error:
            if error.code != ErrorCode.PRUNED_HISTORY:
                raise
            first_block = None
        return oldest_height if first_block is None else None

    async def is_spent(self, node: Endpoint) -> bool:
        if any(await self._list_used_nonces(node)):
            return True
        account = await self.client.shared_requests.get_account(node, bytes(32), 0)
        return 0 < self._item.valid_until < account.time_ms // 1_000

    async def get_outcome(self, node: Endpoint, deadline: float) -> OutcomeResponse:
        if self._item.has_several_senders:
            report = await reports.find_any_version(self.client, self._item, deadline, node)
            if report is None or report.status == "pending":
                return _UNKNOWN if report is None else _PENDING
            self._version = await reports.fetch_version(self.client, self._item, report)
        return await self.client.shared_requests.get_outcome(node, self._version.id, deadline)

    async def verify(self, proof: bytes) -> VerifiedReceipt:
        return await self.client.verify_receipt(proof, self._version.id)

    async def describe(self, receipt: VerifiedReceipt) -> Outcome:
        """Return the outcome for the receipt that `verify` has returned."""
        return await reports.describe_embedded(self.client, self._version, receipt)


class GatewayParcel(EthereumParcel):
    """A transaction that a gateway puts into a wrapper, whose receipt is the proof (A39).

    It can also be a bundle that somebody else has wrapped. No gateway takes one, but they all report on it.
    For a plain transaction, that proves only its publication, so its outcome is the one in the executor's receipt.
    """

    def __init__(self, client: Client, item: SignedItem) -> None:
        super().__init__(client, item)
        self.route = reports.list_external(client.genesis, item)[0]
        self.no_verdict = not item.valid_until
        self._decided: tuple[Digest, BundleReport] | None = None
        """The id of the decided wrapper, and the report that has named it."""

    def find_defect(self) -> Reason | None:
        return None  # Only the gateway can check the wrapper.

    async def get_outcome(self, node: Endpoint, deadline: float) -> OutcomeResponse:
        report = await reports.find_any_version(self.client, self._item, deadline, node)
        if report is None:
            return _UNKNOWN
        if report.status in (*DROPPED_STATUSES, "unknown"):  # With a reason, `unknown` ends the wait too.
            reason = Reason.SEQUENCE_USED.value if report.status == "unknown" else report.reason
            return OutcomeResponse(report.status, reason, None)
        if report.status == "pending" or report.wrapper is None:
            return _PENDING
        self._version = await reports.fetch_version(self.client, self._item, report)
        wrapper_id = open_wrapper(report.wrapper, self._version, self.client.genesis).id
        self._decided = wrapper_id, report
        outcome = await self.client.shared_requests.get_outcome(node, wrapper_id, deadline)
        return _PENDING if outcome.proof is None else outcome

    async def verify(self, proof: bytes) -> VerifiedReceipt:
        assert self._decided is not None
        return await self.client.verify_receipt(proof, self._decided[0])

    async def locate(self, node: Endpoint, min_height: Height) -> str:
        parameters: list[Any] = [self.id, list(map(hex, self._item.chain_ids))]
        found = await node.call("seq_getRawBundle", parameters, add_min_height(self._paths[0], min_height))
        if found is None:
            return "missing"
        return "held" if from_json(found, BundleReport).status in ("pending", "committed") else "ended"

    async def describe(self, receipt: VerifiedReceipt) -> Outcome:
        assert self._decided is not None
        _, report = self._decided
        item = self._version
        is_committed = receipt.status is not Status.ABORT
        if is_committed and item.valid_until and not all(leg.block_number for leg in report.legs):
            return await reports.describe_wrapper(self.client, item, receipt)
        is_committed &= bool(item.valid_until) or report.status == "committed"
        legs = tuple(map(LegReport.to_result, report.legs))
        return Outcome(is_committed, receipt.reason, legs, item, receipt.decided_height, wrapper_id=receipt.bundle_id)


def make_parcel(client: Client, item: SignedItem) -> Parcel:
    """Return the parcel in which an unencrypted item travels."""
    if item.wrapper is not None:
        return Parcel.for_item(client, item.wrapper)
    if reports.list_external(client.genesis, item):
        return GatewayParcel(client, item)
    return EthereumParcel(client, item)


def _make_rejection(error: ResponseError, defect: Reason | None) -> RejectedError:
    """Return a refusal by an Ethereum method with the reason that the sequencer's own methods would give, if known."""
    reasons = (reason for wording, reason in _REASONS_BY_WORDING.items() if error.message.startswith(wording))
    reason = next(reasons, defect)
    return RejectedError(error.code, error.message, {"reason": reason.value, **error.data} if reason else error.data)
