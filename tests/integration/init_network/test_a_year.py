"""On a network from `init`, every kind of registered rollup works for a year without any operator's action."""

from dataclasses import replace

import pytest

from sequencer.node.extensions.validity_proofs.folding import fold_unproven_steps, make_ledger
from sequencer.node.monitoring.state_usage import describe_state_usage, find_state_warnings
from sequencer.protocol.chain.directory import QUOTA_UNIT, RollupRequest
from sequencer.protocol.chain.genesis import Plugin
from sequencer.protocol.chain.kinds import KINDS, Security
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, compute_assumption
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.client_legs import make_client_leg
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.secured_rollups.payments import read_unproven_steps
from sequencer.protocol.secured_rollups.records import read_progress
from sequencer.protocol.secured_rollups.uploads import ValidityProof, make_upload_legs
from sequencer.protocol.validity_proofs.ledger import ValidityLedger
from sequencer.testing.simulated_proofs import SimulatedCircuits, accept_simulated_proofs
from tests.support.init_network import HONEST, make_leg
from tests.support.registration import ALPHA, CHAIN, EMBEDDED_CHAIN, LEDGER, NEW, OPTIMISTIC, OpenNetwork, get_seat
from tests.support.tools import needs_engine

pytestmark = [pytest.mark.release, needs_engine]

DAY_MS = 86_400_000
REQUESTS = [
    RollupRequest("new", "data"),
    RollupRequest("new", "transfer", state_quota=QUOTA_UNIT),
    EMBEDDED_CHAIN,
    LEDGER,
    replace(LEDGER, vm="counter", plugin=Plugin("1", has_balances=True)),
    CHAIN,
    replace(CHAIN, vm="geth"),
    replace(CHAIN, vm="client", funded_address=b""),
    OPTIMISTIC,
    replace(CHAIN, security=Security.OPTIMISTIC),
    replace(OPTIMISTIC, security=Security.VALIDITY),
]


class Team(OpenNetwork):
    """One registered rollup with a user and with the routine work of its executor and its prover."""

    def __init__(self, request: RollupRequest) -> None:
        super().__init__(executes=[NEW] if request.is_optimistic else [])
        self.register(request)
        self.rollup = self.genesis.get_rollup(NEW)
        self.user = self.keys["bob"]
        self._nonce = 0
        self._ledger: ValidityLedger | None = None
        if self.rollup.is_external:
            self.certify_first_roots()
        if self.rollup.has_operations:
            deposit = make_leg(ALPHA, self.user, "send", NEW, "gold", self.user.public_key, 1_000)
            assert self.run(self.bundle(self.user, deposit)) == ["COMMIT"]

    def use(self) -> None:
        """Commit one transaction on the rollup."""
        if self.rollup.is_embedded_evm:
            assert self.run(self.transaction(NEW, HONEST, value=1)) == ["COMMIT"]
            return
        bundle = self._sign_bundle()
        if self.rollup.is_external:
            assert self.run(bundle) == ["PENDING"]
            verdict = BundleVerdict(NEW, bundle.id, Verdict.YES, "", (), compute_assumption((), ()))
            self.run(self.certify(verdict, get_seat(NEW)))
        else:
            self.run(bundle)
        assert self.engine.state.items.outcomes.get_status(bundle.id) is Status.COMMIT

    def _sign_bundle(self) -> SignedBundle:
        if self.rollup.is_data:
            return self.bundle(self.user, Leg(NEW, self.user.public_key, (), (), None, (b"news",)))
        if self.rollup.is_client:
            return self.bundle(self.user, make_client_leg(NEW, self.user.public_key, [b"payment"], 200_000))
        if self.rollup.is_ethereum:
            self._nonce += 1
            return self.wrap(self.user, self.transaction(NEW, HONEST, value=1, nonce=self._nonce - 1))
        return self.bundle(self.user, make_leg(NEW, self.user, "transfer", "gold", bytes(32), 1))

    def secure_steps(self) -> None:
        """Assert or prove the steps so far."""
        self.run(step_ms=2_000)
        if self.rollup.has_validity_proofs:
            self._prove()
            return
        while (progress := read_progress(self.engine.state.system.get, NEW)).asserted < progress.closed:
            log = self.engine.state.audits.get_step_log(NEW)
            assertion = log.make_assertion(NEW, 0, progress.asserted, len(log.segments[progress.asserted]))
            assert assertion is not None
            assert self.run(self.certify(assertion, get_seat(NEW))) == ["COMMIT"]

    def _prove(self) -> None:
        unproven = read_unproven_steps(self.engine.state.system.get, NEW)
        if self._ledger is None:
            self._ledger = make_ledger(self.rollup, unproven, ())
        folded = fold_unproven_steps(SimulatedCircuits(), self.rollup, unproven, self._ledger, None, lambda _: None)
        legs = make_upload_legs(ValidityProof((folded.segments,), folded.saved.fold), self.user.public_key)
        with accept_simulated_proofs():
            assert set(self.run(*(self.bundle(self.user, leg) for leg in legs))) == {"COMMIT"}


def test_every_kind_that_can_register_is_used() -> None:
    assert {request.supports for request in REQUESTS} == {kind for kind in KINDS if kind.registration}


@pytest.mark.parametrize("registration", REQUESTS, ids=lambda request: f"{request.supports.name} {request.vm}")
def test_A51_rollup_in_daily_use_works_for_a_year(registration: RollupRequest) -> None:
    team = Team(registration)
    for _ in range(365):
        team.use()
        if registration.is_secured:
            team.secure_steps()
        team.run(step_ms=DAY_MS, closes=True)
    assert find_state_warnings(describe_state_usage(team.engine.state)) == {}
    assert team.engine.state.describe_prices() == {}
