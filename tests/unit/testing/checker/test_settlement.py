"""The checker counts the bridge's ether, and notices when the network or the contract creates or loses some."""

from typing import Any

import pytest
from msgspec import structs

from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.ethereum.state import EvmAccount, make_account_key, make_storage_key
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.assets import make_withdrawn_key
from sequencer.protocol.items.extensions.inbox import (
    INBOX_EVENT_TOPIC,
    WEI_PER_GWEI,
    Deposit,
    Entry,
    Freeze,
    compute_entry_id,
)
from sequencer.testing.checker import settlement
from sequencer.testing.checker.settlement import CHECKPOINT_TOPIC, PAYMENT_TOPIC, SettlementAudit
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.invariants import ObservedChain, Sample, check_conservation
from sequencer.testing.rpc import CallError

PAYEE = b"p" * 20
COMMITMENT = b"c" * 32
ALPHA = 1
EVM = 2
DEPOSITS = [
    Deposit(PAYEE, ALPHA, b"a" * 32, 100),
    Deposit(PAYEE, EVM, PAYEE.rjust(32, b"\0"), 50),
    Deposit(PAYEE, EVM, b"a" * 32, 7),  # This is no Ethereum address, so the sender gets the ether back.
    Deposit(PAYEE, ALPHA, b"a" * 32, 3),  # This one is admitted but not decided.
    Deposit(PAYEE, ALPHA, b"a" * 32, 1_000),  # The network has not executed this one.
]
WITHDRAWN_GWEI = 20 + 10 + 7


class L1:
    """The answers of an L1 on which all withdrawals have been paid."""

    def __init__(self) -> None:
        self.logs: list[dict[str, Any]] = []
        self.balance = sum(deposit.gwei for deposit in DEPOSITS) * WEI_PER_GWEI
        for deposit in DEPOSITS:
            self.append(deposit)
        self.anchor(1)
        self.pay(WITHDRAWN_GWEI)

    def append(self, entry: Entry) -> None:
        self._emit([INBOX_EVENT_TOPIC], bytes(64) + len(entry.to_bytes()).to_bytes(32) + entry.to_bytes() + bytes(31))

    def anchor(self, height: int, commitment: bytes = COMMITMENT) -> None:
        self._emit([CHECKPOINT_TOPIC], height.to_bytes(32) + commitment)

    def pay(self, gwei: int) -> None:
        self._emit([PAYMENT_TOPIC, bytes(32), PAYEE.rjust(32, b"\0")], gwei.to_bytes(32))
        self.balance -= gwei * WEI_PER_GWEI

    def call(self, _url: str, method: str, *_: object) -> object:
        answers = {"eth_call": "0x1", "eth_getLogs": self.logs, "eth_getBalance": hex(self.balance)}
        return {**answers, "eth_getBlockByNumber": {"number": "0x9"}}[method]

    def _emit(self, topics: list[bytes], data: bytes) -> None:
        self.logs.append({"topics": list(map(to_hex, topics)), "data": to_hex(data)})


@pytest.fixture
def l1(monkeypatch: pytest.MonkeyPatch) -> L1:
    l1 = L1()
    monkeypatch.setattr(settlement, "call", l1.call)
    return l1


def make_sample(alpha_gwei: int = 75, evm_wei: int = 40 * WEI_PER_GWEI - 9) -> Sample:
    """Return the state after four deposits, two withdrawals, 9 wei of burned fees and a transfer under delivery."""
    alpha = {"balance/eth/aa": str(alpha_gwei), make_withdrawn_key(PAYEE): "20"}
    evm = {
        make_account_key(PAYEE): to_hex(EvmAccount(1, evm_wei).to_bytes()),
        make_account_key(WITHDRAWALS_ADDRESS): to_hex(EvmAccount(1, 10 * WEI_PER_GWEI).to_bytes()),
        make_storage_key(WITHDRAWALS_ADDRESS, int.from_bytes(PAYEE)): to_hex((10 * WEI_PER_GWEI).to_bytes(32)),
    }
    system = {"inbox_count": "4", "in_transit/eth": "8", make_withdrawn_key(PAYEE): "7"}
    return Sample(2, {"alpha": alpha}, system, {"evm": evm}, {"evm": 9})


def make_chain(*committed: int) -> ObservedChain:
    """Return a chain whose blocks each credit the deposit with one of these indices."""
    chain = ObservedChain(0)
    for height, index in enumerate(committed, start=1):
        outcomes = [{"id": to_hex(compute_entry_id(index, DEPOSITS[index])), "outcome": "COMMIT", "reason": ""}]
        chain.add(
            "val0",
            {
                "height": height,
                "digest": "",
                "commitment": {"digest": to_hex(COMMITMENT)},
                "time_ms": 0,
                "results": [],
                "outcomes": outcomes,
            },
        )
    return chain


def make_audit() -> SettlementAudit:
    genesis = generate_network(DevnetConfig(1, "alpha,evm:evm", seed=0)).genesis
    audit = SettlementAudit(structs.replace(genesis, l1=L1Config(1, bytes(20))), "")
    audit.update()
    audit.sum_deposits({})  # The run begins with an empty inbox.
    return audit


def find_violations(sample: Sample, chain: ObservedChain | None = None) -> list[str]:
    audit = make_audit()
    sample.deposits = audit.sum_deposits(sample.system)
    return [each.detail for each in (*check_conservation(sample, {}), *audit.check(sample, chain or make_chain(0, 1)))]


@pytest.mark.usefixtures("l1")
def test_gwei_of_an_l1_message_is_expected_on_its_rollup() -> None:
    audit = make_audit()
    audit.entries[:] = [Deposit(PAYEE, rollup=2, recipient=b"\xff" * 32, gwei=gwei) for gwei in (1, 5)]
    deposits = audit.sum_deposits({"inbox_count": "2"})
    assert (deposits.evm_rollups, deposits.elsewhere) == ({"evm": 1}, 5)


@pytest.mark.usefixtures("l1")
def test_deposits_withdrawals_and_burned_fees_are_no_violation() -> None:
    assert find_violations(make_sample()) == []


@pytest.mark.usefixtures("l1")
@pytest.mark.parametrize("error", [-1, 1])
def test_lost_or_created_ether_violates_conservation_even_in_the_first_sample(error: int) -> None:
    assert find_violations(make_sample(alpha_gwei=75 + error)) == [
        f"the supply of eth is {110 + error}, but 110 were deposited"
    ]
    (detail,) = find_violations(make_sample(evm_wei=40 * WEI_PER_GWEI - 9 + error))
    assert detail.startswith(f"the supply of wei on evm is {50 * WEI_PER_GWEI + error},")


@pytest.mark.usefixtures("l1")
def test_deposit_must_have_exactly_one_receipt() -> None:
    assert find_violations(make_sample(), make_chain(0, 1, 0)) == ["deposit 0 was credited more than once"]
    assert make_audit().find_undecided(make_chain(0, 2), 3) == ["deposit 1"]


@pytest.mark.usefixtures("l1")
def test_state_with_entries_that_the_contract_lacks_is_not_accepted() -> None:
    with pytest.raises(CallError, match="executed 6 entries, but the L1 has 5"):
        make_audit().sum_deposits({"inbox_count": "6"})


def test_payment_beyond_the_withdrawals_violates_conservation(l1: L1) -> None:
    l1.pay(1)
    assert find_violations(make_sample()) == [
        f"the contract paid 38 gwei to {to_hex(PAYEE)}, but only 37 were withdrawn"
    ]


def test_payment_against_a_later_checkpoint_is_left_to_a_later_sample(l1: L1) -> None:
    l1.anchor(3)
    l1.pay(1)
    assert find_violations(make_sample()) == []


def test_exit_from_a_frozen_contract_is_no_violation(l1: L1) -> None:
    l1.append(Freeze())
    l1.pay(75)
    assert find_violations(make_sample()) == []


def test_ether_that_leaves_the_contract_without_an_event_violates_conservation(l1: L1) -> None:
    l1.balance -= 1
    assert find_violations(make_sample()) == ["the contract lacks 1 wei"]


def test_checkpoint_with_another_commitment_violates_agreement(l1: L1) -> None:
    l1.anchor(2, bytes(32))
    assert find_violations(make_sample()) == ["the contract and the nodes have different execution results"]
