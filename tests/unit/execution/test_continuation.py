"""Exports are verified, and a continuation inherits their state (U2-U4)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest
from sequencer.execution.continuation.inheritance import continue_genesis, derive_states, verify_continuation
from sequencer.protocol.chain.inherited_state import compute_state_hash, encode_states

from sequencer.execution.continuation.export import Export, VerifiedExport, make_export, verify_exports
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.block import FLAG_CLOSING
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.items.assets import make_balance_key, make_fee_balance_key, sum_assets
from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BALANCE,
    BETA,
    BOB,
    CAROL,
    FEE_BALANCE,
    VALIDATORS,
    make_child,
    make_leg,
    sign_certificate,
    transfer,
)
from tests.support.core.external_rollups import (
    DELTA,
    EPSILON,
    EXECUTOR_SIGNERS,
    EXTERNAL_GENESIS,
    ExternalHarness,
    Item,
    declare,
    write_leg,
)

GENESIS = EXTERNAL_GENESIS
ROLLUPS = (DELTA, DELTA, DELTA, EPSILON)
"""The rollup of each of `EXECUTOR_SIGNERS`."""


class Network:
    """One executor of each external rollup, which both execute the same blocks."""

    def __init__(self, genesis: Genesis = GENESIS) -> None:
        self.genesis = genesis
        self.nodes = {each: ExternalHarness(genesis, runs=frozenset({each})) for each in (DELTA, EPSILON)}
        self.chain = self.nodes[DELTA]
        self.run(self.chain.bundle(make_leg(ALPHA, transfer(BOB, 5))))

    def run(self, *items: Item) -> None:
        for node in self.nodes.values():
            node.run(*items)

    def export(self, *executors: int) -> list[Export]:
        certificate = sign_certificate(self.chain.engine.commitment, genesis=self.genesis)
        return [
            make_export(self.nodes[ROLLUPS[index]].engine, certificate, (), EXECUTOR_SIGNERS[index])
            for index in executors or (0, 1, 3)
        ]

    def verify(self, exports: list[Export] | None = None) -> VerifiedExport:
        decoded = [Export.from_bytes(each.to_bytes()) for each in exports or self.export()]
        return verify_exports(decoded, self.genesis, None, verify_ed25519)

    def continue_as(self, draft: Genesis | None = None) -> ExternalHarness:
        """Return a node of the continuation that executes both external rollups."""
        export = self.verify()
        state = encode_states(derive_states(export))
        genesis = continue_genesis(draft or self.genesis, export, state)
        genesis.verify()
        assert verify_continuation(genesis, export) == state
        chain = ExternalHarness()
        chain.genesis, chain.engine = genesis, ExecutionEngine(genesis, frozenset(ROLLUPS), inherited_state=state)
        return chain


def close_epoch(chain: ExternalHarness) -> None:
    chain.engine.begin(replace(make_child(chain.engine.header), flags=FLAG_CLOSING), [])
    chain.engine.complete()
    assert chain.engine.claims is not None
    assert chain.engine.insolvency is None


def test_U3_balances_and_sequence_numbers_carry_over_and_the_claims_still_add_up() -> None:
    network = Network()
    chain = network.continue_as()
    assert (chain.get_balance(ALPHA, ALICE), chain.get_balance(ALPHA, BOB)) == (BALANCE - 5, BALANCE + 5)
    assert chain.get_balance(DELTA, ALICE) == BALANCE
    assert chain.engine.get_fee_balance(ALICE) == network.chain.engine.get_fee_balance(ALICE) < FEE_BALANCE
    block = chain.execute(chain.make_bundle(make_leg(ALPHA, transfer(BOB, 1)), sequence=1))
    assert block.results[0].status is Status.COMMIT
    close_epoch(chain)


def test_U3_bundle_of_the_predecessor_cannot_run_in_the_continuation() -> None:
    network = Network()
    chain, bundle = network.continue_as(), network.chain.bundle(make_leg(ALPHA, transfer(BOB, 1)))
    assert chain.execute(bundle).results[0].reason == "WRONG_CHAIN"


def test_U3_undecided_bundle_gets_its_deposit_back_and_every_transfer_reaches_its_recipient() -> None:
    network = Network()
    chain, key = network.chain, make_balance_key("USD", CAROL)
    sends = [
        chain.bundle(make_leg(ALPHA, Operation("send", (destination, "USD", CAROL, amount))))
        for destination, amount in ((DELTA, 7), (BETA, 11))
    ]
    blocking = chain.bundle(make_leg(DELTA, transfer(BOB, 1), signer=CAROL, access=declare(write=[key])), payer=CAROL)
    network.run(*sends, blocking, chain.bundle(write_leg(EPSILON, "waits")))
    assert len(chain.engine.pending) == 3
    assert chain.engine.get_fee_balance(CAROL) < FEE_BALANCE

    continued = network.continue_as()
    assert continued.engine.get_fee_balance(CAROL) == FEE_BALANCE - chain.genesis.parameters.fee_base
    assert [continued.get_balance(each, CAROL) for each in (ALPHA, BETA, DELTA)] == [BALANCE, BALANCE + 11, BALANCE + 7]
    for rollup in (ALPHA, BETA, DELTA):
        held = sum_assets(continued.engine.get_state(rollup).get_entries())
        assert continued.engine.get_system_value(f"reserve/{rollup}/USD") == held["USD"]
    close_epoch(continued)


def count_fee_units(engine: ExecutionEngine) -> int:
    totals: Counter[str] = Counter()
    for key, value in engine.get_state(SYSTEM_NAMESPACE).get_entries():
        totals[key.partition("/")[0]] += value if isinstance(value, int) else 0
    return totals["deposit"] + totals["staked"] + totals["held"] + totals["burned"]


def test_U4_validator_that_stays_bonds_its_own_stake_and_one_that_leaves_gets_it_back() -> None:
    network = Network()
    network.run(network.chain.bundle(write_leg(DELTA, "waits")))
    engine = network.continue_as(replace(GENESIS, validators=GENESIS.validators[:3])).engine
    assert [engine.get_fee_balance(each.public_key) for each in VALIDATORS] == [0, 0, 0, GENESIS.parameters.stake_unit]
    assert count_fee_units(engine) == count_fee_units(network.chain.engine)


def test_U4_inherited_entries_count_towards_the_quotas() -> None:
    network = Network()
    engine, key = network.continue_as().engine, f"state_bytes/{ALPHA}"
    assert engine.get_system_value(key) == network.chain.engine.get_system_value(key) is not None


@pytest.mark.parametrize("state", [None, encode_states({SYSTEM_NAMESPACE: {make_fee_balance_key(BOB): 1}})])
def test_U4_missing_or_altered_inherited_state_is_refused(state: bytes | None) -> None:
    with pytest.raises(LocalError) as refusal:
        ExecutionEngine(Network().continue_as().genesis, inherited_state=state)
    assert refusal.value.check == "inherited.hash"


def raise_balance(export: Export) -> Export:
    old, new = ((BALANCE + each).to_bytes(4) for each in (5, 6))
    assert old in export.snapshot
    return replace(export, snapshot=export.snapshot.replace(old, new))


def export_other_state(export: Export) -> Export:
    """Return a consistent snapshot and commitment, with the certificate of the real one."""
    forger = ExternalHarness()
    forger.run(forger.bundle(make_leg(ALPHA, transfer(CAROL, 5))))
    forged = make_export(forger.engine, export.certificate, (), None)
    return replace(forged, executor_state=export.executor_state)


def alter_executor_state(export: Export) -> Export:
    assert export.executor_state is not None
    return replace(export, executor_state=replace(export.executor_state, states=encode_states({DELTA: {"a": 1}})))


@pytest.mark.parametrize(
    ("forge", "check"),
    [
        (raise_balance, "export.snapshot"),
        (export_other_state, "certificate.digest"),
        (lambda each: replace(each, certificate=sign_certificate(each.commitment, (0, 1), GENESIS)), "quorum"),
        (lambda each: replace(each, commitment=replace(each.commitment, epoch=1)), "export.epoch"),
        (lambda each: replace(each, header=replace(each.header, time_ms=1)), "export.snapshot"),
        (alter_executor_state, "export.executor_signature"),
    ],
)
def test_U2_forged_export_is_refused(forge: Callable[[Export], Export], check: str) -> None:
    network = Network()
    with pytest.raises(VerificationError) as refusal:
        network.verify([forge(each) for each in network.export()])
    assert check in refusal.value.check


def test_U2_export_of_another_network_or_from_before_the_trusted_epoch_is_refused() -> None:
    exports = Network().export()
    for genesis, trust in ((replace(GENESIS, name="other"), None), (GENESIS, TrustedEpoch(0, bytes(32)))):
        with pytest.raises(VerificationError):
            verify_exports(exports, genesis, trust, verify_ed25519)


@pytest.mark.parametrize("executors", [(0, 3), (0, 0, 3), (0, 1, 2)])
def test_U2_external_rollup_needs_the_exports_of_a_threshold_of_its_executors(executors: tuple[int, ...]) -> None:
    network = Network()
    with pytest.raises(LocalError) as refusal:
        network.verify(network.export(*executors))
    assert refusal.value.check == "export.executors"


def test_U2_exports_of_different_heights_are_refused() -> None:
    network = Network()
    earlier = network.export(0)
    network.run()
    with pytest.raises(LocalError) as refusal:
        network.verify([*earlier, *network.export(1, 3)])
    assert refusal.value.check == "export.height"


def change_predecessor(genesis: Genesis, **changes: object) -> Genesis:
    assert genesis.predecessor is not None
    return replace(genesis, predecessor=replace(genesis.predecessor, **changes))  # type: ignore[arg-type]  # any field


def change_rollup(genesis: Genesis, **changes: object) -> Genesis:
    return replace(genesis, rollups=(replace(genesis.rollups[0], **changes), *genesis.rollups[1:]))  # type: ignore[arg-type]  # any field


@pytest.mark.parametrize(
    "change",
    [
        lambda genesis: change_predecessor(genesis, state_hash=compute_state_hash(b"")),
        lambda genesis: change_predecessor(genesis, supplies=()),
        lambda genesis: change_rollup(genesis, recovery_address=bytes(range(20))),
        lambda genesis: change_rollup(genesis, vm="amm"),
        lambda genesis: replace(genesis, rollups=genesis.rollups[1:]),
        lambda genesis: replace(genesis, l1=L1Config(1, bytes(20))),
        lambda genesis: replace(genesis, predecessor=None),
    ],
)
def test_U3_genesis_that_does_not_follow_from_the_export_is_refused(change: Callable[[Genesis], Genesis]) -> None:
    network = Network()
    with pytest.raises(VerificationError):
        verify_continuation(change(network.continue_as().genesis), network.verify())


def test_U5_continuation_with_an_l1_needs_new_l1_keys() -> None:
    def add_keys(first: int) -> Genesis:
        validators = (replace(each, l1_address=bytes([n]) * 20) for n, each in enumerate(GENESIS.validators, first))
        return replace(GENESIS, validators=tuple(validators), l1=L1Config(1, bytes(20)))

    network = Network(add_keys(1))
    assert network.continue_as(add_keys(5)).genesis.l1 == network.genesis.l1
    with pytest.raises(LocalError) as refusal:
        network.continue_as(add_keys(4))
    assert refusal.value.check == "continuation.l1_key"
