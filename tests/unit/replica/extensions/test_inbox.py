"""Replicas bring finalized L1 entries into the log, whatever a minority or the L1 does (B4, B7, B8)."""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.extensions.inbox import (
    FORCED_ONLY_HEIGHT,
    Deposit,
    Entry,
    ForcedItem,
    InboxRange,
    RangeVote,
    encode_inbox_item,
)
from sequencer.protocol.items.inbox_checks import CertifiedRange
from sequencer.protocol.items.item import check_item
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.extensions.inbox_relay import MAX_RANGES
from tests.support.core import evm
from tests.support.core.committee import (
    PARAMETERS,
    TOKEN_SCHEME,
    VERIFY,
    SigningCommittee,
    at,
    make_genesis,
    make_payer,
    make_signer,
    name_digest,
)
from tests.support.core.inbox import L1_KEYS, L1_SENDER, add_l1
from tests.support.core.replicas import ReplicaCluster, assert_prefixes, is_executed, is_running_evm, make_bundle

GENESIS = add_l1(
    replace(
        make_genesis(parameters=replace(PARAMETERS, epoch_ms=2_000, idle_ms=100)),
        rollups=(Rollup(1, "alpha", "transfer", RollupKind.EMBEDDED, ()),),
    )
)
RECIPIENT = make_payer(0)


class BridgeCluster(ReplicaCluster):
    def __init__(self, genesis: Genesis = GENESIS) -> None:
        super().__init__(genesis, ())
        for index in range(4):
            self.start_validator(index)

    def start_validator(self, index: int) -> None:
        recovery = self.disks[index].recover() if index in self.disks else None
        self.start(index, recovery, keys=(PrivateKeys(make_signer(index), L1_KEYS[index]),))

    def finalize(self, block: InboxRange, readers: Iterable[int] = range(4)) -> None:
        for index in readers:
            self.handle(index, events.L1EntriesFinalized(block))

    @property
    def balances(self) -> set[object]:
        key = f"balance/eth/{RECIPIENT.hex()}"
        return {replica.engine.state.latest.get_state(1).get(key) or 0 for replica in self.replicas.values()}

    def run_to_balance(self, gwei: int) -> None:
        self.run(self.now_ms + 30_000, lambda: self.balances == {gwei})
        assert self.balances == {gwei}
        assert not [each for index in self.disks for each in self.find(index, out.BanPeer)]
        assert_prefixes(self)

    def assert_ordering_continues(self) -> None:
        bundle = make_bundle(GENESIS, 0, payer=1)
        self.submit(1, bundle)
        self.run(self.now_ms + 2_500)
        assert is_executed(self, bundle.id)


def make_block(*entries: Entry, after: InboxRange | None = None) -> InboxRange:
    start = (0, ZERO_DIGEST) if after is None else (after.end_index, after.inbox_hash)
    return InboxRange(*start, tuple(entry.to_bytes() for entry in entries))


def deposit(gwei: int) -> Deposit:
    return Deposit(L1_SENDER, 1, RECIPIENT, gwei)


def test_B4_block_of_several_ranges_is_credited_once_although_one_validator_cannot_read_the_l1() -> None:
    cluster = BridgeCluster()
    block = make_block(*[deposit(1)] * 150)
    cluster.finalize(block, (0, 1, 2))
    cluster.run_to_balance(150)
    cluster.finalize(block)
    cluster.finalize(make_block(deposit(7), after=block), (1, 2, 3))
    cluster.run_to_balance(157)
    cluster.run(5_000, lambda: bool(cluster.disks[0].epoch_changes))
    certificate = cluster.disks[0].epoch_changes[0].l1_certificate
    assert certificate is not None
    assert (certificate.bridge.inbox_count, certificate.bridge.inbox_hash) == cluster.replicas[0].inbox.position


def test_B4_votes_are_resent_after_a_reconnection_a_restart_and_an_epoch_change() -> None:
    cluster = BridgeCluster()
    first = make_block(deposit(1))
    cluster.is_dropped = lambda _source, _target, message: isinstance(message, RangeVote) and message.epoch == 0
    cluster.finalize(first)
    cluster.run(1_500)
    assert cluster.balances == {0}
    cluster.run_to_balance(1)
    second = make_block(deposit(2), after=first)
    cluster.disconnect(*((a, b) for a in range(4) for b in range(a)))
    cluster.finalize(second, (0, 1, 2))
    cluster.stop(2)
    cluster.heal()
    cluster.start_validator(2)
    cluster.finalize(second, (2,))
    cluster.run_to_balance(3)
    assert cluster.replicas[0].committee.epoch == 1


def test_B4_minority_cannot_invent_a_deposit_and_learns_that_its_l1_differs() -> None:
    cluster = BridgeCluster()
    cluster.finalize(make_block(deposit(10**9)), (3,))
    cluster.assert_ordering_continues()
    assert cluster.balances == {0}
    cluster.finalize(make_block(deposit(5)), (0, 1, 2))
    cluster.run_to_balance(5)
    assert [replica.inbox.halt_reason is not None for replica in cluster.replicas.values()] == [False] * 3 + [True]


def test_B4_vote_with_an_invalid_signature_bans_its_sender() -> None:
    cluster = BridgeCluster()
    block = make_block(deposit(5))
    cluster.finalize(block, (0,))
    effects = cluster.handle(0, events.MessageReceived(1, RangeVote(0, 1, block.inbox_hash, bytes(64))))
    assert [effect.peer for effect in effects if isinstance(effect, out.BanPeer)] == [1]


@pytest.mark.parametrize(("signers", "is_added"), [(2, True), (3, False)])
def test_B4_leader_leaves_out_its_item_only_if_a_quorum_has_signed_the_one_in_its_chain(
    signers: int, is_added: bool
) -> None:
    cluster = BridgeCluster()
    block = make_block(deposit(5))
    message = block.compute_signing_bytes(GENESIS.hash, 0)
    votes = [(make_signer(index).public_key, make_signer(index).sign(message)) for index in range(3)]
    cluster.finalize(block, (0,))
    for peer in (1, 2):
        cluster.handle(0, events.MessageReceived(peer, RangeVote(0, 1, block.inbox_hash, votes[peer][1])))
    carried = check_item(encode_inbox_item(block, 0, votes[:signers]), GENESIS.item_rules, VERIFY)
    assert isinstance(carried, CertifiedRange)
    assert bool(cluster.replicas[0].inbox.list_missing([carried])) is is_added


def test_B4_ranges_and_votes_stay_bounded() -> None:
    cluster = BridgeCluster()
    cluster.finalize(make_block(*[deposit(1)] * (64 * MAX_RANGES + 1)), (0,))
    for index in range(1_000):
        cluster.handle(0, events.MessageReceived(1, RangeVote(0, index, ZERO_DIGEST, bytes(64))))
    bounds = cluster.replicas[0].get_bounds(at(0))
    assert (bounds["inbox_ranges"][0], bounds["inbox_votes"][0]) == (MAX_RANGES, 2 * MAX_RANGES)


def test_I11_verified_signatures_are_counted_until_their_range_is_executed() -> None:
    cluster = BridgeCluster()
    block = make_block(deposit(1))
    cluster.finalize(block, (0,))
    assert cluster.replicas[0].inbox.get_bounds()["inbox_verified"] == (1, MAX_RANGES)
    cluster.finalize(block, (1, 2, 3))
    cluster.run_to_balance(1)
    assert cluster.replicas[0].inbox.get_bounds()["inbox_verified"] == (0, MAX_RANGES)


def test_B7_changed_finalized_block_stops_the_bridge_but_not_ordering() -> None:
    cluster = BridgeCluster()
    original = make_block(deposit(1))
    cluster.finalize(original, (0, 1))
    cluster.handle(0, events.L1FinalityViolated("block 7 changed"))
    cluster.finalize(make_block(deposit(2), deposit(3)))
    cluster.assert_ordering_continues()
    assert cluster.balances == {0}
    assert cluster.replicas[0].committee.epoch == 1
    assert [each.inbox.halt_reason is not None for each in cluster.replicas.values()] == [True, True, False, False]


def test_B8_forced_bundle_executes_although_every_mempool_refuses_it() -> None:
    cluster = BridgeCluster()
    signer = TOKEN_SCHEME.make_signer("payer 9")
    bundle = make_bundle(GENESIS, 0, payer=9).bundle
    bundle = replace(bundle, valid_from=FORCED_ONLY_HEIGHT, valid_until=FORCED_ONLY_HEIGHT)
    signed = SignedBundle(bundle, (signer.sign(bundle.signing_bytes),))
    for index in range(4):
        cluster.submit(index, signed)
        cluster.run(cluster.now_ms + 10)
        (response,) = cluster.find(index, out.RespondToSubmission)
        assert response.submissions[0].rejection is not None
    cluster.finalize(make_block(ForcedItem(L1_SENDER, signed.item_bytes), deposit(1)))
    cluster.run_to_balance(1)
    cluster.stop(0)
    cluster.start_validator(0)  # It replays the log without an L1.
    assert [replica.engine.state.latest.get_state(1).get("kv/9/0") for replica in cluster.replicas.values()] == [1] * 4
    assert cluster.balances == {1}


def test_B4_one_item_carries_the_entries_of_many_l1_blocks() -> None:
    cluster = BridgeCluster()
    block = None
    for _ in range(MAX_RANGES):
        cluster.finalize(block := make_block(deposit(1), after=block))
    cluster.run_to_balance(MAX_RANGES)
    # The first item may leave as soon as the first block has its votes.
    assert sum(bool(each.block.decisions) for each in cluster.find(0, out.StoreExecution)) <= 2


def test_B4_validators_that_have_read_different_amounts_certify_what_a_quorum_has_read() -> None:
    cluster = BridgeCluster()
    block = None
    for readers in ((0, 1, 2, 3), (0, 1, 2), (0, 1), (0,)):
        cluster.finalize(block := make_block(deposit(1), after=block), readers)
    cluster.run_to_balance(2)
    cluster.assert_ordering_continues()
    assert cluster.balances == {2}
    assert cluster.replicas[0].inbox.list_missing_signers() == [each.name for each in GENESIS.validators[2:]]


SLICE_MS = 1_000
LOOP = bytes.fromhex("5b5f56")
EVM_GENESIS = add_l1(evm.make_evm_genesis(base=replace(GENESIS, parameters=replace(PARAMETERS, idle_ms=100))))


class SlowEvmCluster(BridgeCluster):
    """Takes `SLICE_MS` whenever EVM code pauses, which a million gas do once. One account has ether for gas."""

    def __init__(self) -> None:
        super().__init__(EVM_GENESIS)
        self.block = make_block(Deposit(L1_SENDER, evm.ROLLUPS[evm.CHAIN_A], evm.ALICE.rjust(32, b"\0"), 10**12))
        self.finalize(self.block)
        self.run(30_000, lambda: all(each.inbox.executed_count for each in self.replicas.values()))
        self._nonce = 0
        self._blocks: list[InboxRange] = []

    def _post(self, index: int, delay_ms: int, event: events.Event) -> None:
        is_slow = isinstance(event, events.Continued) and is_running_evm(self.replicas[index])
        super()._post(index, SLICE_MS if is_slow else delay_ms, event)

    def submit_loop(self, gas: int) -> bytes:
        """Submit a transaction that spends all its gas, and return its id."""
        fields = {"nonce": self._nonce, "gas": gas, "max_fee_per_gas": 10**11, "data": LOOP}
        item = evm.encode_plain(Transaction(chain_id=evm.CHAIN_A, sender=evm.ALICE, **fields))  # type: ignore[arg-type]
        checked = check_item(item, EVM_GENESIS.item_rules, VERIFY)
        assert isinstance(checked, EvmBundle)
        self._nonce += 1
        self.submit(0, checked)  # type: ignore[arg-type]
        return checked.id

    def add_deposits(self, count: int, readers: Iterable[int] = range(4)) -> None:
        self.block = make_block(*[deposit(1)] * count, after=self.block)
        self._blocks.append(self.block)
        self.read(readers)

    def read(self, readers: Iterable[int] = range(4)) -> None:
        """Deliver the L1 blocks that each replica lacks and has room for, as its reader would."""
        for index in readers:
            inbox = self.replicas[index].inbox
            for block in self._blocks:
                if inbox.room and block.end_index > inbox.position.entry_count:
                    self.finalize(block, (index,))


def test_B4_inbox_keeps_up_with_l1_blocks_that_come_faster_than_slow_transactions_run() -> None:
    cluster = SlowEvmCluster()
    lags = []
    for count in range(100):
        if count % 10 == 0:
            last = cluster.submit_loop(1_000_000)
        cluster.add_deposits(1)
        cluster.run(cluster.now_ms + SLICE_MS // 10)  # Each transaction takes as long as ten L1 blocks.
        lags.append(cluster.block.end_index - cluster.replicas[0].inbox.executed_count)
    assert max(lags) < 50
    cluster.run(cluster.now_ms + 60_000, lambda: is_executed(cluster, last))
    assert is_executed(cluster, last)


def test_B4_ethereum_transactions_wait_while_the_inbox_lags() -> None:
    cluster = SlowEvmCluster()
    cluster.add_deposits(6 * 64)
    cluster.run(cluster.now_ms + 30_000, lambda: cluster.replicas[0].inbox.is_lagging)
    waiting = cluster.submit_loop(100_000)
    cluster.run(cluster.now_ms + 30_000, lambda: cluster.replicas[0].inbox.executed_count > 5 * 64)
    assert cluster.replicas[0].is_pending(waiting)
    cluster.run(cluster.now_ms + 30_000, lambda: is_executed(cluster, waiting))
    assert is_executed(cluster, waiting)


def test_B7_backlog_without_a_quorum_of_readers_delays_no_ethereum_transaction() -> None:
    cluster = SlowEvmCluster()
    cluster.add_deposits(6 * 64, (0, 1))
    cluster.run(cluster.now_ms + 100)
    sent = cluster.submit_loop(100_000)
    cluster.run(cluster.now_ms + 30_000, lambda: is_executed(cluster, sent))
    assert (is_executed(cluster, sent), cluster.balances) == (True, {0})


def test_I11_validator_under_alarm_queues_no_votes_for_the_peers_that_connect() -> None:
    cluster = BridgeCluster()
    cluster.finalize(make_block(deposit(1)), readers=(0,))
    replica = cluster.replicas[0]
    certificate = SigningCommittee(GENESIS).commitment_certificate(1, name_digest("other"))
    cluster.handle(0, events.MessageReceived(1, certificate))
    cluster.run(1_500, lambda: replica.get_alarm() is not None)
    assert replica.get_alarm() is not None

    cluster.handle(0, events.PeerConnected(1))
    assert not replica.inbox.effects
