"""This program continues the networks that it and its predecessor have recorded (U2-U4). Never edit those files."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TypeAlias

import pytest

from sequencer import __version__
from sequencer.execution.staking.ledger import make_stake_key, read_stake
from sequencer.node.genesis.accounts import USER_BALANCE
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.version import PROTOCOL_VERSION
from tests.releases.record import AMOUNT, DIRECTORY, NODES, PAYEE, ContinuedNode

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
    genesis = validator.engine.amended_genesis
    assert genesis.network_id == validator.predecessor.hash != genesis.hash
    alpha = executor.engine.get_state(genesis.get_rollup_by_name("alpha").id)
    assert alpha.get(make_balance_key("gold", executor.accounts["bob"].address)) == USER_BALANCE + AMOUNT
    assert read_account(validator.engine.get_state(genesis.get_rollup_by_name("chain").id), PAYEE).balance == AMOUNT

    block = validator.run_transfer()
    assert [result.status for result in block.results] == [Status.COMMIT]
    assert executor.run_transfer().commitment == block.commitment
    if validator.predecessor.protocol_version == PROTOCOL_VERSION:
        expected = (release / "next_commitment").read_text().strip()
        assert block.commitment.digest.hex() == expected, "a rule has changed, so raise PROTOCOL_VERSION"

    (waiting,) = validator.engine.pending
    decisions = [decision for _ in range(256) for decision in validator.run_block().decisions]
    assert [(decision.item_id, decision.status) for decision in decisions] == [(waiting.id, Status.ABORT)]


def test_K4_stake_that_was_unbonding_under_0_4_0_is_released_after_its_epochs(continue_node: ContinueNode) -> None:
    node = continue_node(DIRECTORY / "0.4.0/unbonding", "val0")
    engine = node.engine
    account = engine.amended_genesis.committee.validators[0].account
    record = engine.get_system_value(make_stake_key(account))
    assert isinstance(record, bytes)
    assert any(record[24:32]), "0.4.0 had recorded the time from which the period ran"
    stake = read_stake(engine.get_system_value, account)
    balance = engine.get_fee_balance(account)

    for _ in range(engine.header.epoch, stake.end_epoch + engine.amended_genesis.parameters.unbonding_epochs):
        assert read_stake(engine.get_system_value, account).unbonding == AMOUNT
        node.run_block(is_closing=True)
    assert read_stake(engine.get_system_value, account).unbonding == 0
    assert engine.get_fee_balance(account) == balance + AMOUNT
