"""The optimistic rollup of a simulated network, and the settings that a seed draws for it."""

import random
from collections.abc import Iterable, Sequence
from dataclasses import replace
from hashlib import sha256

from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.chain.kinds import EVM_VM, MIN_GAS_PER_SECOND, Security, find_kind
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.primitives import Address, RollupId, StateValue
from sequencer.testing.simulation.allocation import FEE_BALANCE, make_state
from sequencer.testing.simulation.evm.allocation import BALANCE
from sequencer.testing.simulation.reference import PLUGIN_VM
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.vms import VMS
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT, PROGRAMS, WITHDRAWAL_PROGRAM

OPTIMISTIC_ROLLUP: RollupId = 11
SEATS = ("omega-0", "omega-1", "omega-2")
"""The names of the rollup's executors. The first two may be dishonest."""
WATCHER = "omega watcher"
"""The name of the key of a further executor, which has no seat."""
ACCOMPLICE = "omega accomplice"
"""The name of a rich account that raises the price of uploads for dishonest seats."""
USER_KEYS = tuple(sha256(f"user of the optimistic rollup {index}".encode()).digest() for index in range(2))
PAYEE = b"\x77" * 20
"""The L1 address of all withdrawals, including forged ones."""
WINDOWS_MS = (12_000, 12_000, 20_000, 30_000)
BOND = 10**7
DEPOSIT = 10**6


def add_optimistic_rollup(
    genesis: Genesis, rng: random.Random, scheme: SimulatedScheme, accounts: Sequence[Address], allows_evm: bool
) -> Genesis:
    """Return the genesis with an optimistic rollup of a random VM, its parameters and its executors' fee balances."""
    # Ether can leave an EVM rollup only if there is an L1, so those seeds choose one more often.
    vm = rng.choice(("transfer", PLUGIN_VM, *(EVM_VM,) * allows_evm * (1 if genesis.l1 is None else 2)))
    keys = [scheme.make_signer(name).public_key for name in (*SEATS, WATCHER)]
    is_ethereum = find_kind(vm, True, Security.OPTIMISTIC).is_ethereum
    state: Iterable[tuple[str, int | bytes]]
    if is_ethereum:
        state = _make_evm_state(genesis.l1 is None)
    else:
        state = make_state(vm.replace(PLUGIN_VM, "amm"), accounts)
    rollup = Rollup(
        id=OPTIMISTIC_ROLLUP,
        name="omega",
        vm=vm,
        kind=RollupKind.EXTERNAL,
        state=tuple(sorted(state)),
        executors=tuple(map(GenesisExecutor, SEATS, keys, strict=False)),
        chain_id=900 + OPTIMISTIC_ROLLUP if is_ethereum else 0,
        plugin=VMS[vm].describe() if vm == PLUGIN_VM else None,
        gas_per_second=MIN_GAS_PER_SECOND,
        security=Security.OPTIMISTIC,
    )
    parameters = replace(genesis.parameters, challenge_ms=rng.choice(WINDOWS_MS))
    balances = [(key, FEE_BALANCE) for key in keys]
    balances.append((scheme.make_signer(ACCOMPLICE).public_key, 100 * FEE_BALANCE))
    return replace(
        genesis,
        rollups=(*genesis.rollups, rollup),
        fee_balances=tuple(sorted((*genesis.fee_balances, *balances))),
        parameters=replace(parameters, executor_bond=BOND, upload_deposit=DEPOSIT),
    )


def _make_evm_state(is_funded: bool) -> list[tuple[str, StateValue]]:
    state: list[tuple[str, StateValue]] = [*list_account_entries(WITHDRAWALS_ADDRESS, code=WITHDRAWAL_PROGRAM)]
    state += list_account_entries(MARKER_CONTRACT, code=PROGRAMS[MARKER_CONTRACT])
    if is_funded:
        for key in USER_KEYS:
            state += list_account_entries(get_address(key), BALANCE)
    return state
