"""The traced keys of a leg are sufficient for running it and agree with the reference interpreter (A7)."""

from dataclasses import replace
from itertools import product

import pytest

from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.items.bundle import Argument, Operation, OutputReference
from sequencer.protocol.state.state_tree import build_tree
from sequencer.testing.simulation.reference import translate
from sequencer.vm.interface import BlockContext, LegFailure
from sequencer.vm.registry import BUILTIN_VMS, make_vm_factories
from sequencer_spec.execution.access import read_access
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.genesis import Genesis
from tests.support.core.execution import ALICE, BETA, BOB, GENESIS, EngineHarness, make_leg

VALUES: tuple[Argument, ...] = (0, 1, OutputReference(0, "out"), "USD", "ETH", "kv/x", BOB)


@pytest.mark.parametrize("name", BUILTIN_VMS["amm"].operations)
def test_A7_declaring_the_traced_keys_never_changes_a_result(name: str) -> None:
    state = build_tree([*GENESIS.get_rollup(BETA).state, (f"balance/eth/{ALICE.hex()}", 10)])
    vm = make_vm_factories(replace(GENESIS, l1=L1Config(1, bytes(20))))[BETA](state)
    values = (*VALUES[:4], bytes(20), b"p" * 20, BOB) if name == "withdraw" else VALUES
    chain = EngineHarness()
    rollups = RollupTable.from_genesis(translate(GENESIS, Genesis))
    successes = 0
    for arguments in (each for count in range(5) for each in product(values, repeat=count)):
        leg = make_leg(BETA, Operation(name, arguments))
        traced = vm.trace_access(leg)
        assert traced is not None
        implied = read_access(translate(chain.make_bundle(leg), Bundle), rollups)[BETA]
        assert {key: bool(mode) for key, mode in traced.items()} == implied
        results = []
        for variant in (leg, replace(leg, access=tuple(sorted(traced.items())))):
            savepoint = vm.journal.savepoint()
            results.append(vm.execute_leg(chain.make_bundle(variant), 0, [{"out": 500}], BlockContext(1, 1)))
            vm.journal.revert(savepoint)
        assert results[0] == results[1]
        successes += not isinstance(results[0], LegFailure)
    assert successes
