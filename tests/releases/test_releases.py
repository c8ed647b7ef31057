"""This program continues recorded networks (U2-U4), and executes as it did when its protocol version was recorded."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TypeAlias

import pytest

from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.node.genesis.accounts import USER_BALANCE
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.version import PROTOCOL_VERSION
from tests.releases.record import AMOUNT, COMMITMENT_FILE, DIRECTORY, NODES, PAYEE, ContinuedNode, get_recording

ContinueNode: TypeAlias = Callable[[Path, str], ContinuedNode]
VERSIONS = sorted(int(path.name.removeprefix("protocol-")) for path in DIRECTORY.glob("protocol-*"))
RECORD_COMMAND = "`uv run python -m tests.releases.record`"


@pytest.fixture
def continue_node(tmp_path: Path) -> Iterator[ContinueNode]:
    """Upgrades the home of a node from a directory of recorded files."""
    with ExitStack() as stack:
        yield lambda path, name: stack.enter_context(closing(ContinuedNode(path, name, tmp_path / name)))


def test_this_protocol_version_has_a_recording() -> None:
    assert PROTOCOL_VERSION in VERSIONS, f"record this version with {RECORD_COMMAND}"


def test_execution_of_this_protocol_version_reaches_the_recorded_commitment(continue_node: ContinueNode) -> None:
    recording = get_recording(PROTOCOL_VERSION)
    last_block = continue_node(recording, "val0").run_scenario()[-1]
    # Each commitment covers its parent, so the last one differs if any earlier one does.
    assert last_block.commitment.digest.hex() == (recording / COMMITMENT_FILE).read_text().strip(), (
        f"execution no longer gives the results of protocol version {PROTOCOL_VERSION}; if that is an accident, undo "
        f"the change, and otherwise raise PROTOCOL_VERSION as CONTRIBUTING.md describes, and run {RECORD_COMMAND}"
    )


@pytest.mark.parametrize("version", VERSIONS)
def test_U4_recorded_network_continues_with_its_balances_its_waiting_bundle_and_its_unbonding_stake(
    version: int, continue_node: ContinueNode
) -> None:
    validator, executor = (continue_node(get_recording(version), name) for name in NODES)
    genesis = validator.engine.state.amended_genesis
    assert genesis.network_id == validator.predecessor.hash != genesis.hash
    alpha = executor.engine.state.latest.get_state(genesis.get_rollup_by_name("alpha").id)
    assert alpha.get(make_balance_key("gold", executor.accounts["bob"].address)) == USER_BALANCE + AMOUNT
    assert (
        read_account(validator.engine.state.latest.get_state(genesis.get_rollup_by_name("chain").id), PAYEE).balance
        == AMOUNT
    )

    (waiting,) = validator.engine.state.latest.pending
    stake_account = genesis.committee.validators[0].account
    assert read_stake(validator.engine.state.system.get, stake_account).unbonding == AMOUNT

    first_block, *later_blocks = validator.run_scenario()
    assert [result.status for result in first_block.results] == [Status.COMMIT, Status.COMMIT]
    assert executor.run_transfers().commitment == first_block.commitment
    decisions = [decision for block in later_blocks for decision in block.decisions]
    assert [(decision.item_id, decision.status) for decision in decisions] == [(waiting.id, Status.ABORT)]
    assert read_stake(validator.engine.state.system.get, stake_account).unbonding == 0
