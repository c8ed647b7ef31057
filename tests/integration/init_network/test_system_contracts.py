"""No system contract reports success where nothing acts on it, on the genesis of `init` (S10, A53, A57).

The calls run on each rollup's initial state. `tests/integration/devnet/test_vault.py` also has executors run them.
"""

from functools import cache

import pytest
from msgspec.structs import replace

from sequencer.api.contracts import GATEWAY_ADDRESS
from sequencer.api.state_dump import DumpedAccount
from sequencer.node.genesis.evm_accounts import add_accounts, make_standard_contracts
from sequencer.node.genesis.settlement import name_contract
from sequencer.protocol.chain.directory import Listing, RollupRequest, amend_genesis, list_entries
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND, Security
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.revert import decode_revert_reason
from sequencer.protocol.ethereum.state import list_account_entries, read_account, read_code
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.ethereum.vault import LOCK_SIGNATURE, VAULT_ADDRESS
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.sdk.abi import encode_call
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment, run_to_end
from tests.support.init_network import GWEI, HONEST, OTHER, run_init
from tests.support.tools import needs_engine

pytestmark = needs_engine

ROLLUPS = "escrow:evm,embedded:evm,optimistic:evm:executors=1:security=optimistic"
ROLLUPS += ",attested:evm:executors=1,geth:geth:executors=1"
SEAT = RollupRequest("", "evm", (bytes(32),), gas_per_second=MIN_GAS_PER_SECOND)
REQUESTS = (
    RollupRequest("new-embedded", "evm", ()),
    replace(SEAT, name="new-optimistic", security=Security.OPTIMISTIC),
    replace(SEAT, name="new-attested", funded_address=VAULT_ADDRESS),
    replace(SEAT, name="new-geth", vm="geth", funded_address=VAULT_ADDRESS),
    replace(SEAT, name="new-funded", funded_address=OTHER),
)
PAID_BY_THE_L1 = ("escrow", "embedded", "optimistic", "new-embedded", "new-optimistic")
NAMES = (*PAID_BY_THE_L1, "attested", "geth", "new-attested", "new-geth", "new-funded")


@cache
def make_network(has_l1: bool) -> Genesis:
    """Return a genesis with a rollup of each kind, in which one more of each kind has registered."""
    genesis, _, _ = run_init("--rollups", ROLLUPS)
    if has_l1:
        genesis = name_contract(genesis, L1Config(1, bytes(20)), OTHER)
    directory = list(list_entries(genesis))
    for request in REQUESTS:
        directory.append(Listing(request, 1_000 + len(directory)).to_entry(len(directory) + 1))
    return amend_genesis(genesis, directory)


def find_revert(has_l1: bool, name: str, to: bytes, data: bytes = b"", value: int = 0) -> str | None:
    """Run a plain transaction on a rollup's initial state, and return its revert reason, or None if it succeeds."""
    rollup = make_network(has_l1).get_rollup_by_name(name)
    state = StateTree().update(dict(rollup.state) | dict(list_account_entries(HONEST, 10**18)))
    transaction = Transaction(
        chain_id=rollup.chain_id, sender=HONEST, to=to, data=data, value=value, gas=500_000, max_fee_per_gas=GWEI
    )
    environment = Environment(rollup.chain_id, 1, 1, 10**7)
    result = run_to_end(Engine().execute(Journal(state), environment, transaction, {}))
    return None if result.error is None else decode_revert_reason(result.output) or ""


@pytest.mark.parametrize("has_l1", [False, True])
@pytest.mark.parametrize("name", NAMES)
def test_S10_withdrawal_succeeds_only_where_the_l1_pays_it(name: str, has_l1: bool) -> None:
    for data in (b"", encode_call("withdraw(address)", OTHER)):
        reason = find_revert(has_l1, name, WITHDRAWALS_ADDRESS, data, GWEI)
        if has_l1 and name in PAID_BY_THE_L1:
            assert reason is None
        else:
            assert "use `sequencer bridge withdraw`" in str(reason)


@pytest.mark.parametrize("has_l1", [False, True])
@pytest.mark.parametrize("name", NAMES)
def test_message_or_transfer_that_nothing_would_take_reverts(name: str, has_l1: bool) -> None:
    escrow = make_network(has_l1).get_rollup_by_name("escrow").chain_id
    unknown_chain = 7
    send = encode_call("send(uint256,address,bytes32,bytes)", escrow, OTHER, bytes(32), b"")
    assert "send it in a bundle" in str(find_revert(has_l1, name, MAILBOX_ADDRESS, send))

    call = encode_call("call(uint256,address,bytes)", unknown_chain, OTHER, b"")
    assert "send a bundle" in str(find_revert(has_l1, name, CALLS_ADDRESS, call))

    recipient = bytes([0, 1, 0, 0, 1, unknown_chain, 20]) + OTHER  # ERC-7930
    message = encode_call("sendMessage(bytes,bytes,bytes[])", recipient, b"", [])
    assert "send a bundle" in str(find_revert(has_l1, name, GATEWAY_ADDRESS, message))

    lock = encode_call(LOCK_SIGNATURE, 0, unknown_chain if name == "escrow" else escrow, OTHER, bytes(32))
    has_vault = has_l1 and name not in ("embedded", "optimistic")
    remedy = "send it in a bundle" if has_vault else "`bridge withdraw`"
    assert remedy in str(find_revert(has_l1, name, VAULT_ADDRESS, lock, GWEI))


def test_S10_state_dump_of_a_network_with_an_l1_enables_no_withdrawals() -> None:
    state = make_standard_contracts()
    account = read_account(state, WITHDRAWALS_ADDRESS)
    dumped = DumpedAccount(account, read_code(state, account.code_hash), {2**160: 1})
    assert add_accounts(state, {WITHDRAWALS_ADDRESS: dumped}) == state
