"""The base of the execution clients that stand in for geth in simulations, vectors and tests (A37, A38)."""

from abc import ABC, abstractmethod
from collections.abc import Sequence

from sequencer.node.extensions.execution_clients.geth.contents import (
    BlockContents,
    GethAccount,
    GethReceipt,
    find_failed_bundle,
    list_senders,
)
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host.execution_api import RECENT_HASHES, ClientBlock, ClientHead, CommitBlock, Trial, TryBlock
from sequencer.protocol.items.extensions.wrapper import read_wrapper
from sequencer.protocol.primitives import Digest, RollupId


class EthereumClient(ABC):
    """Admits and judges bundles with the rules of geth's adapter. A subclass runs the transactions."""

    def __init__(self, rollup: RollupId, first_hash: Digest) -> None:
        self.rollup_id = rollup
        self.heads = [ClientHead(0, (first_hash,))]
        """The result of each block."""

    @property
    def head(self) -> ClientHead:
        """The last block."""
        return self.heads[-1]

    @abstractmethod
    def get_base_fee(self) -> int:
        """Return the base fee of the next block in wei."""

    @abstractmethod
    def read_account(self, address: bytes) -> GethAccount:
        """Return an account at the head."""

    @abstractmethod
    def execute(
        self, block: ClientBlock, transactions: Sequence[Transaction], *, is_final: bool
    ) -> tuple[Digest, Sequence[GethReceipt]]:
        """Run the next block, keep it if it is final, and return its hash and its receipts."""

    def run(self, call: TryBlock | CommitBlock, rules: ItemRules) -> Trial | ClientHead:
        """Return the result of a call. Raise `InvariantViolation` if its block does not follow the head."""
        block = call.block
        rollup = self.rollup_id
        if block.parent != self.head.hash:
            raise InvariantViolation("the executor gave its client a block that does not follow the head")
        wrappers = {bundle.id: read_wrapper(bundle, rules, (rollup,)) for bundle in block.bundles}
        senders = {sender for wrapper in wrappers.values() for sender in list_senders(wrapper, rollup)}
        accounts = {sender: self.read_account(sender) for sender in senders}
        contents = BlockContents(rollup, accounts, self.get_base_fee(), block.timestamp)
        for wrapper in wrappers.values():
            contents.add(wrapper)
        block_hash, receipts = self.execute(block, contents.transactions, is_final=isinstance(call, CommitBlock))
        if isinstance(call, TryBlock):
            return contents.judge_trial(call.first, receipts[contents.count_transactions_before(call.first) :])
        hashes = (*self.head.hashes, block_hash)[-RECENT_HASHES:]
        self.heads.append(ClientHead(block.number, hashes, find_failed_bundle(wrappers, rollup, receipts)))
        return self.head
