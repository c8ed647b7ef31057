"""An engine harness that ends epochs, on a network with an L1 and with built-in, external and EVM rollups."""

from dataclasses import replace

from sequencer.execution.engine.capture import capture_states
from sequencer.execution.engine.claims import assign_claims
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.node.genesis.evm_accounts import enable_withdrawals
from sequencer.protocol.chain.block import FLAG_CLOSING
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.chain.kinds import EVM_VM
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.extensions.inbox import Entry
from sequencer.protocol.items.item import check_item
from sequencer.protocol.results.claims import ClaimKind
from sequencer.protocol.state.solvency_proof import EpochClaims, iterate_payable
from sequencer.testing.devnet.accounts import make_evm_state
from sequencer.vm.extensions.ethereum.execution import run_to_end
from tests.support.core.evm import CHAIN_A
from tests.support.core.execution import make_child, sign_certificate, verify_token
from tests.support.core.external_rollups import EXTERNAL_GENESIS, ExternalHarness
from tests.support.core.inbox import add_l1, certify_range, make_next_range

EVM = 6
RECOVERY = b"\xec" * 20
PAYEE = b"\xa1" * 20
OTHER_PAYEE = b"\xa2" * 20


def _make_genesis() -> Genesis:
    base = add_l1(EXTERNAL_GENESIS)
    state = enable_withdrawals(make_evm_state(has_public_keys=False).items())
    rollups = (*base.rollups, Rollup(EVM, "evm", EVM_VM, RollupKind.EMBEDDED, state, chain_id=CHAIN_A))
    return replace(base, rollups=tuple(replace(rollup, recovery_address=RECOVERY) for rollup in rollups))


BRIDGE_GENESIS = _make_genesis()


class ClaimsHarness(ExternalHarness):
    """Executes inbox entries, bundles and closing blocks, and checks the claims of each epoch."""

    def __init__(self, genesis: Genesis = BRIDGE_GENESIS, runs: frozenset[int] = frozenset()) -> None:
        super().__init__(genesis, runs=runs)
        self.steps = 0
        """The number of steps that the latest block took."""

    def run_bytes(self, *items: bytes, flags: int = 0) -> list[str]:
        """Execute a block, and return the reason or else the status of each item."""
        engine: ExecutionEngine = self.engine
        header = replace(make_child(engine.state.header.get_base(len(engine.state.header.cut))), flags=flags)
        engine.begin(header, [(item, check_item(item, self.genesis.item_rules, verify_token)) for item in items])
        self.steps = 1
        while not engine.step(64):
            self.steps += 1
        self.blocks.append(engine.finish())
        return [result.reason or result.status.name for result in self.blocks[-1].results]

    def enter(self, *entries: Entry) -> list[str]:
        """Execute inbox entries."""
        header = self.engine.state.header
        epoch = header.epoch + 1 if header.is_closing else header.epoch
        return self.run_bytes(certify_range(self.genesis, make_next_range(self.engine, *entries), epoch=epoch))[1:]

    def send(self, *legs: Leg) -> str:
        """Execute a bundle that the first leg's signer pays for."""
        item, _ = self.check(self.bundle(*legs, payer=legs[0].signer))
        return self.run_bytes(item)[0]

    def close(self, *items: bytes) -> EpochClaims:
        """Execute a closing block whose claims must be solvent, and equal to those computed without a baseline."""
        self.run_bytes(*items, flags=FLAG_CLOSING)
        assert self.engine.insolvency is None
        assert self.engine.claims is not None
        engine = self.engine
        deliveries = [pending.transfer for pending in engine.state.latest.pending if pending.transfer]
        rebuilt = run_to_end(
            assign_claims(engine.state.amended_genesis, (), capture_states(engine.state).states, deliveries, ())
        ).claim_index
        assert (rebuilt.size, rebuilt.state.root) == (self.engine.claims.index_bytes, self.engine.claims.index.root)
        return self.engine.claims

    def certify_first_epoch(self) -> EpochChange:
        """Return the proof for the latest block, which must close epoch 0. It has no L1 certificate."""
        certificate = sign_certificate(self.engine.state.commitment, genesis=self.genesis)
        return EpochChange(self.engine.state.commitment, certificate, self.genesis.committee.validators)


def list_payable(claims: EpochClaims, payee: bytes) -> list[tuple[ClaimKind, int]]:
    """Return the sorted kinds and amounts of a payee's claims on ether, whose paths must lead to the root."""
    ether = claims.get_asset("eth")
    proofs = list(iterate_payable(claims, payee))
    assert ether is not None
    assert all(proof.compute_root() == (ether.root, ether.total) for proof in proofs)
    return sorted((proof.claim.kind, proof.claim.amount) for proof in proofs)
