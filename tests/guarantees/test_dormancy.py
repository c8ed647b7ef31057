"""On a network from `init`, a rollup without rent burdens nobody, and its users can leave (A53)."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import Any

import pytest

from sequencer.api.errors import explain_abort
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.security import segments
from sequencer.execution.transfers import queues
from sequencer.node.prover.folding import fold_backlog, make_ledger
from sequencer.node.rpc.eth.submission import make_rejection_error
from sequencer.protocol import pricing
from sequencer.protocol.chain.directory import QUOTA_UNIT, RollupRequest
from sequencer.protocol.chain.kinds import MAX_GAS_PER_SECOND, Security
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import Verdict, VerdictAttestation, compute_assumption
from sequencer.protocol.items.encrypted_bundle import compute_payer_marker, make_encrypted_bundle
from sequencer.protocol.items.evm_bundle import PAYER_MARKER_ADDRESS, EvmBundle, encode_evm_item
from sequencer.protocol.items.item import SignedBundle, check_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.security.payments import read_backlog
from sequencer.protocol.security.records import read_progress
from sequencer.protocol.security.uploads import ValidityProof, make_upload_legs
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.replica.attestation.attestation_pool import AttestationPool
from sequencer.replica.attestation.early_votes import MAX_EARLY_WEIGHT
from sequencer.testing.simulated_proofs import SimulatedCircuits, accept_simulated_proofs
from tests.support.core.encryption import SEED, add_encryption_keys, get_decryption_key
from tests.support.init_network import HONEST, OTHER, make_leg, sign
from tests.support.registration import (
    ALPHA,
    CHAIN,
    EMBEDDED_CHAIN,
    LEDGER,
    NEW,
    OPTIMISTIC,
    OpenNetwork,
    count_calls,
    get_seat,
)
from tests.support.tools import needs_engine

pytestmark = needs_engine

SOURCE = replace(OPTIMISTIC, gas_per_second=MAX_GAS_PER_SECOND)
SINK = replace(SOURCE, security=Security.VALIDITY)
RECIPIENT = b"\x09" * 32
LIMIT = 64
"""Replaces the limit on the transfers between two rollups, so that a test reaches it quickly."""


class Network(OpenNetwork):
    """The test holds the validator's decryption key. Bob is the user of the registered rollups."""

    def __init__(self, *requests: RollupRequest) -> None:
        super().__init__()
        executes = frozenset([NEW] if requests[0].is_optimistic else [])
        self.engine = ExecutionEngine(add_encryption_keys(self.genesis), executes)
        self.user = self.keys["bob"]
        self.register(*requests)

    @property
    def arrived(self) -> int:
        return int(self.engine.get_state_value(ALPHA, make_balance_key("gold", RECIPIENT)) or 0)

    def complete_block(self) -> ExecutedBlock:
        while not self.engine.step(1_000):
            if (pending := self.engine.decryption_round) is not None and not pending.is_complete:
                pending.release(0, get_decryption_key(0))
        return self.engine.finish()

    def encrypt(self, header: SignedBundle, plaintext: bytes, gas: int = 0) -> SignedBundle:
        allocation = allocate_shares(self.genesis.committee)
        assert allocation is not None
        bundle = make_encrypted_bundle(plaintext, header.bundle, [allocation.recipients], SEED, gas)
        return SignedBundle(bundle, (self.user.sign(bundle.signing_bytes),))

    def send(self, source: int, destination: int, to: bytes = RECIPIENT, amount: int = 1, **terms: Any) -> SignedBundle:
        return self.bundle(self.user, make_leg(source, self.user, "send", destination, "gold", to, amount), **terms)

    def deposit(self) -> None:
        assert self.run(self.send(ALPHA, NEW, self.user.public_key, 1_000)) == ["COMMIT"]

    def let_rent_lapse(self) -> None:
        self.run(step_ms=self.genesis.parameters.unbonding_ms, closes=True)
        assert NEW in self.genesis.dormant_rollups

    def approve(self, bundle: SignedBundle) -> None:
        verdict = VerdictAttestation(NEW, bundle.id, Verdict.YES, "", (), compute_assumption((), ()))
        self.run(self.certify(verdict, get_seat(NEW)))
        assert self.engine.get_decided_status(bundle.id) is Status.COMMIT

    def finalize_optimistic(self) -> None:
        """Assert the true results of all steps, and wait until they are final."""
        parameters = self.genesis.parameters
        self.run(self.call("bond", parameters.executor_bond), step_ms=1_000)
        for _ in range(10_000):
            progress = read_progress(self.engine.get_system_value, NEW)
            if progress.final == progress.closed:
                return
            items = []
            if progress.asserted < progress.closed:
                log = self.engine.get_step_log(NEW)
                assertion = log.make_assertion(NEW, 0, progress.asserted, len(log.segments[progress.asserted]))
                assert assertion is not None
                items.append(self.certify(assertion, get_seat(NEW)))
            self.run(*items, step_ms=parameters.challenge_ms // 16)
        pytest.fail("the assertions have not become final")

    def prove(self, rollup_id: int) -> None:
        self.run(step_ms=1_000)
        rollup = self.genesis.get_rollup(rollup_id)
        backlog = read_backlog(self.engine.get_system_value, rollup_id)
        ledger = make_ledger(rollup, backlog, ())
        folded = fold_backlog(SimulatedCircuits(), rollup, backlog, ledger, None, lambda _: None)
        legs = make_upload_legs(ValidityProof((folded.segments,), folded.saved.fold), self.user.public_key)
        with accept_simulated_proofs():
            self.run(*(self.bundle(self.user, leg) for leg in legs))
        self.run()

    def count_idle_epoch_end(self) -> int:
        for _ in range(3):
            calls = count_calls(lambda: self.run(closes=True))
        return calls


def test_queue_of_a_rollup_without_a_prover_is_bounded_costs_nothing_and_loses_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(queues, "MAX_IN_FLIGHT", LIMIT)
    monkeypatch.setattr(segments, "MAX_UNPROVEN_STEPS", 8)
    network = Network(SOURCE, SINK)
    network.deposit()
    before = network.count_idle_epoch_end()
    recipients = [*(os.urandom(32) for _ in range(LIMIT - 1)), network.user.public_key, RECIPIENT]
    results = [network.run(network.send(NEW, NEW + 1, to))[0] for to in recipients]
    assert results == ["COMMIT"] * LIMIT + ["TRANSFERS_FULL"]
    network.finalize_optimistic()
    network.run()
    assert network.engine.get_system_value(f"in_flight/{NEW}/{NEW + 1}") == LIMIT - 4
    assert network.count_idle_epoch_end() < before + 20 * LIMIT

    network.let_rent_lapse()
    assert network.count_idle_epoch_end() < before + 20 * LIMIT
    assert network.engine.get_system_value(f"in_flight/{NEW}/{NEW + 1}") is None
    assert network.run(network.send(NEW + 1, ALPHA)) == ["COMMIT"]
    network.prove(NEW + 1)
    assert (network.arrived, network.engine.insolvency) == (1, None)


def test_more_users_leave_a_dormant_optimistic_rollup_in_one_window_than_a_queue_holds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(queues, "MAX_IN_FLIGHT", 4)
    network = Network(SOURCE)
    network.deposit()
    network.let_rent_lapse()
    assert network.run(*(network.send(NEW, ALPHA) for _ in range(5))) == ["COMMIT"] * 5
    network.finalize_optimistic()
    network.run()
    assert network.arrived == 5


def test_dormant_external_rollups_cost_the_end_of_an_epoch_nothing() -> None:
    calls = []
    for count in (1, 60):
        network = Network(*[LEDGER, OPTIMISTIC, SINK, replace(CHAIN, vm="geth")] * count)
        network.let_rent_lapse()
        calls.append(network.count_idle_epoch_end())
    assert calls[1] < 1.5 * calls[0]  # The system's tree has become deeper.


def test_restarted_node_agrees_on_a_dormant_rollup_that_is_renewed_and_lapses_again() -> None:
    network = Network(LEDGER)
    for _ in range(2):
        network.let_rent_lapse()
        network.run(closes=True)
        network.run(network.call("renew", NEW))
        restarted = network.engine.copy()
        network.run(closes=True)
        restarted.begin(network.engine.header, [])
        assert restarted.complete().commitment == network.engine.commitment
        assert not network.genesis.dormant_rollups


def test_votes_of_a_dormant_rollup_take_none_of_the_reserved_room() -> None:
    network = Network(LEDGER)
    network.let_rent_lapse()
    pool = AttestationPool(network.genesis, verify_ed25519, network.engine, None, has_lane=True)
    vote = network.vote(VerdictAttestation(NEW, bytes(32), Verdict.YES, "", (), bytes(32)))
    ids = (number.to_bytes(32) for number in range(MAX_EARLY_WEIGHT // 2 + 10))
    pool.on_votes(replace(vote, attestation=VerdictAttestation(NEW, key, Verdict.YES, "", (), key)) for key in ids)
    assert pool.get_bounds()["early_votes"][0] == MAX_EARLY_WEIGHT // 2


def test_smaller_quota_of_a_dormant_rollup_raises_no_price(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pricing, "STATE_TOLERANCE_DIVISOR", QUOTA_UNIT // 1_200)
    monkeypatch.setattr(pricing, "MIN_STATE_TOLERANCE", 0)
    network = Network(RollupRequest("new", "transfer", state_quota=QUOTA_UNIT))
    write = network.bundle(network.user, make_leg(NEW, network.user, "set", "kv/a", bytes(1_000)))
    assert network.run(write, step_ms=network.genesis.parameters.unbonding_ms, closes=True) == ["COMMIT"]
    assert network.genesis.dormant_rollups == {NEW}
    assert network.engine.describe_prices() == {}


def test_user_leaves_a_dormant_embedded_ledger() -> None:
    network = Network(RollupRequest("new", "transfer", state_quota=QUOTA_UNIT))
    network.deposit()
    network.let_rent_lapse()
    network.run(network.send(NEW, ALPHA))
    assert network.arrived == 1


def test_user_leaves_a_dormant_attested_ledger_with_an_encrypted_bundle() -> None:
    network = Network(LEDGER)
    network.deposit()
    network.let_rent_lapse()
    for count in (1, 2):
        (reason,) = network.run(network.send(NEW, ALPHA, decide_within=20))
        assert reason == f"DORMANT:r{NEW}"
        assert "--encrypt" in explain_abort(reason)
        bundle = network.send(NEW, ALPHA, decide_within=20)
        assert network.run(network.encrypt(bundle, bundle.item_bytes)) == ["PENDING"]
        network.approve(bundle)
        assert network.arrived == count


@pytest.mark.parametrize("vm", ["evm", "geth"])
def test_dormant_attested_chain_takes_bundles_with_an_embedded_chain_as_its_vault_needs(vm: str) -> None:
    network = Network(replace(CHAIN, vm=vm))
    network.let_rent_lapse()
    escrow = min(network.genesis.item_rules.evm_rollups.values())
    lock = network.transaction(NEW, HONEST)
    assert network.run(network.wrap(network.user, lock, decide_within=20)) == [f"DORMANT:r{NEW}"]
    for _ in range(2):
        bundle = network.wrap(network.user, lock, network.transaction(escrow, HONEST), decide_within=20)
        assert network.run(bundle) == ["PENDING"]
        network.approve(bundle)


def test_dormant_embedded_chain_names_the_remedy_and_runs_an_encrypted_transaction() -> None:
    network = Network(EMBEDDED_CHAIN)
    network.let_rent_lapse()
    payment = network.transaction(NEW, HONEST, value=5)
    checked = check_item(encode_evm_item([sign(payment).raw]), network.genesis.item_rules, verify_ed25519)
    assert isinstance(checked, EvmBundle)
    rejection = network.engine.check_evm_bundle(checked, {})
    assert rejection is not None
    message = str(make_rejection_error(rejection, is_bundle=False))
    assert message.startswith(f"rollup r{NEW} is dormant")
    assert f"sequencer rollup renew r{NEW}" in message

    header = network.send(ALPHA, NEW)
    marker = (PAYER_MARKER_ADDRESS, (compute_payer_marker(header.bundle),))
    plaintext = encode_evm_item([sign(network.transaction(NEW, HONEST, value=5, access_list=(marker,))).raw])
    assert network.run(network.encrypt(header, plaintext, gas=1 << 17)) == ["COMMIT"]
    assert read_account(network.engine.get_state(NEW), OTHER).balance == 5


def test_send_to_a_data_rollup_fails_because_it_has_no_balances() -> None:
    network = Network(RollupRequest("new", "data"))
    bundle = network.send(ALPHA, NEW)
    assert network.engine.check_admission(bundle.bundle, network.engine.height + 1, 0, 0) is None
    (reason,) = network.run(bundle)
    assert "BAD_DESTINATION" in reason
    assert "has balances" in explain_abort(reason)
