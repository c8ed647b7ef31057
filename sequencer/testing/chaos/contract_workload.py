"""Call a contract in every way that an Ethereum client can, and require the outcome that the call was drawn to have.

The checker's own Ethereum transactions have one type, and neither logs nor storage nor conditions. They would give
filters, traces and historical reads little to report.

Each sender has its own slot in the contract, and signs for the nonce of the state from which it has drawn a call. If
that call runs at all, it therefore runs on that state, whatever the faults do meanwhile.
"""

import random
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from typing import Any, NamedTuple

import trio
from msgspec import structs

from sequencer.api.contracts import compute_create2_address
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import (
    ACCESS_LIST,
    DYNAMIC_FEE,
    LEGACY,
    SET_CODE,
    Transaction,
    get_address,
    sign_transaction,
)
from sequencer.sdk.builder import Account
from sequencer.sdk.client import Client
from sequencer.sdk.errors import RejectedError, ResponseError
from sequencer.sdk.evm import Call, EvmClient, Outcome, RevertedError, SignedItem
from sequencer.sdk.evm.types import Conditions
from sequencer.testing.checker.checker import Checker

CODE = bytes.fromhex(
    "5f35803355"  # Store the first word in the caller's slot.
    "604035602035825f5fa3"  # Log the first three words as topics.
    "80335f5fa2"  # Log the caller and the first word as topics.
    "5f5260205fa0"  # Log the first word as data.
    "5f5f5f5f34335af150"  # Return the value to the caller.
    "60205f606035602d57f35bfd"  # Output the first word, and revert if the fourth is set.
)
INITCODE = bytes.fromhex(f"60{len(CODE):02x}8060095f395ff3") + CODE
SALT = bytes(32)
CONTRACT = compute_create2_address(SALT, INITCODE)
KEYS = (derive_key(1), derive_key(2))
"""Two of the mnemonic's keys. The conformance checks spend from the first account."""
SENDERS = tuple(map(get_address, KEYS))
WORDS = (0, 1, 2)
CALL_GAS = 150_000
MAX_FEE = 100 * 10**9
PAUSE_SECONDS = 2.0
WAIT_SECONDS = 3.0
FAR = 10**6
"""A number of blocks or seconds that no transaction waits."""
_REFUSAL_CODES = (ErrorCode.SERVER_ERROR, ErrorCode.REJECTED, ErrorCode.INVALID_PARAMS, ErrorCode.METHOD_NOT_FOUND)
_EXPLAINED_REFUSALS = ("nonce too low", "underpriced", "already known", "historical state", "header not found")
"""The refusals that a fault can cause, mostly by delaying an earlier transaction of the same sender."""


class _Draft(NamedTuple):
    """A call and its ERC-7796 options, with what they were drawn to do."""

    call: Call
    reverts: bool
    options: dict[str, Any]
    do_options_hold: bool


class ContractWorkload:
    """Two senders that call at the same time and on the same node, so that some blocks have logs of both."""

    def __init__(self, checker: Checker, urls: Sequence[str], payer: Account, generator: random.Random) -> None:
        self.checked_outcomes = 0
        self._checker = checker
        self._urls = urls
        self._payer = payer
        """The account that pays for encrypted bundles."""
        self._generator = generator
        self._rollups = [rollup.name for rollup in checker.workload.evm_rollups]
        self._deployed_at: dict[str, int] = {}
        """The number of a block that has the contract, by rollup."""

    async def send(self) -> None:
        """Deploy the contract on each embedded EVM rollup, and call it until cancelled."""
        genesis = self._checker.workload.genesis
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(EvmClient(Client(url, genesis))) for url in self._urls]
            for rollup in self._rollups:
                while not await self._deploy(self._generator.choice(clients), rollup):  # noqa: ASYNC110
                    await trio.sleep(PAUSE_SECONDS)
            while True:
                client = self._generator.choice(clients)
                rollups = self._generator.sample(self._rollups, min(2, len(self._rollups)))
                async with trio.open_nursery() as nursery:
                    for key in KEYS:
                        nursery.start_soon(self._call, client, rollups, key)
                await trio.sleep(PAUSE_SECONDS)

    async def _deploy(self, client: EvmClient, rollup: str) -> bool:
        with trio.move_on_after(WAIT_SECONDS), suppress(SequencerError):
            if await client.request(rollup, "eth_getCode", CONTRACT, "latest") == "0x":
                await client.deploy(rollup, INITCODE, key=KEYS[0], salt=SALT)
            self._deployed_at[rollup] = int(await client.request(rollup, "eth_blockNumber"), 16)
        return rollup in self._deployed_at

    async def _call(self, client: EvmClient, rollups: Sequence[str], key: bytes) -> None:
        """Send a transaction or a bundle. It is given up after any error that a fault can explain."""
        try:
            if self._generator.random() < 0.4:
                await self._send_bundle(client, [await self._draw(client, rollup, key) for rollup in rollups])
            else:
                await self._send_transaction(client, await self._draw(client, rollups[0], key))
        except RevertedError as error:
            self._checker.fail("agreement", f"a node has predicted that a correct call fails: {error}")
        except ResponseError as error:
            if error.code in _REFUSAL_CODES and not any(phrase in error.message for phrase in _EXPLAINED_REFUSALS):
                self._checker.fail("progress", f"a node has refused a valid Ethereum request: {error}")
        except SequencerError:
            pass

    async def _draw(self, client: EvmClient, rollup: str, key: bytes) -> _Draft:
        generator = self._generator
        block = await client.request(rollup, "eth_getBlockByNumber", "latest", False)
        if int(block["number"], 16) < self._deployed_at[rollup]:
            raise LocalError("the node is too far behind to have the contract")
        nonce = int(await client.request(rollup, "eth_getTransactionCount", get_address(key), block["number"]), 16)
        reverts = generator.random() < 0.15
        words = (*generator.choices(WORDS, k=3), int(reverts), generator.getrandbits(64))
        call = Call(
            rollup,
            CONTRACT,
            b"".join(word.to_bytes(32) for word in words),
            key=key,
            value=generator.randrange(3),
            nonce=nonce,
            max_fee_per_gas=MAX_FEE,
            max_priority_fee_per_gas=generator.randrange(1_000),
        )
        if generator.random() < 0.5:
            return _Draft(call, reverts, {}, do_options_hold=True)
        do_options_hold = generator.random() < 0.6
        return _Draft(call, reverts, await self._draw_options(client, call, block, do_options_hold), do_options_hold)

    async def _draw_options(self, client: EvmClient, call: Call, block: dict[str, Any], hold: bool) -> dict[str, Any]:
        """Return conditions at the edge of what `block` allows. Unless they must `hold`, exactly one is false."""
        number = int(block["number"], 16)
        seconds = int(block["timestamp"], 16)
        sender = to_hex(call.sender)
        contract = to_hex(CONTRACT)
        balance = int(await client.request(call.rollup, "eth_getBalance", sender, block["number"]), 16)
        stored = int(await client.request(call.rollup, "eth_getStorageAt", contract, sender, block["number"]), 16)
        assert call.nonce is not None
        true_and_false = {
            ("", "blockNumberMin"): (number + 1, number + FAR),
            ("", "blockNumberMax"): (hex(number + FAR), hex(number)),
            ("", "timestampMin"): (hex(seconds), hex(seconds + FAR)),
            ("", "timestampMax"): (seconds + FAR, seconds - 1),
            (sender, "nonce"): (hex(call.nonce), hex(call.nonce + 1)),
            (sender, "balance"): (hex(balance), hex(balance - 1)),
            (contract, f"0x{sender[2:]:0>64}"): (f"0x{stored:064x}", f"0x{stored + 1:064x}"),
            (contract, "code"): (to_hex(CODE), "0x"),
            (contract, "codeHash"): (to_hex(keccak(CODE)), to_hex(keccak(b""))),
        }
        options: dict[str, Any] = {"knownAccounts": {}}
        for index, (account, name) in enumerate(self._generator.sample(list(true_and_false), 4)):
            fields = options["knownAccounts"].setdefault(account, {}) if account else options
            fields[name] = true_and_false[account, name][index == 0 and not hold]
        return options

    async def _send_bundle(self, client: EvmClient, drafts: Sequence[_Draft]) -> None:
        """Require that a bundle and its simulation agree with each other and with the drafts."""
        must_commit = all(draft.do_options_hold and not draft.reverts for draft in drafts)
        calls = [replace(draft.call, gas=None if must_commit else CALL_GAS) for draft in drafts]
        conditions = [{"chainId": client.get_rollup(draft.call.rollup).chain_id} | draft.options for draft in drafts]
        if self._generator.random() < 0.2:
            await self._send_encrypted(client, [replace(call, gas=CALL_GAS) for call in calls], conditions, must_commit)
            return
        predicted = await client.simulate(calls, conditions=conditions)
        try:
            item = await client.sign_bundle(calls, conditions=conditions)
        except RevertedError:
            if await _is_any_nonce_used(client, calls):  # The conditions refer to an earlier state.
                return
            raise
        await client.submit(item)
        outcome = await client.wait(item, WAIT_SECONDS)
        self._check_outcome(item, outcome, must_commit)
        if _summarize(outcome) not in (_summarize(predicted), (outcome.reason, [])):
            problem = f"has the outcome {_summarize(outcome)}, but its simulation had {_summarize(predicted)}"
            self._checker.fail("agreement", f"bundle {to_hex(item.id)} {problem}")

    async def _send_encrypted(
        self, client: EvmClient, calls: Sequence[Call], conditions: Conditions, must_commit: bool
    ) -> None:
        try:
            outcome = await client.send_bundle(
                calls, conditions=conditions, encrypt=True, payer=self._payer, seconds=WAIT_SECONDS
            )
        except RejectedError:  # The payer may have used the sequence number on another node.
            return
        except RevertedError as error:
            if error.outcome is None:
                raise
            outcome = error.outcome
        assert outcome.item is not None
        self._check_outcome(outcome.item, outcome, must_commit)

    async def _send_transaction(self, client: EvmClient, draft: _Draft) -> None:
        call = draft.call
        assert call.key is not None
        transaction = self._draw_type(client, call)
        if not draft.reverts:
            transaction = structs.replace(transaction, gas=await _estimate_gas(client, call, transaction))
        item = SignedItem((sign_transaction(transaction, call.key),))
        raw = item.transactions[0].raw
        if draft.options:
            try:
                await client.request(call.rollup, "eth_sendRawTransactionConditional", raw, draft.options)
            except ResponseError as error:
                if error.code == ErrorCode.REJECTED and not draft.do_options_hold:
                    self.checked_outcomes += 1
                    return
                raise
        elif self._generator.random() < 0.5:
            await client.submit(item)
        else:
            receipt = await client.request(call.rollup, "eth_sendRawTransactionSync", raw, int(1_000 * WAIT_SECONDS))
            if (receipt["transactionHash"], receipt["status"]) != (to_hex(item.id), hex(not draft.reverts)):
                self._checker.fail("agreement", f"the submission of {to_hex(item.id)} has returned {receipt}")
        outcome = await client.wait(item, WAIT_SECONDS)
        if not draft.do_options_hold:
            self._checker.fail("atomicity", f"{to_hex(item.id)} was executed, although {draft.options} was false")
        self._check_outcome(item, outcome, not draft.reverts)

    def _draw_type(self, client: EvmClient, call: Call) -> Transaction:
        kind = self._generator.choice([LEGACY, ACCESS_LIST, DYNAMIC_FEE, SET_CODE])
        chain_id = client.get_rollup(call.rollup).chain_id
        authorization = Authorization(self._generator.choice([0, chain_id]), CONTRACT, 0)
        assert call.nonce is not None
        return Transaction(
            type=kind,
            chain_id=chain_id,
            nonce=call.nonce,
            max_priority_fee_per_gas=MAX_FEE if kind < DYNAMIC_FEE else call.max_priority_fee_per_gas,
            max_fee_per_gas=MAX_FEE,
            gas=CALL_GAS,
            to=call.to,
            value=call.value,
            data=call.data,
            access_list=() if kind == LEGACY else ((CONTRACT, (call.sender.rjust(32, b"\0"), bytes(32))),),
            authorizations=(authorization.sign(self._generator.randbytes(32)),) if kind == SET_CODE else (),
        )

    def _check_outcome(self, item: SignedItem, outcome: Outcome, must_commit: bool) -> None:
        self.checked_outcomes += 1
        if outcome.is_committed != must_commit:
            problem = f"aborted without a cause: {outcome.error}" if must_commit else "committed, but had to abort"
            self._checker.fail("atomicity", f"{to_hex(item.id)} with the conditions {item.conditions} {problem}")


async def _estimate_gas(client: EvmClient, call: Call, transaction: Transaction) -> int:
    """Return the gas limit with which a node completes a transaction."""
    fields = dict(client.make_call_object(replace(call, authorizations=transaction.authorizations)))
    fields["accessList"] = [{"address": address, "storageKeys": keys} for address, keys in transaction.access_list]
    return int((await client.request(call.rollup, "eth_fillTransaction", fields))["tx"]["gas"], 16)


async def _is_any_nonce_used(client: EvmClient, calls: Sequence[Call]) -> bool:
    return any([await client.get_nonce(call.rollup, call.sender) != call.nonce for call in calls])


def _summarize(outcome: Outcome) -> tuple[str, list[tuple[int, str | None]]]:
    return outcome.reason, [(leg.gas_used, leg.error) for leg in outcome.legs]
