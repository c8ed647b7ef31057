"""A client for EVM rollups, which sends Ethereum transactions and atomic bundles of them.

Example:
    async with EvmClient("http://127.0.0.1:8600") as client:
        data = encode_call("transfer(address,uint256)", recipient, 5)
        outcome = await client.send_bundle([Call("evm-a", token, data, key=key), Call("evm-b", token, data, key=key)])

Addresses are 20 bytes, keys are 32 bytes, and amounts are in wei. Whether a bundle committed is verified against the
genesis. Call results, logs, gas and revert reasons are the node's report.

For a rollup that runs on anvil, the URLs must include one of its executors. Such rollups cannot simulate bundles.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any, Self, TypeAlias

import anyio
from anyio.abc import AsyncResource
from msgspec import Struct, structs

from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address
from sequencer.api.encoding import Hex32, from_json, to_hex
from sequencer.api.erc7796 import expand_evm_conditions
from sequencer.api.errors import ErrorCode
from sequencer.api.ethereum import Data, Quantity, format_authorization, read_data, read_quantity
from sequencer.api.results import DROPPED_STATUSES, AccountResponse
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import DecodeError, LocalError, VerificationError
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.base_fee import compute_next_base_fee
from sequencer.protocol.ethereum.binding import MARKER_GAS, add_marker, compute_binding
from sequencer.protocol.ethereum.native import explain_missing_rollups
from sequencer.protocol.ethereum.state import HEAD_KEY, make_account_key, read_account, read_head
from sequencer.protocol.ethereum.state import Account as EvmAccount
from sequencer.protocol.ethereum.transaction import (
    ADDRESS_BYTES,
    DYNAMIC_FEE,
    SET_CODE,
    Transaction,
    get_address,
    sign_transaction,
)
from sequencer.protocol.items.bundle import BundleHeader
from sequencer.protocol.items.encrypted_bundle import compute_plaintext_marker
from sequencer.protocol.items.evm_bundle import (
    PLAINTEXT_MARKER_ADDRESS,
    EvmBundle,
    EvmTerms,
    compute_evm_bundle_id,
    encode_evm_item,
    hash_conditions,
)
from sequencer.protocol.items.inbox import WEI_PER_GWEI
from sequencer.protocol.items.legacy_wrapper import make_wrapper_legs
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import LightClient, VerifiedReceipt, verify_receipt, verify_trusted
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.results.claims import WITHDRAWALS_ADDRESS
from sequencer.sdk.abi import decode_result, encode_call
from sequencer.sdk.blocking import BlockingProxy
from sequencer.sdk.builder import DEFAULT_VALID_HEIGHTS, Account
from sequencer.sdk.client import DEFAULT_WAIT_SECONDS, Client
from sequencer.sdk.encryption import EncryptedItem, check_payer_option, encrypt_item, make_unfunded_error
from sequencer.sdk.epoch_sync import get_time_ms
from sequencer.sdk.errors import (
    ClientError,
    DroppedError,
    NotFinalError,
    ResponseError,
    UnreachableError,
)
from sequencer.sdk.transport import Backoff, Endpoint

DEFAULT_VALID_SECONDS = 120
ENCRYPTED_VALID_UNTIL = 2**53 - 1
"""The encrypted bundle's window limits a plaintext. One that expired earlier would be revealed without running."""
GATEWAY_POLL_SECONDS = 0.2
FEE_HEADROOM = 2
"""The default maximum fee as a multiple of the gas price. Congestion doubles the base fee in about 11 s (A42)."""
ENCRYPTED_FEE_HEADROOM = 16
"""The same for a plaintext, which would be revealed without running if the base fee exceeded its maximum fee."""

Conditions: TypeAlias = Sequence[Mapping[str, Any]]
"""ERC-7796 options as JSON, each with a `chainId`, such as `[{"chainId": 901, "blockNumberMax": 70}]` (A31)."""
_Sender: TypeAlias = tuple[int, bytes]
"""A chain id and an address."""


@dataclass(frozen=True, slots=True)
class Call:
    """An unsigned transaction, which may be a leg of a bundle. The client fills in the fields that are None."""

    rollup: str | int
    """The rollup's name or EIP-155 chain id."""
    to: bytes
    """Empty for a contract creation."""
    data: bytes = b""
    _: KW_ONLY
    key: bytes | None = field(default=None, repr=False)
    """The sender's private key. A read or a simulation without one comes from the zero address."""
    value: int = 0
    gas: int | None = None
    nonce: int | None = None
    max_fee_per_gas: int | None = None
    """The sender pays only the base fee and the tip, but must be able to afford this."""
    max_priority_fee_per_gas: int = 0
    """A tip buys priority in the mempool while the rollup is congested."""
    authorizations: tuple[Authorization, ...] = ()
    """Signed EIP-7702 authorizations. A leg of a bundle cannot have any."""

    @property
    def sender(self) -> bytes:
        return bytes(ADDRESS_BYTES) if self.key is None else get_address(self.key)


@dataclass(frozen=True, slots=True)
class SignedItem:
    """A signed bundle or plain transaction."""

    transactions: tuple[Transaction, ...]
    valid_until: int = 0
    """The last block timestamp, in seconds, at which a bundle may execute. It is 0 for a plain transaction."""
    conditions: Conditions = ()

    @property
    def hashes(self) -> tuple[bytes, ...]:
        return tuple(transaction.hash for transaction in self.transactions)

    @property
    def id(self) -> Digest:
        """The bundle hash, or the hash of a plain transaction."""
        return compute_evm_bundle_id(self.hashes) if self.valid_until else self.hashes[0]

    @property
    def item_bytes(self) -> bytes:
        """The encoding as an item."""
        raws = [transaction.raw for transaction in self.transactions]
        return encode_evm_item(raws, self.valid_until, expand_evm_conditions(self.conditions))


@dataclass(frozen=True, slots=True)
class LegResult:
    """What a node reports about one executed or simulated transaction."""

    chain_id: int
    gas_used: int
    error: str | None
    """Why this leg failed, such as "execution reverted: insufficient output"."""
    output: bytes
    """The revert data. A simulation also has the return data of a successful leg."""
    gas_estimate: int
    """In a simulation, a gas limit that suffices for the signed leg."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a bundle or plain transaction, or of its simulation."""

    is_committed: bool
    reason: str
    """The abort reason, such as `NO:evm-b:REVERT@legs[1]`."""
    legs: tuple[LegResult, ...]
    item: SignedItem | None = None
    height: Height | None = None
    """The sequencer's block height. Like `item`, it is None for a simulation."""
    encrypted: EncryptedItem | None = None
    """The encrypted bundle that carried `item`, with the fee that its payer paid."""

    @property
    def error(self) -> str | None:
        """The failed leg with its decoded revert reason, or else the abort reason. None after a commit."""
        errors = (
            f"leg {index} on chain {leg.chain_id}: {leg.error}" for index, leg in enumerate(self.legs) if leg.error
        )
        return None if self.is_committed else next(errors, self.reason)

    def require_commit(self) -> Self:
        """Return this outcome, or raise `RevertedError` if it is an abort."""
        if self.is_committed:
            return self
        subject = "the simulation" if self.item is None else to_hex(self.item.id)
        data = next((leg.output for leg in self.legs if leg.error), b"")
        raise RevertedError(f"{subject} aborted: {self.error}", data, self)


class RevertedError(ClientError):
    """A call, transaction or bundle failed. Nothing was sent unless `outcome.item` is set."""

    reason = "reverted"

    def __init__(self, message: str, revert_data: bytes, outcome: Outcome | None = None) -> None:
        super().__init__(message)
        self.revert_data = revert_data
        self.outcome = outcome


class _LegReport(Struct, rename="camel"):
    chain_id: Quantity
    gas_used: Quantity | None = None
    gas_estimate: Quantity | None = None
    error: str | None = None
    output: Data | None = None
    revert_data: Data | None = None

    def to_result(self) -> LegResult:
        output = self.revert_data or self.output or b""
        return LegResult(self.chain_id, self.gas_used or 0, self.error, output, self.gas_estimate or 0)


class _BundleReport(Struct, rename="camel"):
    status: str
    legs: list[_LegReport]
    reason: str | None = None
    envelope_id: Hex32 = b""
    """Like `payer`, it is only set for external rollups (A39)."""
    payer: Hex32 = b""


class _TransactionLink(Struct, rename="camel"):
    chain_id: Quantity
    hash: Hex32


class EvmClient(AsyncResource):
    """A client for all EVM rollups of a network. Use it with `async with`."""

    def __init__(self, urls: str | Sequence[str] | Client, genesis: Genesis | None = None) -> None:
        """Take the root URLs of one or more nodes, or a `Client` that has a genesis.

        With URLs and no `genesis`, the client trusts that of the first node.
        """
        self.client = urls if isinstance(urls, Client) else Client(urls, genesis)
        self._has_genesis = genesis is not None or isinstance(urls, Client)
        self._nonce_lock = anyio.Lock()
        self._newest_outcome_height = 0
        self._executors: dict[str, Endpoint] = {}

    async def __aenter__(self) -> Self:
        try:
            if not self._has_genesis:
                await self.client.fetch_genesis()
        except BaseException:
            await self.aclose()
            raise
        return self

    async def aclose(self) -> None:
        await self.client.aclose()

    @property
    def rollups(self) -> list[Rollup]:
        """The network's embedded EVM rollups."""
        return [rollup for rollup in self.client.genesis.rollups if rollup.is_embedded_evm]

    def get_rollup(self, rollup: str | int) -> Rollup:
        """Return the embedded or external EVM rollup with this name or chain id, or raise `LocalError`."""
        rollups = [each for each in self.client.genesis.rollups if each.chain_id]
        for each in rollups:
            if rollup in (each.name, each.chain_id):
                return each
        known = ", ".join(f"{each.name} ({each.chain_id})" for each in rollups)
        known = known or f"none; {explain_missing_rollups()}"
        raise LocalError(f"{rollup!r} is not an EVM rollup; this network has {known}")

    async def request(self, rollup: str | int, method: str, *parameters: object) -> Any:
        """Call a JSON-RPC method on a rollup's endpoint. Bytes are sent as hex. A revert raises `RevertedError`."""
        try:
            found = self.get_rollup(rollup)
            call = self._call_executor if found.executors else self.client.call
            return await call(method, list(parameters), f"evm/{found.name}")
        except ResponseError as error:
            if error.code != ErrorCode.EXECUTION_REVERTED:
                raise
            raise RevertedError(error.message, read_data(error.data.get("data", "0x"), "$.data")) from None

    async def _call_executor(self, method: str, parameters: list[Any], path: str) -> Any:
        """Return the answer of the first reachable executor."""
        failures: list[ClientError] = []
        for endpoint in self._list_endpoints(path):
            try:
                result = await endpoint.call(method, parameters, path)
            except UnreachableError as error:
                failures.insert(0, error)
            except ResponseError as error:
                if error.code != ErrorCode.NOT_EXECUTED:
                    raise
                failures.append(error)
            else:
                self._executors[path] = endpoint
                return result
        raise failures[0]

    def _list_endpoints(self, path: str) -> list[Endpoint]:
        """Start with the executor that answered last, because only it knows the submissions that are in flight."""
        return sorted(self.client.endpoints, key=lambda each: each is not self._executors.get(path))

    async def get_balance(self, rollup: str | int, address: bytes) -> int:
        """Return an account's latest balance."""
        return read_quantity(await self.request(rollup, "eth_getBalance", address, "latest"), "$")

    async def get_nonce(self, rollup: str | int, address: bytes) -> int:
        """Return the nonce that follows an account's pending transactions."""
        return read_quantity(await self.request(rollup, "eth_getTransactionCount", address, "pending"), "$")

    async def suggest_max_fee(self, rollup: str | int) -> int:
        """Return a maximum fee per gas, without a tip, that still suffices after the base fee has risen."""
        return FEE_HEADROOM * read_quantity(await self.request(rollup, "eth_gasPrice"), "$")

    async def call(self, call: Call) -> bytes:
        """Run a call on the latest state without sending it, and return its output."""
        return read_data(await self.request(call.rollup, "eth_call", self._make_call_object(call), "latest"), "$")

    async def read(self, rollup: str | int, to: bytes, signature: str, *arguments: object) -> Any:
        """Call a function by a signature such as `balanceOf(address)(uint256)`, and decode its result."""
        return decode_result(signature, await self.call(Call(rollup, to, encode_call(signature, *arguments))))

    async def simulate(self, calls: Sequence[Call], *, conditions: Conditions = ()) -> Outcome:
        """Run the calls as one bundle on the latest state without sending them."""
        if not calls:
            raise LocalError("a bundle needs at least one call")
        bundle = {"txs": [self._make_call_object(call) for call in calls], "conditions": conditions}
        report = from_json(await self.request(calls[0].rollup, "seq_simulateRawBundle", bundle), _BundleReport)
        if len(report.legs) != len(calls):
            raise DecodeError("$.legs", f"must have {len(calls)} elements, not {len(report.legs)}")
        return Outcome(report.status == "committed", report.reason or "", tuple(map(_LegReport.to_result, report.legs)))

    async def sign_transaction(self, call: Call) -> SignedItem:
        """Sign a plain transaction. If its gas must be estimated and it reverts, raise `RevertedError`."""
        (transaction,) = await self._complete([call], [await self._get_gas(call)])
        return SignedItem((sign_transaction(transaction, _require_key(call)),))

    async def _get_gas(self, call: Call, extra: int = 0) -> int:
        if call.gas is not None:
            return call.gas
        return extra + read_quantity(
            await self.request(call.rollup, "eth_estimateGas", self._make_call_object(call)), "$"
        )

    async def sign_bundle(
        self, calls: Sequence[Call], *, valid_until: int | None = None, conditions: Conditions = ()
    ) -> SignedItem:
        """Bind the calls to each other and sign them (A30).

        Args:
            calls: The legs in order. Unless each has a gas limit, the bundle is simulated first. On external
                rollups, each leg is estimated alone instead.
            valid_until: The last block timestamp, in seconds. The default is two minutes from now.
            conditions: The bundle aborts, and pays, if one of them is false at its position.

        Raises:
            RevertedError: The simulation aborted.
        """
        limits = [call.gas for call in calls if call.gas is not None]
        if calls and self.get_rollup(calls[0].rollup).executors:
            limits = [await self._get_gas(call, MARKER_GAS) for call in calls]
            if valid_until is None:  # An idle external rollup has no recent block.
                valid_until = int(time.time()) + DEFAULT_VALID_SECONDS
        elif not calls or len(limits) < len(calls):
            legs = (await self.simulate(calls, conditions=conditions)).require_commit().legs
            limits = [leg.gas_estimate if call.gas is None else call.gas for call, leg in zip(calls, legs, strict=True)]
        if valid_until is None:
            block = await self.request(calls[0].rollup, "eth_getBlockByNumber", "latest", False)
            timestamp = read_quantity(from_json(block, dict[str, Any]).get("timestamp"), "$")
            valid_until = max(timestamp, int(time.time())) + DEFAULT_VALID_SECONDS  # Block 0 can be much older.
        transactions = await self._complete(calls, limits)
        keys = [_require_key(call) for call in calls]
        return bind_and_sign(self.client.genesis.chain_id, transactions, keys, valid_until, conditions)

    async def submit(self, item: SignedItem) -> None:
        """Hand an item to a node without waiting for its outcome. Raise `ResponseError` if the node refuses it."""
        chain_id, raws = item.transactions[0].chain_id or 0, [transaction.raw for transaction in item.transactions]
        try:
            if item.valid_until:
                bundle = {"txs": raws, "validUntil": hex(item.valid_until), "conditions": item.conditions}
                await self.request(chain_id, "seq_sendRawBundle", bundle)
            else:
                await self.request(chain_id, "eth_sendRawTransaction", raws[0])
        except ResponseError as error:
            if not error.message.startswith("already known"):  # A call that failed over may arrive twice.
                raise

    async def wait(self, item: SignedItem, seconds: float = DEFAULT_WAIT_SECONDS) -> Outcome:
        """Return the verified outcome of a submitted item, which may be an abort.

        Raises:
            DroppedError: The item was replaced, expired or evicted.
            NotFinalError: The item is not final after `seconds`.
        """
        if self.get_rollup(item.transactions[0].chain_id or 0).executors:
            return await self._wait_for_wrapper(item, seconds)
        return await self._fetch_outcome(item, await self.client.wait_for_final(item.id, seconds))

    async def _fetch_outcome(self, item: SignedItem, receipt: VerifiedReceipt) -> Outcome:
        _check_covers(receipt, item.hashes)
        self._newest_outcome_height = max(self._newest_outcome_height, receipt.height)
        report = await self.request(item.transactions[0].chain_id or 0, "seq_getRawBundle", item.id)
        legs = () if report is None else tuple(map(_LegReport.to_result, from_json(report, _BundleReport).legs))
        return Outcome(receipt.status is Status.COMMIT, receipt.reason, legs, item, receipt.height)

    async def _wait_for_wrapper(self, item: SignedItem, seconds: float) -> Outcome:
        report = None
        with anyio.move_on_after(seconds):
            while (report := await self._find_report(item)) is None or report.status == "pending":  # noqa: ASYNC110
                await anyio.sleep(GATEWAY_POLL_SECONDS)
            return await self._verify_wrapper(item, report, seconds)
        state = "no available executor knows it, so its gateway may have failed; submit it again"
        if report is not None:
            state = f"an executor reports its wrapper {to_hex(report.envelope_id)} as {report.status}"
        raise NotFinalError(item.id, f"is not final after {seconds:g} s; {state}")

    async def _verify_wrapper(self, item: SignedItem, report: _BundleReport, seconds: float) -> Outcome:
        """Verify the outcome of the wrapper in which a gateway sent the item (A36)."""
        if report.status in DROPPED_STATUSES:
            raise DroppedError(item.id, report.status, report.reason)
        receipt = await self.client.wait_for_final(report.envelope_id, seconds)
        rollups = tuple(self.get_rollup(each.chain_id or 0).id for each in item.transactions)
        wrapper_legs = make_wrapper_legs(
            EvmBundle(item.transactions, rollups, EvmTerms(item.valid_until)), report.payer
        )
        _check_covers(receipt, [leg.digest for leg in wrapper_legs])
        legs = tuple(map(_LegReport.to_result, report.legs))
        # The wrapper of a plain transaction commits even if the transaction reverts.
        is_committed = receipt.status is Status.COMMIT and not any(leg.error for leg in legs)
        return Outcome(is_committed, receipt.reason, legs, item, receipt.height)

    async def _find_report(self, item: SignedItem) -> _BundleReport | None:
        """Ask the executors about an item. A failed wrapper counts only if none knows a pending or committed one."""
        path = f"evm/{self.get_rollup(item.transactions[0].chain_id or 0).name}"
        reports: list[_BundleReport] = []
        failures: list[ClientError] = []
        for endpoint in self._list_endpoints(path):
            try:
                found = await endpoint.call("seq_getRawBundle", [item.id], path)
            except UnreachableError as error:
                failures.insert(0, error)
            except ResponseError as error:
                if error.code == ErrorCode.LIMIT_EXCEEDED:
                    return None
                if error.code == ErrorCode.NOT_EXECUTED:
                    failures.append(error)
                elif not error.is_retryable:
                    raise
            else:
                if found is not None:
                    reports.append(report := from_json(found, _BundleReport))
                    if report.status in ("pending", "committed"):
                        return report
        if len(failures) == len(self.client.endpoints):
            raise failures[0]
        return next(iter(reports), None)

    async def transact(
        self, call: Call, *, encrypt: bool = False, payer: Account | None = None, seconds: float = DEFAULT_WAIT_SECONDS
    ) -> Outcome:
        """Sign and send a single transaction, and wait for it. `send_bundle` describes the options and errors."""
        check_payer_option(encrypt, payer)
        if payer is not None:
            return await self._send_encrypted([call], payer, seconds, is_bundle=False)
        async with self._nonce_lock:
            await self.submit(item := await self.sign_transaction(call))
        return (await self.wait(item, seconds)).require_commit()

    async def send_bundle(
        self,
        calls: Sequence[Call],
        *,
        valid_until: int | None = None,
        conditions: Conditions = (),
        encrypt: bool = False,
        payer: Account | None = None,
        seconds: float = DEFAULT_WAIT_SECONDS,
    ) -> Outcome:
        """Sign and send a bundle, and wait for it. Raise `RevertedError` if it or its simulation aborts.

        With `encrypt`, no node learns the calls before their position is final (H11), and the sequencer account `payer`
        pays for the encrypted bundle. Each call needs a gas limit, to which the client adds the cost of the marker. A
        call without a nonce reveals its sender and rollup to the node. By default the calls are valid for as long as
        the encrypted bundle, which is 1,000 blocks. This may also raise `RejectedError` and `DecryptionError`.
        """
        check_payer_option(encrypt, payer)
        if payer is not None:
            return await self._send_encrypted(calls, payer, seconds, valid_until, conditions)
        async with self._nonce_lock:
            await self.submit(item := await self.sign_bundle(calls, valid_until=valid_until, conditions=conditions))
        return (await self.wait(item, seconds)).require_commit()

    async def _send_encrypted(
        self,
        calls: Sequence[Call],
        payer: Account,
        seconds: float,
        valid_until: int | None = None,
        conditions: Conditions = (),
        *,
        is_bundle: bool = True,
    ) -> Outcome:
        limits, keys = self._list_encrypted_limits(calls), [_require_key(call) for call in calls]
        network_id, sent = self.client.genesis.chain_id, list[tuple[SignedItem, EncryptedItem]]()
        valid_until = ENCRYPTED_VALID_UNTIL if valid_until is None else valid_until
        if valid_until < (await self.client.get_committees()).time_ms // 1_000:
            raise LocalError(f"valid_until: {valid_until} has passed; choose a later timestamp or omit it")

        async def sign(account: AccountResponse) -> EncryptedItem:
            # The window is the plaintext's only deadline by default, so the node must not choose its start.
            height = (await self.client.get_state_proof("fee_balance", address=payer.address)).height
            verified = await self.client.get_committees()
            window = (height, height + DEFAULT_VALID_HEIGHTS)
            header = BundleHeader(network_id, payer.address, 0, account.pending_sequences[0], *window)
            marked = [add_plaintext_marker(transaction, header) for transaction in transactions]
            if is_bundle:
                item = bind_and_sign(network_id, marked, keys, valid_until, conditions)
            else:
                item = SignedItem((sign_transaction(marked[0], keys[0]),))
            encrypted = encrypt_item(item.item_bytes, header, payer, self.client.genesis, verified, sum(limits))
            assert isinstance(encrypted.plaintext, EvmBundle)
            self._check_balances(encrypted.plaintext, senders)
            sent.append((item, encrypted))
            return encrypted

        # No node counts encrypted transactions in a pending nonce, so the next send must wait for this one.
        async with self._nonce_lock:
            senders = await self._prove_senders(calls, seconds)
            priced = await self._price_encrypted(calls)
            transactions = await self._complete(priced, limits, {key: each.nonce for key, each in senders.items()})
            receipt = await self.client.transact_with(sign, payer.address, seconds=seconds)
            ((item, encrypted),) = sent
            return replace(await self._fetch_outcome(item, receipt), encrypted=encrypted).require_commit()

    def _list_encrypted_limits(self, calls: Sequence[Call]) -> list[int]:
        """Return the gas limits including the marker, or raise `LocalError` if the calls cannot be encrypted."""
        if not calls:
            raise LocalError("a bundle needs at least one call")
        limits = []
        for index, call in enumerate(calls):
            if self.get_rollup(call.rollup).executors:
                raise LocalError(f"calls[{index}].rollup: only calls on embedded EVM rollups can be encrypted")
            if call.gas is None:
                raise LocalError(f"calls[{index}].gas: set a limit, because an estimate would reveal the call")
            limits.append(call.gas + MARKER_GAS)
        return limits

    async def _price_encrypted(self, calls: Sequence[Call]) -> list[Call]:
        """Return the calls with maximum fees, or raise `LocalError` if a given one is already too low.

        The base fees are proven, so that a node cannot understate them. Asking for all hides which rollups are used.
        """
        base_fees, priced = {}, []
        for rollup in self.rollups:
            proof = await self.client.get_state_proof("state", rollup=rollup.name, key=HEAD_KEY)
            head = read_head({HEAD_KEY: proof.value})
            base_fees[rollup.id] = compute_next_base_fee(head, self.client.genesis.parameters)
        for index, call in enumerate(calls):
            fee, base_fee = call.max_fee_per_gas, base_fees[self.get_rollup(call.rollup).id]
            if fee is None:
                fee = ENCRYPTED_FEE_HEADROOM * base_fee + call.max_priority_fee_per_gas
            elif fee < base_fee:
                raise LocalError(f"calls[{index}].max_fee_per_gas: the base fee is {base_fee} wei; raise or omit it")
            priced.append(replace(call, max_fee_per_gas=fee))
        return priced

    async def _prove_senders(self, calls: Sequence[Call], seconds: float) -> dict[_Sender, EvmAccount]:
        """Return the account of each sender whose first call has no nonce, after its pending transactions have run.

        A wrong nonce would reveal the plaintext without running it, so the node's word can only delay the result. The
        wait is needed because a plaintext runs first in its block, and could overtake a pending transaction.
        """
        first_calls = {self._get_sender(call): call for call in reversed(calls)}
        accounts, deadline = {}, anyio.current_time() + seconds
        for sender, call in first_calls.items():
            if call.nonce is not None:
                continue
            rollup, key, backoff = self.get_rollup(call.rollup).name, make_account_key(call.sender), Backoff()
            pending = await self.get_nonce(rollup, call.sender)
            while True:
                proof = await self.client.get_state_proof("state", rollup=rollup, key=key)
                accounts[sender] = read_account({key: proof.value}, call.sender)
                if accounts[sender].nonce >= pending and proof.height >= self._newest_outcome_height:
                    break
                if anyio.current_time() > deadline:
                    problem = f"{to_hex(call.sender)} has pending transactions on {rollup}, or the node is behind"
                    raise LocalError(f"{problem}; wait, set the nonce or use another node")
                await anyio.sleep(backoff.next_delay())
        return accounts

    def _check_balances(self, plaintext: EvmBundle, accounts: Mapping[_Sender, EvmAccount]) -> None:
        """Raise `RejectedError` if one of these accounts cannot pay for its transactions in advance (A31)."""
        costs = Counter[_Sender]()
        for index, transaction in enumerate(plaintext.transactions):
            chain_id, address = sender = (transaction.chain_id or 0, transaction.sender)
            costs[sender] += plaintext.get_max_cost(transaction)
            if sender in accounts and (balance := accounts[sender].balance) < costs[sender]:
                problem = f"has {balance} wei on {self.get_rollup(chain_id).name} but needs {costs[sender]}"
                raise make_unfunded_error(f"calls[{index}]", f"the sender {to_hex(address)} {problem}; fund it first")

    def _get_sender(self, call: Call) -> _Sender:
        return self.get_rollup(call.rollup).chain_id, call.sender

    async def withdraw(self, rollup: str | int, gwei: int, *, key: bytes, payee: bytes | None = None) -> Outcome:
        """Withdraw ether to an L1 address, by default the sender's. It is payable once the epoch is anchored (B6)."""
        return await self.transact(await self.make_withdrawal(rollup, gwei, key=key, payee=payee))

    async def make_withdrawal(self, rollup: str | int, gwei: int, *, key: bytes, payee: bytes | None = None) -> Call:
        """Return the call that `withdraw` sends."""
        if not self.client.genesis.l1 or self.get_rollup(rollup).executors:
            raise LocalError("rollup: ether can be withdrawn only from an embedded rollup in a network with an L1")
        if await self.request(rollup, "eth_getCode", "0x" + WITHDRAWALS_ADDRESS.hex(), "latest") == "0x":
            raise LocalError("rollup: its genesis lacks the Withdrawals contract")
        data = encode_call("withdraw(address)", payee or get_address(key))
        return Call(rollup, WITHDRAWALS_ADDRESS, data, key=key, value=gwei * WEI_PER_GWEI)

    async def deploy(self, rollup: str | int, initcode: bytes, *, key: bytes, salt: bytes | None = None) -> bytes:
        """Create a contract and return its address. With a 32-byte `salt`, the address is the same on every rollup."""
        if salt is not None:
            address = compute_create2_address(salt, initcode)
            await self.transact(Call(rollup, CREATE2_DEPLOYER, salt + initcode, key=key))
            return address
        item = (await self.transact(Call(rollup, b"", initcode, key=key))).item
        assert item is not None
        return item.transactions[0].created_address or b""

    async def get_receipts(self, rollup: str | int, transaction_hash: bytes) -> dict[int, dict[str, Any]]:
        """Return a transaction's receipts as JSON by chain id, starting with its own. They are the node's report.

        Every other chain that its cross-chain calls have changed has a system transaction, whose receipt holds the logs
        of that chain. Raises `LocalError` if the node has no receipt.
        """

        async def fetch(chain_id: int, wanted: bytes) -> dict[str, Any]:
            if (receipt := await self.request(chain_id, "eth_getTransactionReceipt", wanted)) is None:
                raise LocalError(f"{to_hex(wanted)} has no receipt on chain {chain_id}; wait for its outcome first")
            return from_json(receipt, dict[str, Any])

        source = self.get_rollup(rollup).chain_id
        receipts = {source: await fetch(source, transaction_hash)}
        for link in from_json(receipts[source].get("remoteTransactions", []), list[_TransactionLink]):
            receipts[link.chain_id] = await fetch(link.chain_id, link.hash)
        return receipts

    async def fetch_proof(self, item: SignedItem) -> bytes:
        """Return a decided item's receipt file, after checking it with `verify_proof`."""
        if self.get_rollup(item.transactions[0].chain_id or 0).executors:
            raise LocalError("an external rollup proves wrappers; fetch the receipt of seq_getRawBundle's envelopeId")
        proof = (await self.client.get_receipt(item.id)).proof
        if proof is None:
            raise NotFinalError(item.id, "has no proof yet; wait for its outcome first")
        _check_covers(await self.client.verify(verify_receipt, proof), item.hashes)
        return proof

    def _make_call_object(self, call: Call) -> Mapping[str, object]:
        numbers = {"chainId": self.get_rollup(call.rollup).chain_id, "value": call.value, "gas": call.gas}
        quantities = {name: hex(number) for name, number in numbers.items() if number is not None}
        fields: dict[str, object] = {"from": call.sender, "input": call.data, **quantities}
        if call.authorizations:
            fields["authorizationList"] = list(map(format_authorization, call.authorizations))
        return fields | ({"to": call.to} if call.to else {})

    async def _complete(
        self, calls: Sequence[Call], limits: Sequence[int], nonces: Mapping[_Sender, int] | None = None
    ) -> list[Transaction]:
        """Return unsigned transactions with consecutive nonces per sender, starting from `nonces` or the node's."""
        transactions: list[Transaction] = []
        following, suggested = dict(nonces or {}), dict[int, int]()
        for call, gas in zip(calls, limits, strict=True):
            chain_id, sender = self._get_sender(call)
            nonce = following.get((chain_id, sender)) if call.nonce is None else call.nonce
            if nonce is None:
                nonce = await self.get_nonce(chain_id, sender)
            following[chain_id, sender] = nonce + 1
            if (fee := call.max_fee_per_gas) is None:
                suggested[chain_id] = suggested.get(chain_id) or await self.suggest_max_fee(chain_id)
                fee = suggested[chain_id] + call.max_priority_fee_per_gas
            transactions.append(
                Transaction(
                    type=SET_CODE if call.authorizations else DYNAMIC_FEE,
                    chain_id=chain_id,
                    sender=sender,
                    nonce=nonce,
                    max_priority_fee_per_gas=call.max_priority_fee_per_gas,
                    max_fee_per_gas=fee,
                    gas=gas,
                    to=call.to,
                    value=call.value,
                    data=call.data,
                    authorizations=call.authorizations,
                )
            )
        return transactions


class SyncEvmClient(BlockingProxy[EvmClient]):
    """An `EvmClient` whose methods block. Use it with `with`, or call `close`."""

    def __init__(self, urls: str | Sequence[str], genesis: Genesis | None = None) -> None:
        """Take the arguments of `EvmClient`. Without a `genesis`, this fetches one and may raise `UnreachableError`."""
        super().__init__(EvmClient(urls, genesis))


def bind_and_sign(
    network_id: Digest,
    transactions: Sequence[Transaction],
    keys: Sequence[bytes],
    valid_until: int,
    conditions: Conditions = (),
) -> SignedItem:
    """Sign complete transactions as one bundle without a node. `keys` has the key of each transaction's `sender`."""
    if not 0 < valid_until < 2**64:
        raise LocalError(f"valid_until: expected a positive timestamp in seconds, got {valid_until}")
    extra = hash_conditions(expand_evm_conditions(conditions))
    binding = compute_binding(network_id, valid_until, extra, transactions)
    legs = zip(transactions, keys, strict=True)
    signed = tuple(sign_transaction(add_marker(leg, binding), key) for leg, key in legs)
    return SignedItem(signed, valid_until, conditions)


def add_plaintext_marker(transaction: Transaction, header: BundleHeader) -> Transaction:
    """Return an unsigned transaction that is valid only in the encrypted bundle of `header`, for `MARKER_GAS` (H5)."""
    entry = (PLAINTEXT_MARKER_ADDRESS, (compute_plaintext_marker(header),))
    return structs.replace(transaction, access_list=(*transaction.access_list, entry))


def verify_proof(proof: bytes, light: LightClient, transaction_hashes: Sequence[bytes]) -> VerifiedReceipt:
    """Verify offline that a receipt file proves the outcome of exactly these transactions, in this order.

    `light` must know the committee that signed, as `Client.light` does after `fetch_proof` or `sync_epochs`.

    Raises:
        VerificationError: The proof is invalid or covers other transactions.
    """
    receipt = verify_trusted(verify_receipt, proof, light, get_time_ms())
    _check_covers(receipt, transaction_hashes)
    return receipt


def _check_covers(receipt: VerifiedReceipt, hashes: Sequence[bytes]) -> None:
    if receipt.leg_digests != tuple(hashes):
        covered = ", ".join(map(to_hex, receipt.leg_digests))
        raise VerificationError(f"receipt: covers other transactions: {covered}", check="receipt.legs")


def _require_key(call: Call) -> bytes:
    if call.key is None:
        raise LocalError(f"the call on {call.rollup} has no key; pass Call(..., key=PRIVATE_KEY) to sign it")
    return call.key
