"""This program continues the networks that it and its predecessor have recorded (U2-U4). Never edit those files."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TypeAlias

import pytest

from sequencer import __version__
from sequencer.api.mnemonic import derive_key
from sequencer.execution.engine.startup import copy_engine
from sequencer.execution.extensions.staking.ledger import make_stake_key, read_stake
from sequencer.node.genesis.accounts import USER_BALANCE
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.extensions.evm_bundle import encode_evm_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.version import PROTOCOL_VERSION
from tests.releases.record import AMOUNT, DIRECTORY, NODES, PAYEE, ContinuedNode
from tests.support.tools import needs_engine

ContinueNode: TypeAlias = Callable[[Path, str], ContinuedNode]
RELEASES = sorted(path.parent for path in DIRECTORY.glob("*/genesis.bin"))


@pytest.fixture
def continue_node(tmp_path: Path) -> Iterator[ContinueNode]:
    """Upgrades the home of a node from a directory of recorded files."""
    with ExitStack() as stack:
        yield lambda release, name: stack.enter_context(closing(ContinuedNode(release, name, tmp_path / name)))


def test_this_release_has_recorded_its_network() -> None:
    assert DIRECTORY / __version__ in RELEASES, "run `uv run python -m tests.releases.record`"


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_U4_recorded_network_continues_with_its_balances_and_its_waiting_bundle(
    release: Path, continue_node: ContinueNode
) -> None:
    validator, executor = (continue_node(release, name) for name in NODES)
    genesis = validator.engine.state.amended_genesis
    assert genesis.network_id == validator.predecessor.hash != genesis.hash
    alpha = executor.engine.state.latest.get_state(genesis.get_rollup_by_name("alpha").id)
    assert alpha.get(make_balance_key("gold", executor.accounts["bob"].address)) == USER_BALANCE + AMOUNT
    assert (
        read_account(validator.engine.state.latest.get_state(genesis.get_rollup_by_name("chain").id), PAYEE).balance
        == AMOUNT
    )

    block = validator.run_transfer()
    assert [result.status for result in block.results] == [Status.COMMIT]
    assert executor.run_transfer().commitment == block.commitment
    if validator.predecessor.protocol_version == PROTOCOL_VERSION:
        expected = (release / "next_commitment").read_text().strip()
        assert block.commitment.digest.hex() == expected, "a rule has changed, so raise PROTOCOL_VERSION"

    (waiting,) = validator.engine.state.latest.pending
    decisions = [decision for _ in range(256) for decision in validator.run_block().decisions]
    assert [(decision.item_id, decision.status) for decision in decisions] == [(waiting.id, Status.ABORT)]


def test_K4_stake_that_was_unbonding_under_0_4_0_is_released_after_its_epochs(continue_node: ContinueNode) -> None:
    """This network began with release 0.4.0, and release 0.5.0 recorded it after upgrading it."""
    node = continue_node(DIRECTORY / "0.5.0/unbonding", "val0")
    engine = node.engine
    account = engine.state.amended_genesis.committee.validators[0].account
    record = engine.state.system.get(make_stake_key(account))
    assert isinstance(record, bytes)
    assert any(record[24:32]), "0.4.0 had recorded the time from which the period ran"
    stake = read_stake(engine.state.system.get, account)
    balance = engine.state.system.get_fee_balance(account)

    release_epoch = stake.end_epoch + engine.state.amended_genesis.parameters.unbonding_epochs
    for _ in range(engine.state.header.epoch, release_epoch):
        assert read_stake(engine.state.system.get, account).unbonding == AMOUNT
        node.run_block(is_closing=True)
    assert read_stake(engine.state.system.get, account).unbonding == 0
    assert engine.state.system.get_fee_balance(account) == balance + AMOUNT


@needs_engine
def test_U4_rollups_that_registered_under_an_earlier_release_keep_working(continue_node: ContinueNode) -> None:
    """This network began with release 0.3.0, and release 0.5.0 recorded it after upgrading it."""
    node = continue_node(DIRECTORY / "0.5.0/registered", "val0")
    genesis = node.engine.state.amended_genesis
    ledger, notes, team = (genesis.get_rollup_by_name(name) for name in ("ledger", "notes", "team"))
    roots = node.engine.state.latest.get_committed_entry(ledger.id)
    payment = Transaction(
        chain_id=team.chain_id, sender=get_address(derive_key(0)), to=PAYEE, value=1, gas=10**5, max_fee_per_gas=10**10
    )

    block = node.run_block(encode_evm_item([sign_transaction(payment, derive_key(0)).raw]))
    assert [result.status for result in block.results] == [Status.COMMIT]
    assert roots in block.exec_entries
    assert node.engine.state.system.get(f"reserve/{ledger.id}/gold") == AMOUNT
    assert (notes.state_quota, node.engine.state.latest.get_state(notes.id).get("kv/71")) == (1 << 30, bytes(1_000))
    system = dict(node.engine.state.latest.get_state(SYSTEM_NAMESPACE).iterate_entries())
    assert (system["rollup_places"], system["rollup_budgets"], system["rollup_quotas"]) == (22, 1, 2 << 30)

    restarted = copy_engine(node.engine)
    expected = node.run_block().commitment
    restarted.begin(node.engine.state.header, [])
    assert restarted.complete().commitment == expected
