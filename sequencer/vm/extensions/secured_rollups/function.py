"""The function from a state and a step to the step's effects (W9).

Executors and validators must get the same result, so it depends on nothing but the tree, the step and the genesis. An
error in the VM makes the step void everywhere. If a replay gave no result instead, nobody could challenge a false
assertion about that step.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import DamagedStateError
from sequencer.protocol.ethereum.state import is_well_formed
from sequencer.protocol.items.assets import ETHER, WITHDRAWN_PREFIX
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.protocol.items.extensions.steps import (
    L1_DESTINATION,
    MAX_WITNESS_BYTES,
    MIN_WITHDRAWAL_GWEI,
    Applied,
    Step,
)
from sequencer.protocol.items.extensions.wrapper import read_transparent_wrapper
from sequencer.protocol.items.transfer import Transfer, list_sends
from sequencer.protocol.primitives import Height, RollupId, StateValue
from sequencer.protocol.state.state_tree import StateTree, Writes
from sequencer.protocol.state.witness import InvalidWitnessError, PartialTree
from sequencer.vm.extensions.ethereum.execution import Sliced
from sequencer.vm.extensions.ethereum.external import ExternalEvmVM
from sequencer.vm.extensions.secured_rollups.payments import record_leaves
from sequencer.vm.extensions.secured_rollups.withdrawals import (
    ADDRESS_PADDING,
    list_logged_withdrawals,
    list_written_withdrawals,
)
from sequencer.vm.interface import BlockContext, LegFailure, Outputs, VMFactory
from sequencer.vm.plugin import VM_ERROR, check_writes, explain_error
from sequencer.vm.versioned_journal import SealedBlock

WITNESS_LIMIT = "WITNESS_LIMIT"
TOO_MANY_TRANSFERS = "TOO_MANY_TRANSFERS"
INVALID_TRANSACTION = "INVALID_TRANSACTION"


class Effects(NamedTuple):
    """The changes that one step of a secured rollup makes if it succeeds."""

    result: Applied
    writes: Writes
    block: SealedBlock | None = None
    """The block of a step on an EVM rollup. Its state is a partial tree."""


class _EvmTree(PartialTree):
    """A view of an EVM state that refuses malformed values, which only a false state root can contain."""

    __slots__ = ()

    def get(self, key: str) -> StateValue | None:
        if (value := super().get(key)) is not None and not is_well_formed(key, value):
            raise ValueError(f"the value of {key} is malformed")
        return value


class StepFunction:
    """Runs the steps of one rollup. It has no state."""

    def __init__(
        self, rollup: Rollup, make_vm: VMFactory, destinations: Mapping[RollupId, Height], has_l1: bool
    ) -> None:
        """Prepare to run steps on the VMs from `make_vm`. `destinations` lists the rollups that accept transfers."""
        self.rollup = rollup
        self.trace_access = make_vm(StateTree()).trace_access
        self._make_vm = make_vm
        self._destinations = destinations
        self._has_l1 = has_l1

    def run(self, tree: PartialTree, step: Step) -> Sliced[Effects | LegFailure]:
        """Return the step's effects, or why it is void. The result means nothing if the witness proves invalid."""
        try:
            if self.rollup.has_evm_state:
                result = yield from self._run_evm(_EvmTree(tree.nodes, tree.root), step)
            else:
                result = yield from self._run_operations(tree, step)
        except GeneratorExit, KeyboardInterrupt, DamagedStateError:
            raise
        except BaseException as error:  # noqa: BLE001 (a panic in the engine is not an `Exception`)
            result = self._fail(step, VM_ERROR, *explain_error(error))
        # The VM may have caught the tree's exception, so whatever it has returned since then is meaningless.
        if isinstance(tree.nodes.failure, InvalidWitnessError):
            return self._fail(step, VM_ERROR, *explain_error(tree.nodes.failure))
        if tree.nodes.failure is not None:
            limit = f"at most {MAX_WITNESS_BYTES} bytes of the state tree"
            return self._fail(step, WITNESS_LIMIT, limit, "more; split the work into several transactions")
        transfer = None if isinstance(result, LegFailure) else result.result.transfer
        if transfer is not None and transfer.destination == L1_DESTINATION and transfer.amount < MIN_WITHDRAWAL_GWEI:
            return self._fail(
                step, "BELOW_MINIMUM", f"a withdrawal of {MIN_WITHDRAWAL_GWEI} gwei", str(transfer.amount)
            )
        return result

    def _run_operations(self, tree: PartialTree, step: Step) -> Sliced[Effects | LegFailure]:
        vm = self._make_vm(tree)
        bundle = step.bundle
        transfers = list[Transfer]()
        start = vm.journal.savepoint()
        if step.transfer is not None:
            vm.credit(step.transfer)
        outputs = [] if bundle is None else _list_inputs(bundle, step)
        for index in self._list_legs(step):
            assert bundle is not None
            savepoint = vm.journal.savepoint()
            result = vm.execute_leg(bundle, index, outputs[:index], BlockContext(step.height, step.time_ms))
            if isinstance(result, LegFailure):
                return result
            outputs[index] = result or {}
            writes = vm.journal.get_writes_since(savepoint)
            withdrawals = list(list_written_withdrawals(bundle, index, writes))
            if withdrawals and not self._has_l1:
                return LegFailure(self.rollup.id, "NO_BRIDGE", f"legs[{index}]", "a network with an L1", "no L1")
            sends = list_sends(bundle, {self.rollup.id}, dict(enumerate(outputs)), self._destinations, step.height)
            transfers += [*(send for send in sends if send.leg == index), *withdrawals]
            if len(transfers) > 1:
                return self._fail_second_transfer(index)
            yield None
        writes = vm.journal.get_writes_since(start)
        check_writes(writes)
        writes = {key: value or None for key, value in writes.items() if not key.startswith(WITHDRAWN_PREFIX)}
        if self.rollup.has_validity_proofs:
            if any(isinstance(value, int) and value >= AMOUNT_LIMIT for value in writes.values()):
                return self._fail(step, "OVERFLOW", f"a balance below {AMOUNT_LIMIT}", "more")
            writes = dict(record_leaves(tree, writes))
        return Effects(Applied(tree.update(writes).root, *transfers), writes)

    def _run_evm(self, tree: PartialTree, step: Step) -> Sliced[Effects | LegFailure]:
        vm = self._make_vm(tree)
        transfers = list[Transfer]()
        assert isinstance(vm, ExternalEvmVM)
        if (transfer := step.transfer) is not None:
            if not (transfer.is_deposit and transfer.asset == ETHER and transfer.to.startswith(ADDRESS_PADDING)):
                raise ValueError("an EVM rollup takes only deposits of ether to an Ethereum address")
            vm.deposit(transfer.to.removeprefix(ADDRESS_PADDING), transfer.amount * WEI_PER_GWEI)
        elif (bundle := step.bundle) is not None:
            if failure := (yield from self._run_wrapper(vm, bundle, step)):
                return failure
            for index, receipt in zip(self._list_legs(step), vm.journal.sealed[0].block.transactions, strict=True):
                if self._has_l1:  # Otherwise the contract only burns ether, as it does on an embedded rollup.
                    transfers += islice(list_logged_withdrawals(bundle, index, receipt.logs), 2)
                if len(transfers) > 1:
                    return self._fail_second_transfer(index)
        (block,) = vm.journal.sealed
        return Effects(Applied(block.state.root, *transfers), vm.journal.get_writes_since(0), block)

    def _run_wrapper(self, vm: ExternalEvmVM, bundle: Bundle, step: Step) -> Sliced[LegFailure | None]:
        wrapper = read_transparent_wrapper(bundle, (self.rollup.id,))
        block = BlockContext(step.height, step.time_ms)
        yield None
        if not wrapper.is_plain:
            return (yield from vm.run_bundle(bundle.id, wrapper, block))
        (leg,) = wrapper.legs
        problem = yield from vm.run_plain(bundle.id, leg.transaction, block)
        if problem is None:
            return None
        return self._fail(step, INVALID_TRANSACTION, "a valid transaction", problem)

    def _list_legs(self, step: Step) -> Sequence[int]:
        legs = () if step.bundle is None else step.bundle.legs
        return [index for index, leg in enumerate(legs) if leg.rollup == self.rollup.id]

    def _fail(self, step: Step, code: str, expected: str, actual: str) -> LegFailure:
        """Return a failure of the whole step, which names the rollup's first leg."""
        return LegFailure(self.rollup.id, code, f"legs[{min(self._list_legs(step), default=0)}]", expected, actual)

    def _fail_second_transfer(self, index: int) -> LegFailure:
        return LegFailure(
            self.rollup.id,
            TOO_MANY_TRANSFERS,
            f"legs[{index}]",
            expected="at most one send or withdrawal",
            actual="more; put each in a bundle of its own",
        )


def _list_inputs(bundle: Bundle, step: Step) -> list[Outputs]:
    """Return the outputs of each leg, as far as the step records them."""
    outputs: list[dict[str, int]] = [{} for _ in bundle.legs]
    for leg, name, amount in step.inputs:
        outputs[leg][name] = amount
    return list(outputs)
