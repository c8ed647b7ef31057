"""The backing of attested Ethereum rollups on a network from `init --l1`, whose executors sign anything (A57)."""

from itertools import count

import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.node.extensions.execution_clients.geth.contents import BlockContents, GethAccount
from sequencer.protocol.chain.directory import Listing, RollupRequest, amend_genesis, list_entries
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import Message
from sequencer.protocol.ethereum.state import read_account, read_storage
from sequencer.protocol.ethereum.vault import LOCK_SIGNATURE, RELEASE_SIGNATURE, VAULT_ADDRESS
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, compute_assumption
from sequencer.protocol.items.extensions.inbox import Deposit, encode_inbox_item
from sequencer.protocol.items.extensions.wrapper import COURIER, read_wrapper
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.results.claims import ClaimKind
from sequencer.protocol.state.solvency_proof import iterate_payable
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge.vault import LEG_GAS, list_backed_rollups
from sequencer.testing.devnet.l1.anvil import Anvil
from tests.support.core.inbox import make_next_range
from tests.support.init_network import ATTACKER, GWEI, HONEST, OTHER, InitNetwork
from tests.support.tools import needs_engine, needs_foundry

pytestmark = [pytest.mark.release, needs_foundry, needs_engine]

ESCROW, CORRUPT, NEIGHBOUR, FUNDED = range(1, 5)
ROLLUPS = "escrow:evm,corrupt:geth:executors=1,neighbour:evm:executors=1,funded:geth:executors=1"
ETHER = 10**18
ADVANCE = ETHER // 100
REFUSED = "NO:escrow:REVERT@legs[1]"


class Network(InitNetwork):
    """An honest user has deposited two ether into `corrupt` and five into `neighbour`."""

    def __init__(self, url: str) -> None:
        options = ["--l1", url, "--l1-key", derive_key(0).hex(), "--recovery-address", f"0x{OTHER.hex()}"]
        options += ["--alloc", f"0x{ATTACKER.hex()},funded/wei=1"]
        super().__init__("--rollups", ROLLUPS, *options, has_ether=False)
        self._ids = count()
        entries = make_next_range(self.engine, Deposit(HONEST, ESCROW, HONEST.rjust(32, b"\0"), 10 * ETHER // GWEI))
        validator = self.keys["val0"]
        signature = validator.sign(entries.compute_signing_bytes(self.genesis.network_id, 0))
        self.run(encode_inbox_item(entries, 0, [(validator.public_key, signature)]))
        assert self.transfer(HONEST, ESCROW, CORRUPT, 2 * ETHER) == "COMMIT"
        assert self.transfer(HONEST, ESCROW, NEIGHBOUR, 5 * ETHER) == "COMMIT"

    def transfer(
        self,
        sender: bytes,
        source: RollupId,
        destination: RollupId,
        wei: int,
        *,
        advance: int = ADVANCE,
        number: int | None = None,
        claimed_source: RollupId | None = None,
    ) -> str:
        """Order a transfer, let the executors certify YES without running it, and return the outcome."""
        transfer_id = (next(self._ids) if number is None else number).to_bytes(32)
        source_chain = self.genesis.get_rollup(claimed_source or source).chain_id
        destination_chain = self.genesis.get_rollup(destination).chain_id
        lock = encode_call(LOCK_SIGNATURE, advance, destination_chain, sender, transfer_id)
        release = encode_call(RELEASE_SIGNATURE, advance, source_chain, sender, transfer_id)
        topic = keccak(encode_call("(address,uint256,address,bytes32)", sender, advance, sender, transfer_id))
        wrapper = self.wrap(
            self.keys["bob"],
            self.transaction(source, sender, to=VAULT_ADDRESS, data=lock, gas=LEG_GAS, value=wei),
            self.transaction(destination, sender, to=VAULT_ADDRESS, data=release, gas=LEG_GAS),
            messages={0: [Message(VAULT_ADDRESS, destination_chain, VAULT_ADDRESS, topic, wei.to_bytes(32))]},
        )
        assert self.run(wrapper) == ["PENDING"]
        attested = destination if source == ESCROW else source
        self.run(self.certify(BundleVerdict(attested, wrapper.id, Verdict.YES, "", (), compute_assumption((), ()))))
        (decision,) = self.block.decisions
        return decision.reason or decision.status.name

    def get_balance(self, address: bytes) -> int:
        return read_account(self.engine.state.latest.get_state(ESCROW), address).balance


@pytest.fixture
def net(l1_anvil: Anvil) -> Network:
    return Network(l1_anvil.url)


def test_dishonest_executors_take_their_rollups_deposits_and_no_more(net: Network) -> None:
    assert net.transfer(ATTACKER, CORRUPT, ESCROW, 2 * ETHER + GWEI) == REFUSED
    assert net.transfer(ATTACKER, CORRUPT, ESCROW, ETHER, claimed_source=NEIGHBOUR) == REFUSED
    assert net.transfer(ATTACKER, FUNDED, ESCROW, ETHER) == REFUSED
    assert net.transfer(ATTACKER, CORRUPT, ESCROW, 2 * ETHER) == "COMMIT"
    assert net.transfer(ATTACKER, CORRUPT, ESCROW, GWEI, advance=0) == REFUSED
    withdrawn = read_storage(net.engine.state.latest.get_state(ESCROW), WITHDRAWALS_ADDRESS, int.from_bytes(ATTACKER))
    assert withdrawn == 2 * ETHER - ADVANCE
    assert net.get_balance(ATTACKER) < ADVANCE
    assert net.transfer(HONEST, NEIGHBOUR, ESCROW, 5 * ETHER) == "COMMIT"
    assert net.get_balance(VAULT_ADDRESS) == 0


def test_advance_above_the_transfer_is_undone(net: Network) -> None:
    assert net.transfer(ATTACKER, CORRUPT, ESCROW, ETHER, advance=7 * ETHER) == REFUSED
    assert net.get_balance(ATTACKER) == 0
    assert net.get_balance(VAULT_ADDRESS) == 7 * ETHER


def test_transfer_that_is_signed_again_happens_once(net: Network) -> None:
    assert net.transfer(HONEST, ESCROW, CORRUPT, 2 * ETHER, number=0) == "NO:escrow:REVERT@legs[0]"
    assert [net.transfer(HONEST, NEIGHBOUR, ESCROW, ETHER, number=9) for _ in range(2)] == ["COMMIT", REFUSED]


def test_rollup_with_other_initial_ether_gets_no_deposits(net: Network) -> None:
    directory = list(list_entries(net.genesis))
    for name, address in (("bridged", VAULT_ADDRESS), ("own", ATTACKER)):
        request = RollupRequest(name, "geth", (bytes(32),), gas_per_second=MIN_GAS_PER_SECOND, funded_address=address)
        directory.append(Listing(request, len(directory)).to_entry(len(directory) + 1))
    backed = list_backed_rollups(amend_genesis(net.genesis, directory))
    assert [rollup.name for rollup in backed] == ["corrupt", "neighbour", "bridged"]


def test_backing_is_claimed_for_the_escrow_chains_recovery_address(net: Network) -> None:
    net.run(closes=True)
    assert net.engine.claims is not None
    (proof,) = iterate_payable(net.engine.claims, OTHER)
    assert proof.claim.kind is ClaimKind.REMAINDER
    assert proof.claim.amount * GWEI // ETHER == 7


def test_requests_for_advances_add_no_more_transactions_than_their_declared_gas_covers(net: Network) -> None:
    """geth simulates at most 5,000 transactions, and the largest block has declared gas for 4,761."""
    release = encode_call(RELEASE_SIGNATURE, 1, 0, bytes(20), bytes(32))
    legs = [net.transaction(CORRUPT, ATTACKER, to=VAULT_ADDRESS, data=release, gas=30_000, nonce=i) for i in range(4)]
    wrapper = net.wrap(net.keys["bob"], *legs)
    assert net.run(wrapper) == ["PENDING"]
    accounts = {
        address: GethAccount(0, ETHER, address == VAULT_ADDRESS) for address in (ATTACKER, COURIER, VAULT_ADDRESS)
    }
    contents = BlockContents(CORRUPT, accounts, base_fee=GWEI, timestamp=0)
    assert contents.add(read_wrapper(wrapper.bundle, net.genesis.item_rules, (CORRUPT,))) is None
    assert 21_000 * len(contents.transactions) <= wrapper.bundle.declared_gas[CORRUPT]
