"""System items and accusations, which change only the system state (A27, A28, K3)."""

from dataclasses import dataclass, replace

from sequencer_spec.execution import directory, staking
from sequencer_spec.execution.admission import admit, check_admission, compute_fee
from sequencer_spec.execution.charges import is_underpriced
from sequencer_spec.execution.decisions import decide, get_result
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.evm.development import admit_control
from sequencer_spec.execution.fees import FEE_BALANCE_BYTES, measure_growth
from sequencer_spec.execution.growth import compute_state_fee, list_paid_state_uses
from sequencer_spec.execution.legs import run_legs
from sequencer_spec.execution.meters import count_use
from sequencer_spec.execution.quotas import EXIT_OPERATIONS, SYSTEM
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.secured_rollups.challenges import apply_part
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import Revert, State, measure
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.control import read_control
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason, ItemResult, Status
from sequencer_spec.types.primitives import Address
from sequencer_spec.types.staking import Accusation

_SYSTEM_TABLE = RollupTable(names={}, vms={SYSTEM: "system"}, external=frozenset())


@dataclass
class Draft:
    """A copy of the parts of the system state that an operation can change. An abort discards it (A27)."""

    fee_balances: dict[Address, int]
    staking: staking.Staking
    directory: directory.Directory
    bridge: State
    burned: int = 0
    """What the operation burns, apart from its fee."""


def make_draft(state: ChainState) -> Draft:
    """Copy the parts of the system state that a system item can change (A27)."""
    return Draft(dict(state.fee_balances), state.staking.copy(), state.directory.copy(), dict(state.bridge))


def apply_system_item(state: ChainState, entry: LogEntry, bundle: Bundle) -> ItemResult:
    """Admit a system item like any bundle, and decide it at its position (A27)."""
    entry.fee = compute_fee(state, entry, bundle)
    rejection = check_admission(state, entry, bundle)
    if rejection:
        return get_result(state, entry, rejection)

    admit(state, entry, bundle)
    draft = make_draft(state)
    failure = run_system_leg(state, draft, bundle)
    if failure:
        reason = f"NO:system:{failure}"
    else:
        reason = pay_for_draft(state, draft, entry, bundle)

    if not reason and bundle.is_upload:
        reason = apply_part(state, bundle)
    if not reason and bundle.is_control:
        reason = admit_control(state, read_control(bundle))

    decide(state, entry, Status.ABORT if reason else Status.COMMIT, reason)
    return get_result(state, entry)


def run_system_leg(state: ChainState, draft: Draft, bundle: Bundle) -> FailureReason:
    """Run the only leg of a system item on the draft, and return `<code>@<path>` if it fails (A27)."""
    leg = bundle.legs[0]
    operation = leg.operations[0]
    if operation.name not in (*staking.OPERATIONS, *directory.OPERATIONS):
        return run_on_fee_balances(state, draft, bundle)

    only_conditions = replace(leg, operations=())
    failure = run_on_fee_balances(state, draft, replace(bundle, legs=(only_conditions,)))
    if failure:
        return failure

    balances = draft.fee_balances
    system = state.system_state
    try:
        if operation.name in staking.OPERATIONS:
            draft.burned = draft.staking.run(
                operation, payer=leg.signer, balances=balances, block=state.block, system=system
            )
        else:
            draft.burned = draft.directory.run(operation, leg.signer, balances, system)
    except Revert as revert:
        return f"{revert}@legs[0].operations[0]"
    return NO_FAILURE


def run_on_fee_balances(state: ChainState, draft: Draft, bundle: Bundle) -> FailureReason:
    """Run the conditions and the operation in the VM `system`, whose keys are hex addresses (A27, S7)."""
    balances: State = {address.hex(): amount for address, amount in draft.fee_balances.items() if amount}
    run = run_legs(bundle, rollup=SYSTEM, state=balances, foreign={}, rollups=_SYSTEM_TABLE, block=state.block)
    for key, value in run.writes.items():
        if key.startswith("exit/"):
            draft.bridge[key] = value
        else:
            draft.fee_balances[bytes.fromhex(key)] = int(value)
    return run.rejection


def pay_for_draft(state: ChainState, draft: Draft, entry: LogEntry, bundle: Bundle) -> FailureReason:
    """Keep the draft and set the state fee, or return why its growth aborts the item (A28, B8)."""
    growth = measure_draft(state, draft)
    if not entry.is_forced:
        if growth > state.quotas.get_room(SYSTEM) and not is_exit(state, bundle):
            return "STATE_FULL"
        if is_underpriced(state, bundle, list_paid_state_uses({SYSTEM: growth})):
            return "UNDERPRICED"

        state_fee = compute_state_fee(state, bundle, {SYSTEM: growth})
        if draft.fee_balances[bundle.payer] < state_fee:
            return "STATE_UNFUNDED"
        entry.state_fee = state_fee
        count_use(state, SYSTEM, "state", growth)

    keep_draft(state, draft, growth)
    return NO_FAILURE


def measure_draft(state: ChainState, draft: Draft) -> int:
    """Return the growth of a system item, which is what its draft adds to the system state (A28)."""
    growth = 0
    for account, amount in draft.fee_balances.items():
        if amount and not state.fee_balances.get(account):
            growth += FEE_BALANCE_BYTES

    growth += measure_growth(state.staking.entries, draft.staking.entries)
    growth += measure_growth(state.directory.entries, draft.directory.entries)
    growth += measure_growth({"burned": state.accounts.burned}, {"burned": draft.burned})
    growth += measure(draft.bridge) - measure(state.bridge)
    return growth


def is_exit(state: ChainState, bundle: Bundle) -> bool:
    """Return whether the growth of a system item needs no room (A28d)."""
    operation = bundle.legs[0].operations[0]
    if operation.name == "set_executor":
        return state.directory.is_first_change(operation)

    if operation.name == "set_keys":
        validator = state.staking.validators.get(bundle.payer)
        if validator is None:
            return False
        record = state.staking.keys[staking.list_keys(validator).consensus]
        return record.end_epoch > 0  # The key is, or has been, elected.
    return operation.name in EXIT_OPERATIONS


def keep_draft(state: ChainState, draft: Draft, growth: int) -> None:
    """Apply the changes of a system item that commits, and count their growth (A27, A28)."""
    state.accounts.fee_balances = draft.fee_balances
    state.staking = draft.staking
    state.directory = draft.directory
    state.bridge = draft.bridge
    state.accounts.burned += draft.burned
    state.quotas.sizes[SYSTEM] += growth


def apply_accusation(state: ChainState, accusation: Accusation) -> FailureReason:
    """Slash without a fee and regardless of the state's size, or return why the item is inadmissible (K3)."""
    draft = make_draft(state)
    try:
        draft.burned = draft.staking.slash(accusation, draft.fee_balances, state.block, state.system_state)
    except Revert as revert:
        return "DUPLICATE" if str(revert) == "SLASHED" else "STALE"

    keep_draft(state, draft, measure_draft(state, draft))
    return NO_FAILURE
