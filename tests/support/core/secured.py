"""A log with an optimistic rollup, a validator and an honest executor.

Seats 0 and 1 certify whatever a test asks for. The honest executor has seat 2.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace

from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.startup import restore_engine, start_engine
from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND, Security
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import (
    Assertion,
    Attestation,
    BundleVerdict,
    make_executor_certificate,
)
from sequencer.protocol.items.bundle import Argument, Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import ItemResult
from sequencer.protocol.primitives import Address, RollupId
from sequencer.protocol.secured_rollups.records import (
    Progress,
    StepStatus,
    read_progress,
    read_segment,
    read_step_status,
)
from sequencer.protocol.secured_rollups.uploads import Challenge, UploadContent, make_upload_legs
from sequencer.testing.simulation.checkers.execution.log import list_deliveries
from sequencer.vm.extensions.secured_rollups import StepVM
from tests.support.core.committee import PARAMETERS, TOKEN_SCHEME, make_genesis, make_payer
from tests.support.core.executors import (
    ALPHA,
    GAMMA,
    LogHarness,
    make_executor_signer,
    make_executors,
    sign_votes,
    to_attestation,
)

USER, THIEF, ACCUSER = (TOKEN_SCHEME.make_signer(f"payer {number}") for number in range(3))
SEATS = [make_executor_signer(GAMMA, seat) for seat in range(3)]
BOND = 10**8
DEPOSIT = 10**6
FUNDS = 1_000
WINDOW_HEIGHTS = 10
WINDOW_MS = 5_000


def make_secured_genesis(vm: str = "transfer", **parameters: int) -> Genesis:
    """Return a genesis in which the user has gold on the optimistic rollup gamma and on the embedded alpha."""
    state = ((make_balance_key("gold", make_payer(0)), FUNDS),)
    alpha = Rollup(ALPHA, "alpha", "transfer", RollupKind.EMBEDDED, state)
    gamma = Rollup(GAMMA, "gamma", vm, RollupKind.EXTERNAL, state, make_executors(GAMMA))
    gamma = replace(gamma, gas_per_second=MIN_GAS_PER_SECOND, security=Security.OPTIMISTIC)
    window = {"challenge_ms": WINDOW_MS}
    genesis = make_genesis(parameters=replace(PARAMETERS, executor_bond=BOND, upload_deposit=DEPOSIT))
    balances = sorted((*genesis.fee_balances, *((seat.public_key, 10**9) for seat in SEATS)))
    changed = replace(genesis.parameters, **(window | parameters))
    return replace(genesis, rollups=(alpha, gamma), fee_balances=tuple(balances), parameters=changed)


def leg(signer: Signer, name: str, *arguments: Argument, rollup: RollupId = GAMMA) -> Leg:
    """Return a leg with one operation."""
    return Leg(rollup, signer.public_key, (), (Operation(name, arguments),), None)


def send(signer: Signer, amount: int) -> Leg:
    """Return a leg that sends gold from gamma to the signer's account on alpha."""
    return leg(signer, "send", ALPHA, "gold", signer.public_key, amount)


class SecuredLog(LogHarness):
    """Builds the log, and checks that both nodes agree on every commitment."""

    def __init__(self, genesis: Genesis | None = None) -> None:
        genesis = genesis or make_secured_genesis()
        self.validator = start_engine(genesis)
        self.executor = start_engine(genesis, frozenset({GAMMA}))
        super().__init__(self.validator, self.executor, genesis=genesis)
        self._sequences: Counter[Address] = Counter()
        self._delivered: list[int] = []

    def bundle(self, *legs: Leg, no_verdict: bool | None = None) -> SignedBundle:
        """Return a bundle that the signer of all its legs pays for. On gamma, it is by default an escape."""
        payer = next(signer for signer in (USER, THIEF, ACCUSER, *SEATS) if signer.public_key == legs[0].signer)
        sequence = max(self._sequences[payer.public_key], self.validator.admission.get_sequence(payer.public_key, 0))
        self._sequences[payer.public_key] = sequence + 1
        bundle = Bundle(
            network_id=self.genesis.network_id,
            payer=payer.public_key,
            nonce_key=0,
            sequence=sequence,
            valid_from=0,
            valid_until=2**40,
            deps=(),
            legs=legs,
            no_verdict=legs[0].rollup == GAMMA if no_verdict is None else no_verdict,
        )
        return SignedBundle(bundle, (payer.sign(bundle.signing_bytes),))

    def run(self, *items: SignedBundle | bytes, step_ms: int = 40) -> tuple[ItemResult, ...]:
        """Execute one block and return the results of its items."""
        block = self.add(*[item if isinstance(item, bytes) else item.item_bytes for item in items], step_ms=step_ms)
        assert self.validator.state.commitment == self.executor.state.commitment
        self._sequences.clear()
        self._delivered += [delivery.amount for delivery in list_deliveries(block)]
        return block.results[: len(block.results) - len(block.appended)]

    def restart(self) -> None:
        """Replace both nodes by those that their snapshots restore."""
        self.nodes = tuple(
            restore_engine(self.genesis, take_snapshot(node.state), node.state.header, rollups)
            for node, rollups in ((self.validator, frozenset()), (self.executor, frozenset({GAMMA})))
        )
        self.validator, self.executor = self.nodes

    def attest(self, statement: Attestation | BundleVerdict, seats: Iterable[int] = (0, 1)) -> str:
        """Order a certificate and return why it was rejected, or the empty string."""
        votes = sign_votes(to_attestation(statement), seats, self.genesis)
        return self.run(make_executor_certificate(votes).item_bytes)[0].reason

    @property
    def progress(self) -> Progress:
        """The validator's record of gamma's segments and assertions."""
        return read_progress(self.validator.state.system.get, GAMMA)

    def make_assertion(self) -> Assertion:
        """Let the next segment close, and return the true assertion on it."""
        self.run(step_ms=1_000)
        number = self.progress.asserted
        segment = read_segment(self.validator.state.system.get, GAMMA, number)
        assert segment is not None
        assertion = self.executor.state.audits.get_step_log(GAMMA).make_assertion(GAMMA, 0, number, len(segment.steps))
        assert assertion is not None
        return assertion

    def make_challenge(self) -> Challenge:
        """Return the honest executor's challenge."""
        vm = self.executor.state.create_vms()[GAMMA]
        assert isinstance(vm, StepVM)
        return self.executor.state.audits.get_step_log(GAMMA).make_challenge(
            vm, self.executor.state.latest.get_state(GAMMA)
        )

    def make_upload(self, content: UploadContent, signer: Signer = ACCUSER) -> list[SignedBundle]:
        """Return one bundle for each part of an upload."""
        return [self.bundle(part) for part in make_upload_legs(content, signer.public_key)]

    def upload(self, content: UploadContent, signer: Signer = ACCUSER) -> str:
        """Order all parts in one block, and return why the last one aborted, or the empty string."""
        return self.run(*self.make_upload(content, signer))[-1].reason

    def pass_window(self) -> None:
        """Execute empty blocks for the length of the challenge window."""
        for _ in range(WINDOW_HEIGHTS):
            self.run(step_ms=WINDOW_MS // WINDOW_HEIGHTS)

    def deliver(self) -> list[int]:
        """Execute an empty block, and return the amounts that were delivered since the last call."""
        self.run()
        amounts = self._delivered
        self._delivered = []
        return amounts

    def get_gold(self, signer: Signer, rollup: RollupId = ALPHA) -> int:
        """Return the signer's balance of gold according to the honest executor."""
        return int(self.executor.state.latest.get_state(rollup).get(make_balance_key("gold", signer.public_key)) or 0)

    def get_step_status(self, bundle: SignedBundle, height: int) -> StepStatus | None:
        """Return the status of a bundle's step on gamma according to the validator."""
        return read_step_status(self.validator.state.system.get, GAMMA, bundle.id, height)

    def list_slashed(self) -> list[int]:
        """Return the seats whose stake has been slashed."""
        read = self.validator.state.system.get
        return [seat for seat, signer in enumerate(SEATS) if read_stake(read, signer.public_key).is_slashed]
