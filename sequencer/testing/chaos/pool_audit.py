"""Keep transactions waiting behind a missing nonce or sequence number, and check each view of the pool meanwhile."""

from collections.abc import Mapping
from contextlib import ExitStack, closing
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.sdk.builder import Account, BundleBuilder, choose_valid_until, sign_bundle
from sequencer.testing.chaos.contract_workload import CALL_GAS, CONTRACT, MAX_FEE
from sequencer.testing.chaos.filter_audit import PENDING, Filter, Subscription
from sequencer.testing.chaos.node_reader import NodeReader
from sequencer.testing.checker.checker import Checker

NONCE_KEY = 1
KEY = derive_key(3)
SENDER = to_hex(get_address(KEY))


class _Pool:
    """The audit's transactions in one rollup's pool on one node."""

    def __init__(self, stack: ExitStack, node: NodeReader, rollup: Rollup) -> None:
        self._node = node
        self._rollup = rollup
        self._nonce = self._read_nonce("latest")
        self._sources = [
            stack.enter_context(closing(source_type(node, rollup.name, PENDING, {})))
            for source_type in (Filter, Subscription)
        ]
        self.hashes: list[str] = []
        """The hashes of the transactions that were sent, in order."""

    def _read_nonce(self, tag: str) -> int:
        return int(self._node.ask("eth_getTransactionCount", SENDER, tag, rollup=self._rollup.name), 16)

    def send(self, offset: int, fee: int) -> Transaction:
        """Send a call of the workload's contract whose nonce is `offset` above the account's."""
        unsigned = Transaction(
            chain_id=self._rollup.chain_id,
            nonce=self._nonce + offset,
            max_priority_fee_per_gas=fee // 100,
            max_fee_per_gas=fee,
            gas=CALL_GAS,
            to=CONTRACT,
        )
        transaction = sign_transaction(unsigned, KEY)
        self.hashes.append(to_hex(transaction.hash))
        digest = self._node.ask("eth_sendRawTransaction", to_hex(transaction.raw), rollup=self._rollup.name)
        self._node.compare("the hash of a submitted transaction", self.hashes[-1], digest)
        return transaction

    def check_queued(self, transaction: Transaction) -> None:
        """Require that the node shows exactly this transaction of the sender, and that it shows it as waiting."""
        digest = to_hex(transaction.hash)
        fields = {"hash": digest, "from": SENDER, "nonce": hex(transaction.nonce), "blockNumber": None}
        queued = {str(transaction.nonce): fields}
        expected: dict[tuple[str, ...], object] = {
            ("eth_getTransactionByHash", digest): fields,
            ("eth_getRawTransactionByHash", digest): to_hex(transaction.raw),
            ("eth_getTransactionReceipt", digest): None,
            ("eth_getTransactionCount", SENDER, "pending"): hex(self._nonce),
            ("txpool_contentFrom", SENDER): {"queued": queued},
            ("txpool_content",): {"queued": {SENDER: queued}},
        }
        expected |= {("eth_getTransactionByHash", replaced): None for replaced in self.hashes[:-1]}
        requests = [(method, parameters) for method, *parameters in expected]
        requests += [("txpool_inspect", []), ("txpool_status", [])]
        *results, summaries, counts = self._node.ask_all(requests, self._rollup.name)
        for (request, value), result in zip(expected.items(), results, strict=True):
            self._node.compare_fields(f"{request} on {self._rollup.name}", value, result)
        nonces = {group: list(senders.get(SENDER, ())) for group, senders in summaries.items()}
        shown = nonces | {"is_counted": counts["queued"] != "0x0"}
        self._node.compare(
            f"the pool of {self._rollup.name}", {"pending": [], "queued": [*queued], "is_counted": True}, shown
        )

    def check_events(self, all_hashes: set[str], *, includes_subscription: bool = False) -> None:
        """Require that the filter has reported this pool's transactions once and in order, and none of another pool.

        `all_hashes` has the audit's transactions in all pools. The subscription is checked only on request.
        """

        def select(events: list[Any]) -> list[Any]:
            return [digest for digest in events if digest in all_hashes]

        polled_filter, _ = self._sources
        for source in self._sources if includes_subscription else [polled_filter]:
            events = source.read(lambda events: self.hashes[-1] in events)
            subject = f"the events of a {source.name} for pending transactions on {self._rollup.name}"
            self._node.compare(subject, self.hashes, select(events))

    def find_unexecuted(self) -> list[str]:
        """Name the rollup unless both of the sender's nonces are used."""
        is_executed = self._read_nonce("latest") >= self._nonce + 2
        return [] if is_executed else [self._rollup.name]


def audit_mempool(node: NodeReader, payer: Account) -> None:
    """Hold a payment behind a missing sequence number, replace it and fill the gap, and check each status."""
    address = to_hex(payer.address)
    account = node.ask("seq_getAccount", address=address)
    sequence = account["sequences"][NONCE_KEY]

    def sign(offset: int, amount: int) -> SignedBundle:
        builder = BundleBuilder(node.checker.workload.genesis).add_payment(payer, payer.address, amount)
        valid_until = choose_valid_until(account["time_ms"])
        return sign_bundle(
            builder.build(payer, sequence + offset, 0, nonce_key=NONCE_KEY, valid_until=valid_until), [payer]
        )

    def send(signed: SignedBundle) -> Any:
        return node.ask("seq_sendTransaction", transaction={"item": to_hex(signed.item_bytes)})

    def read_status(signed: SignedBundle) -> list[object]:
        receipt = node.ask("seq_getTransactionReceipt", id=to_hex(signed.id))
        trace = node.ask("seq_getBundleReceipt", id=to_hex(signed.id))
        return [receipt["status"], trace["status"], trace["replaced_by"]]

    first = sign(1, 1)
    replacement = sign(1, 2)
    held = {"id": to_hex(first.id), "status": "held"}
    node.compare(
        "a submission behind a gap and its repetition",
        [held, held | {"already_known": True}],
        [send(first), send(first)],
    )
    node.compare("the status of a held bundle", ["pending", "pending", None], read_status(first))
    send(replacement)
    node.compare(
        "the status of a replaced bundle", ["replaced", "replaced", to_hex(replacement.id)], read_status(first)
    )

    def read_pending_sequence() -> int:
        return int(node.ask("seq_getAccount", address=address)["pending_sequences"][NONCE_KEY])

    node.compare("the pending sequence number before a gap", sequence, read_pending_sequence())
    send(sign(0, 1))
    node.compare("the pending sequence number after a gap was filled", sequence + 2, read_pending_sequence())

    def find_unexecuted() -> list[str]:
        next_sequence = node.ask("seq_getAccount", address=address)["sequences"][NONCE_KEY]
        return [] if next_sequence >= sequence + 2 else [node.name]

    node.checker.require(find_unexecuted, "a held bundle did not follow its predecessor on")


def audit_ethereum_pools(checker: Checker, nodes: Mapping[str, NodeReader]) -> None:
    """Queue a transaction, replace it and fill the gap before it, on the given node for each rollup.

    The rollups take turns at each step, because they may share one pool.
    """
    with ExitStack() as stack:
        genesis = checker.workload.genesis
        pools = [_Pool(stack, node, genesis.get_rollup_by_name(rollup)) for rollup, node in nodes.items()]

        def list_hashes() -> set[str]:
            return {digest for pool in pools for digest in pool.hashes}

        for fee in (MAX_FEE, 2 * MAX_FEE):
            for pool in pools:
                pool.check_queued(pool.send(1, fee))
                pool.check_events(list_hashes())
        for pool in pools:
            pool.send(0, MAX_FEE)
        for pool in pools:
            checker.require(pool.find_unexecuted, "a transaction did not follow its predecessor on")
            pool.check_events(list_hashes(), includes_subscription=True)
