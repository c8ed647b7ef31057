"""Deposits, solvency and settlement on a network from `init --l1`, whose contract runs on anvil."""

from collections.abc import AsyncIterator

import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.execution.engine.epoch_end import read_bridge_state
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange, L1Certificate
from sequencer.protocol.chain.l1 import encode_l1_checkpoint
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.extensions.inbox import MAX_FORCED_ITEM_BYTES, encode_inbox_item
from sequencer.protocol.results.claims import ClaimKind, ClaimProof, compute_claims_root
from sequencer.protocol.signing import encode_signers
from sequencer.protocol.state.solvency_proof import iterate_payable
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS, InboxRecord, SettlementContract
from sequencer.sdk.bridge.l1 import L1Client, L1Error
from sequencer.testing.devnet.l1.anvil import Anvil
from tests.support.core.inbox import make_next_range
from tests.support.init_network import GWEI, HONEST, OTHER, InitNetwork, make_leg
from tests.support.tools import needs_engine, needs_foundry

pytestmark = [pytest.mark.release, needs_foundry, needs_engine]

ALPHA = 1
KEY = derive_key(0)
RELAYER_KEY = derive_key(1)
ETHER = 10**9


class Network(InitNetwork):
    """The test signs what the validator would."""

    def __init__(self, url: str, l1: L1Client) -> None:
        options = "--l1", url, "--l1-key", KEY.hex(), "--recovery-address", f"0x{OTHER.hex()}"
        super().__init__("--rollups", "alpha", "--open-registration", *options, has_ether=False)
        assert self.genesis.l1 is not None
        self.user = self.keys["bob"]
        self.l1 = l1
        self.contract = SettlementContract(l1, self.genesis.l1)

    def certify_entries(self, *records: InboxRecord) -> bytes:
        entries = make_next_range(self.engine, *(each.entry for each in records))
        key = self.keys["val0"]
        signature = key.sign(entries.compute_signing_bytes(self.genesis.network_id, 0))
        return encode_inbox_item(entries, 0, [(key.public_key, signature)])

    async def deposit_and_withdraw(self) -> dict[ClaimKind, ClaimProof]:
        """Deposit three ether, withdraw one, end the epoch and return the user's claims."""
        self.run(self.certify_entries(await self.contract.deposit(KEY, ALPHA, self.user.public_key, 3 * ETHER)))
        legs = make_leg(0, self.user, "set_exit", HONEST), make_leg(ALPHA, self.user, "withdraw", HONEST, ETHER)
        assert self.run(*[self.bundle(self.user, each) for each in legs], closes=True) == ["COMMIT"] * 2
        assert self.engine.claims is not None
        return {each.claim.kind: each for each in iterate_payable(self.engine.claims, HONEST)}

    async def anchor(self) -> None:
        commitment = self.engine.state.commitment
        bridge = read_bridge_state(self.engine.state.system.get)
        validators = self.genesis.committee.validators
        digest = keccak(encode_l1_checkpoint(self.contract.config, commitment, bridge, validators))
        signed = L1Certificate(bridge, encode_signers([0]), (sign_digest(self.l1_key, digest),))
        unchecked = CommitmentCertificate(0, commitment.height, commitment.digest, b"", ())
        await self.contract.post_checkpoint(
            RELAYER_KEY, EpochChange(commitment, unchecked, validators, signed), validators
        )

    async def get_contract_balance(self) -> int:
        return await self.l1.get_balance(self.contract.config.contract)


@pytest.fixture
async def net(l1_anvil: Anvil) -> AsyncIterator[Network]:
    async with L1Client(l1_anvil.url) as l1:
        await l1.call("evm_setIntervalMining", [0])
        await l1.call("evm_setAutomine", [True])
        network = Network(l1_anvil.url, l1)
        snapshot = await l1.call("evm_snapshot", [])
        yield network
        await l1.call("evm_revert", [snapshot])


async def test_entries_run_once_and_in_order_for_an_account_without_fee_units(net: Network) -> None:
    owner = net.keys["val0"]
    assert net.engine.state.system.get_fee_balance(owner.public_key) == 0
    bundle = net.bundle(owner, make_leg(ALPHA, owner, "transfer", "eth", bytes(32), 2))
    deposit = await net.contract.deposit(KEY, ALPHA, owner.public_key, 5)
    net.run(item := net.certify_entries(deposit, await net.contract.force(KEY, bundle.item_bytes)))
    assert net.run(item) == ["STALE"]
    assert net.engine.state.latest.get_state(ALPHA).get(make_balance_key("eth", owner.public_key)) == 3


async def test_claims_lead_to_a_committed_total_that_equals_the_deposits(net: Network) -> None:
    proofs = await net.deposit_and_withdraw()
    claims = net.engine.claims
    assert claims is not None
    assert (ether := claims.get_asset("eth")) is not None
    assert proofs[ClaimKind.BALANCE].claim.amount == 2 * ETHER
    assert {each.compute_root() for each in proofs.values()} == {(ether.root, 3 * ETHER)}
    assert (compute_claims_root(claims.assets), net.engine.insolvency) == (
        net.engine.state.commitment.claims_root,
        None,
    )


async def test_withdrawal_is_paid_once_and_the_rest_exits_after_seven_days(net: Network) -> None:
    proofs = await net.deposit_and_withdraw()
    fee = await net.contract.read("depositFee()(uint256)")
    await net.anchor()
    assert await net.contract.withdraw(KEY, proofs[ClaimKind.WITHDRAWAL]) == ETHER
    with pytest.raises(L1Error) as repeated:
        await net.contract.withdraw(KEY, proofs[ClaimKind.WITHDRAWAL])
    assert repeated.value.reason == "AlreadyPaid"
    await net.l1.call("evm_increaseTime", [DEFAULT_FREEZE_DELAY_SECONDS])
    await net.l1.call("evm_mine", [])
    await net.contract.freeze(KEY)
    await net.contract.exit(KEY, proofs[ClaimKind.BALANCE])
    assert (await net.l1.get_balance(HONEST), await net.get_contract_balance()) == (3 * ETHER * GWEI, fee // 2)


async def test_one_large_forced_item_per_l1_block_soon_costs_a_hundred_times_the_first_minute(net: Network) -> None:
    costs = []
    for _ in range(25):
        await net.l1.call("evm_increaseTime", [12])
        await net.contract.force(KEY, bytes(MAX_FORCED_ITEM_BYTES))
        costs.append(await net.get_contract_balance())
    assert costs[-1] > 100 * costs[4]
