"""The EVM rollups of a simulated network, their users and their contracts."""

from collections.abc import Iterable
from hashlib import sha256

from sequencer.protocol.chain.directory import FUNDED_WEI
from sequencer.protocol.chain.genesis import GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.chain.kinds import EVM_VM, GETH_VM, MIN_GAS_PER_SECOND
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.ethereum.vault import VAULT_ADDRESS
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.vault_program import VAULT_PROGRAM
from sequencer_spec.generators.evm_programs import PROGRAMS

USER_KEYS = tuple(sha256(f"evm user {index}".encode()).digest() for index in range(5))
WRAPPING_KEYS = tuple(sha256(f"evm user of wrappers {index}".encode()).digest() for index in range(2))
"""The users whose transactions travel in wrappers (A36)."""
CONDITIONAL_KEY = sha256(b"evm user of conditions").digest()
FUNDED_KEYS = (*USER_KEYS, *WRAPPING_KEYS, CONDITIONAL_KEY)
FORCING_KEY = sha256(b"evm user of the l1").digest()
"""The user who sends all transactions through the L1, in networks that have one."""
EXTERNAL_EVM_ROLLUPS = (9, "evm-x"), (10, "evm-y")
GETH_ROLLUP = 14
ESCROW_ROLLUP = 7
BALANCE = 10**24
"""Each user's initial wei on each rollup."""


def make_evm_rollups(is_funded: bool, has_vault: bool) -> tuple[Rollup, ...]:
    """Return the embedded rollups, whose ids follow the others'. A network with an L1 must start without ether."""
    state = _make_state(FUNDED_KEYS if is_funded else (), vault_wei=0 if has_vault else None)
    return tuple(
        Rollup(rollup, name, EVM_VM, RollupKind.EMBEDDED, state, chain_id=900 + rollup, call_group=1)
        for rollup, name in ((ESCROW_ROLLUP, "evm-a"), (8, "evm-b"))
    )


def make_external_evm_rollups(scheme: SimulatedScheme) -> tuple[Rollup, ...]:
    """Return two rollups with one executor each, which follow the embedded ones."""
    rollups = []
    for number, name in EXTERNAL_EVM_ROLLUPS:
        executors = (GenesisExecutor(f"{name}-a", scheme.make_signer(f"{name}-a").public_key),)
        rollups.append(
            Rollup(
                id=number,
                name=name,
                vm=EVM_VM,
                kind=RollupKind.EXTERNAL,
                state=_make_state(WRAPPING_KEYS, FUNDED_WEI),
                executors=executors,
                chain_id=900 + number,
                gas_per_second=MIN_GAS_PER_SECOND,
            )
        )
    return tuple(rollups)


def make_geth_rollup(scheme: SimulatedScheme) -> Rollup:
    """Return a rollup with three executors, each of which has an execution client."""
    executors = tuple(
        GenesisExecutor(name, scheme.make_signer(name).public_key) for name in ("geth-0", "geth-1", "geth-2")
    )
    return Rollup(
        id=GETH_ROLLUP,
        name="geth",
        vm=GETH_VM,
        kind=RollupKind.EXTERNAL,
        state=_make_state(WRAPPING_KEYS, FUNDED_WEI),
        executors=executors,
        chain_id=900 + GETH_ROLLUP,
        gas_per_second=5_000_000,
    )


def _make_state(funded: Iterable[bytes], vault_wei: int | None) -> tuple[tuple[str, bytes], ...]:
    state = [entry for address, code in PROGRAMS.items() for entry in list_account_entries(address, code=code)]
    state += [entry for key in funded for entry in list_account_entries(get_address(key), BALANCE)]
    if vault_wei is not None:
        state += list_account_entries(VAULT_ADDRESS, vault_wei, VAULT_PROGRAM)
    return tuple(sorted(state))
