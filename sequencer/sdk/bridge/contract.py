"""A binding for the settlement contract (specs/l1-contract.md). It needs no sequencer node."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from functools import cache
from typing import Any, NamedTuple, Self

from sequencer.api.contracts import load_contract
from sequencer.api.encoding import to_hex
from sequencer.api.ethereum import Data
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.l1 import L1Config, compute_l1_committee_hash, encode_l1_committee
from sequencer.protocol.committee import Validator
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items.inbox import INBOX_EVENT_TOPIC, WEI_PER_GWEI, Deposit, Entry, decode_entry
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.results.claims import Claim, ClaimProof
from sequencer.sdk.abi import decode_result, encode_call
from sequencer.sdk.bridge.l1 import L1Client, L1Error, L1Receipt, Log
from sequencer.sdk.errors import ResponseError

DEFAULT_FREEZE_DELAY_SECONDS = 7 * 24 * 3_600
LOG_RANGE_BLOCKS = 2_000
"""Public Ethereum nodes refuse to search longer ranges."""

_CLAIM = "((uint8,bytes32,address,uint128),(bytes32,uint128,bool)[])"
_CHECKPOINT = "((uint64,uint64,bytes32,bytes32,uint64,uint64,bytes32,bytes32),bytes32[],uint256,bytes)"
_EXPLANATIONS = {
    "Frozen": "it is frozen; only exits and refunds remain",
    "NotFrozen": "it is not frozen; withdraw instead, or freeze it first",
    "FreezeTooEarly": "no inbox entry has waited for the whole freeze delay",
    "InvalidAmount": "the amount is zero, or all deposits together would exceed 2^64 gwei",
    "InvalidItemSize": "a forced item must have 1 to 4,096 bytes",
    "InsufficientValue": "its fee has risen; try again",
    "WrongEpoch": "it expects the checkpoint of another epoch",
    "WrongInbox": "the checkpoint covers entries that this chain does not have",
    "NotAWithdrawal": "only withdrawals are payable before a freeze",
    "InvalidProof": "the proof does not belong to its latest checkpoint; fetch a new one",
    "AlreadyPaid": "this amount has been paid already",
    "NotRefundable": "the entry is not a deposit that the last checkpoint left out",
    "TransferFailed": "the payee refuses ether",
}


class ContractStatus(NamedTuple):
    """The contract's state in one L1 block. Amounts are in gwei, and times are Unix seconds."""

    block_number: int
    block_time: int
    anchored_epochs: int
    anchored_height: int
    inbox_count: int
    consumed_count: int
    """The number of inbox entries that the latest checkpoint covers."""
    deposited: int
    paid: int
    is_frozen: bool
    freezable_at: int | None
    """None while no entry waits, and after the freeze."""


class InboxRecord(NamedTuple):
    """An entry of the inbox with its position."""

    position: int
    entry: Entry


class SettlementContract:
    """The contract of one network.

    Methods that take a `key`, a secp256k1 private key, send a transaction from its account and wait until it is mined.
    They raise `L1Error` if the contract rejects it.
    """

    def __init__(self, l1: L1Client, config: L1Config) -> None:
        """Bind to the contract without checking it. `connect` checks it."""
        self.l1 = l1
        self.config = config

    @classmethod
    async def deploy(
        cls,
        l1: L1Client,
        key: bytes,
        validators: Sequence[Validator],
        freeze_delay_seconds: int = DEFAULT_FREEZE_DELAY_SECONDS,
    ) -> Self:
        """Create a contract for a network whose first committee is `validators`. The deployer keeps no rights."""
        arguments = encode_call("(bytes32,uint64)", compute_l1_committee_hash(validators), freeze_delay_seconds)
        receipt = await l1.wait(await l1.send(key, b"", load_contract("Settlement").bytecode + arguments))
        return cls(l1, L1Config(await l1.get_chain_id(), receipt.contract_address or b""))

    @classmethod
    async def connect(cls, l1: L1Client, config: L1Config | None) -> Self:
        """Bind to the contract that a genesis names. Raise `VerificationError` if the chain lacks exactly its code."""
        if config is None:
            raise LocalError("this network has no L1; start one that has with `sequencer devnet --l1 anvil`")
        if (chain_id := await l1.get_chain_id()) != config.chain_id:
            message = f"{l1.url} serves chain {chain_id}, but the network settles on chain {config.chain_id}"
            raise VerificationError(message, check="l1.chain_id")
        code = await l1.query(Data, "eth_getCode", config.contract, "latest")
        if code != load_contract("Settlement").deployed_bytecode:
            message = f"{to_hex(config.contract)} on {l1.url} is not the settlement contract"
            raise VerificationError(message, check="l1.contract")
        return cls(l1, config)

    async def read(self, signature: str, *arguments: object, block: str = "latest") -> Any:
        """Call a view function by a signature such as `anchoredEpochs()(uint64)`."""
        call = {"to": self.config.contract, "data": encode_call(signature, *arguments)}
        return decode_result(signature, await self.l1.query(Data, "eth_call", call, block))

    async def get_status(self) -> ContractStatus:
        """Return the state in the latest block."""
        header = await self.l1.get_block()
        block = hex(header.number)
        names = ("anchoredEpochs", "anchoredHeight", "inboxCount", "consumedCount", "totalPaid", "isFrozen")
        epochs, height, count, consumed, paid, frozen = [await self.read(f"{n}()(uint64)", block=block) for n in names]
        _, deposited = await self.read("inboxAt(uint64)(bytes32,uint64)", count, block=block)
        deadline = None if frozen or count == consumed else await self.read("freezableAt()(uint256)", block=block)
        return ContractStatus(
            header.number, header.timestamp, epochs, height, count, consumed, deposited, paid, bool(frozen), deadline
        )

    async def get_unpaid(self, claim: Claim) -> int:
        """Return the gwei of a claim that its payee has not received yet."""
        return max(0, claim.amount - int(await self.read("paid(bytes32,address)(uint128)", claim.id, claim.payee)))

    async def list_refundable(self, sender: bytes) -> list[InboxRecord]:
        """Return the deposits of an L1 address that no checkpoint covers and that have not been refunded."""
        return [
            record
            async for record in self._read_inbox_backwards(await self.read("consumedCount()(uint64)"))
            if isinstance(record.entry, Deposit)
            and record.entry.sender == sender
            and not await self.read("isRefunded(uint64)(bool)", record.position)
        ]

    async def _read_inbox_backwards(self, first: int) -> AsyncGenerator[InboxRecord, None]:
        start, end = await self.read("deploymentBlock()(uint64)"), (await self.l1.get_block()).number
        for last in range(end, start - 1, -LOG_RANGE_BLOCKS):
            blocks = {"fromBlock": hex(max(start, last - LOG_RANGE_BLOCKS + 1)), "toBlock": hex(last)}
            query = {"address": self.config.contract, "topics": [INBOX_EVENT_TOPIC], **blocks}
            for record in map(_read_record, reversed(await self.l1.query(list[Log], "eth_getLogs", query))):
                if record.position < first:
                    return
                yield record

    async def send_deposit(self, key: bytes, rollup: RollupId, recipient: bytes, gwei: int) -> bytes:
        """Like `deposit`, but return the transaction's hash without waiting."""
        # This covers a doubling of the price before the transaction is mined. The contract returns the surplus.
        fee = 2 * await self.read("depositFee()(uint256)") + await self.read("BASE_PRICE()(uint256)")
        data = encode_call("deposit(uint32,bytes32,uint64)", rollup, recipient.rjust(32, b"\0"), gwei)
        return await self._send(key, data, gwei * WEI_PER_GWEI + fee)

    async def deposit(self, key: bytes, rollup: RollupId, recipient: bytes, gwei: int) -> InboxRecord:
        """Deposit ether for a 20-byte or 32-byte address (B5). `Bridge.deposit` also registers an exit address."""
        return _read_record((await self.l1.wait(await self.send_deposit(key, rollup, recipient, gwei))).logs[0])

    async def force(self, key: bytes, item: bytes) -> InboxRecord:
        """Queue an encoded item (B8). The fee is lost if the item is invalid, which `Bridge.force` checks."""
        fee = 2 * await self.read("forceFee(uint256)(uint256)", len(item))
        return _read_record((await self._transact(key, encode_call("force(bytes)", item), fee)).logs[0])

    async def send_checkpoint(
        self, key: bytes, change: EpochChange, validators: Sequence[Validator], *, attempt: int | None = None
    ) -> bytes:
        """Like `post_checkpoint`, but return the transaction's hash without waiting. See `L1Client.send`."""
        if (certificate := change.l1_certificate) is None:
            raise LocalError(f"the end of epoch {change.epoch} has no L1 certificate")
        commitment, bridge = change.commitment, certificate.bridge
        checkpoint = (
            *(commitment.epoch, commitment.height, commitment.digest),
            *(bridge.ether_root, bridge.ether_total, bridge.inbox_count, bridge.inbox_hash),
            compute_l1_committee_hash(change.next_validators),
        )
        signers, signatures = int.from_bytes(certificate.signer_bitmap, "little"), b"".join(certificate.signatures)
        arguments = checkpoint, encode_l1_committee(validators), signers, signatures
        return await self._send(key, encode_call("postCheckpoint" + _CHECKPOINT, *arguments), attempt=attempt)

    async def post_checkpoint(self, key: bytes, change: EpochChange, validators: Sequence[Validator]) -> L1Receipt:
        """Post the end of the next epoch (B2). `validators` is the committee of that epoch, which signed it."""
        return await self.l1.wait(await self.send_checkpoint(key, change, validators))

    async def withdraw(self, key: bytes, proof: ClaimProof) -> int:
        """Pay a withdrawal of the latest checkpoint to its payee, who need not be the sender (B6). Return the gwei."""
        return await self._pay(key, _encode_claim("withdraw", proof))

    async def freeze(self, key: bytes) -> L1Receipt:
        """Freeze the contract for good (B9)."""
        return await self._transact(key, encode_call("freeze()"))

    async def exit(self, key: bytes, proof: ClaimProof) -> int:
        """Pay any claim of the last checkpoint of a frozen contract to its payee (B10). Return the gwei."""
        return await self._pay(key, _encode_claim("exit", proof))

    async def refund(self, key: bytes, deposit: InboxRecord) -> int:
        """Pay a deposit from `list_refundable` back to its sender (B10). Return the gwei."""
        return await self._pay(key, encode_call("refund(uint64,bytes)", deposit.position, deposit.entry.to_bytes()))

    async def _pay(self, key: bytes, data: bytes) -> int:
        """The amount is the only unindexed field of the first event."""
        return int.from_bytes((await self._transact(key, data)).logs[0].data)

    async def _transact(self, key: bytes, data: bytes, value: int = 0) -> L1Receipt:
        return await self.l1.wait(await self._send(key, data, value))

    async def _send(self, key: bytes, data: bytes, value: int = 0, attempt: int | None = None) -> bytes:
        try:
            return await self.l1.send(key, self.config.contract, data, value, attempt=attempt)
        except ResponseError as error:
            if (name := _list_errors().get(str(error.data.get("data"))[:10])) is None:
                raise
            explanation = f": {_EXPLANATIONS[name]}" if name in _EXPLANATIONS else ""
            raise L1Error(f"the settlement contract refused with {name}{explanation}", name) from None


@cache
def _list_errors() -> dict[str, str]:
    """Return the names of the contract's errors by hex selector."""
    errors = {}
    for entry in load_contract("Settlement").abi:
        if entry["type"] == "error":
            signature = f"{entry['name']}({','.join(each['type'] for each in entry['inputs'])})"
            errors[to_hex(keccak(signature.encode())[:4])] = entry["name"]
    return errors


def _encode_claim(function: str, proof: ClaimProof) -> bytes:
    claim = proof.claim
    return encode_call(function + _CLAIM, (int(claim.kind), claim.id, claim.payee, claim.amount), proof.path)


def _read_record(log: Log) -> InboxRecord:
    entry, _ = decode_result("()(bytes,bytes32)", log.data)
    return InboxRecord(int.from_bytes(log.topics[1]), decode_entry(entry))
