"""Parse the `--rollups` option, a list of `NAME[:VM][:OPTION=VALUE]...` entries.

By default a rollup is embedded, and every validator executes it. With `executors=N` it is external, and N dedicated
nodes execute it and attest to the results. The VM `data` orders opaque entries without executing them. The VMs
`evm` and `geth` execute Ethereum transactions. With `security=optimistic` or `security=validity`, value leaves an
external rollup only after a challenge window or a proof.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import count

from sequencer.protocol.chain.genesis import (
    DATA_VM,
    EVM_VM,
    GETH_VM,
    MAX_CALL_GROUP,
    MAX_CHAIN_ID,
    MAX_EXECUTORS,
    MAX_GAS_PER_SECOND,
    MIN_GAS_PER_SECOND,
    NAME_PATTERN,
    PAYMENT_VM,
    Security,
)
from sequencer.protocol.errors import LocalError
from sequencer.protocol.parameters import MAX_STATE_BYTES

MAX_ROLLUPS = 64
ROLLUPS_WITHOUT_ENGINE = "alpha,beta,gamma"
"""The default of a devnet whose installation lacks the EVM engine."""
DEFAULT_ROLLUPS = f"{ROLLUPS_WITHOUT_ENGINE},evm-a:evm,evm-b:evm"
DEFAULT_VM_BY_ROLLUP = {"alpha": "transfer", "beta": "amm", "gamma": "key_value"}
DEFAULT_VM = "transfer"
MAX_LOCAL_EXECUTORS = 32
"""Limit on the total number of executors across all rollups."""
FIRST_CHAIN_ID = 901
"""A devnet numbers its Ethereum rollups from here."""
REGISTRATION_BYTES = 64 << 20
"""The default quotas leave this much to the embedded rollups that register later."""
MAX_DEFAULT_STATE_QUOTA = 128 << 20
ETHEREUM_VMS = (EVM_VM, GETH_VM)
DEFAULT_CALL_GROUP = 1
DEFAULT_GAS_PER_SECOND = 15_000_000
SYNTAX = (
    "NAME[:VM][:executors=N][:security=optimistic|validity][:chain_id=N][:state_quota=BYTES][:call_group=N]"
    "[:gas_per_second=N]"
)
_OPTION_RANGES = {
    "executors": (1, MAX_EXECUTORS),
    "chain_id": (1, MAX_CHAIN_ID),
    "state_quota": (1, MAX_STATE_BYTES),
    "call_group": (0, MAX_CALL_GROUP),
    "gas_per_second": (MIN_GAS_PER_SECOND, MAX_GAS_PER_SECOND),
}


@dataclass(frozen=True, slots=True)
class RollupConfig:
    """One entry of the `--rollups` option."""

    name: str
    vm: str
    executors: int = 0
    """Number of executors, or 0 for an embedded rollup."""
    chain_id: int = 0
    """The EIP-155 chain id of an Ethereum rollup."""
    state_quota: int = 0
    """The size in bytes at which an embedded rollup's state stops growing, or 0 for `divide_state_quota` to choose."""
    call_group: int = 0
    """The call group of an embedded EVM rollup, or 0 for none."""
    gas_per_second: int = 0
    """The gas that an external Ethereum rollup or a secured one admits per second."""
    security: Security = Security.ATTESTED


def parse_rollups(text: str, chain_ids: Iterable[int] | None = None) -> tuple[RollupConfig, ...]:
    """Parse the option's value. Raise `LocalError` if it is invalid.

    Ethereum rollups that name no chain id take theirs from the endless `chain_ids`, or else from those of a devnet.
    """
    rollups = tuple(_parse_rollup(part) for part in text.split(","))
    if len({rollup.name for rollup in rollups}) != len(rollups):
        raise LocalError(f"--rollups {text}: duplicate rollup name")
    if len(rollups) > MAX_ROLLUPS:
        raise LocalError(f"--rollups: expected at most {MAX_ROLLUPS} rollups, got {len(rollups)}")
    if sum(rollup.executors for rollup in rollups) > MAX_LOCAL_EXECUTORS:
        raise LocalError(f"--rollups: expected at most {MAX_LOCAL_EXECUTORS} executors in total")
    chosen = [rollup.chain_id for rollup in rollups if rollup.chain_id]
    if len(set(chosen)) != len(chosen):
        raise LocalError(f"--rollups {text}: duplicate chain_id")
    free = (chain_id for chain_id in chain_ids or count(FIRST_CHAIN_ID) if chain_id not in chosen)
    return tuple(
        replace(rollup, chain_id=next(free)) if rollup.vm in ETHEREUM_VMS and not rollup.chain_id else rollup
        for rollup in rollups
    )


def divide_state_quota(rollups: Sequence[RollupConfig], system_quota: int) -> list[int]:
    """Return each rollup's quota. Those that have state and name none share what a snapshot has left (A28)."""
    sharing = [each for each in rollups if not (each.state_quota or each.executors or each.vm == DATA_VM)]
    left = MAX_STATE_BYTES - system_quota - sum(each.state_quota for each in rollups)
    if left < len(sharing):
        limit = MAX_STATE_BYTES - system_quota
        raise LocalError(f"--rollups: the embedded rollups have {limit} bytes in total; lower a state_quota")
    share = min(
        MAX_DEFAULT_STATE_QUOTA, max(left - REGISTRATION_BYTES, left // 2, len(sharing)) // max(1, len(sharing))
    )
    return [share if each in sharing else each.state_quota for each in rollups]


def _parse_rollup(part: str) -> RollupConfig:
    name, *options = part.split(":")
    if not NAME_PATTERN.match(name):
        raise LocalError(f"--rollups {part}: names must start with a letter and have 1..32 characters from [a-z0-9-]")
    has_vm = options and not options[0].startswith((*_OPTION_RANGES, "security"))
    vm = options.pop(0) if has_vm else DEFAULT_VM_BY_ROLLUP.get(name, DEFAULT_VM)
    settings = [option for option in options if option.startswith("security=")]
    numbers = dict(_parse_option(part, option) for option in options if option not in settings)
    if len(numbers) + bool(settings) < len(options):
        raise LocalError(f"--rollups {part}: an option is repeated")
    if vm == EVM_VM and "executors" not in numbers:
        numbers.setdefault("call_group", DEFAULT_CALL_GROUP)
    elif "call_group" in numbers:
        raise LocalError(f"--rollups {part}: only embedded EVM rollups can call each other; remove call_group")
    security = _parse_security(part, settings[0], vm, "executors" in numbers) if settings else Security.ATTESTED
    if security is not Security.ATTESTED:
        numbers.setdefault(
            "gas_per_second", MIN_GAS_PER_SECOND
        )  # Faulty executors must not be able to outrun a watcher (W4).
    elif vm in ETHEREUM_VMS and "executors" in numbers:
        numbers.setdefault("gas_per_second", DEFAULT_GAS_PER_SECOND)
    elif "gas_per_second" in numbers:
        problem = "only external Ethereum rollups and secured ones have a gas rate"
        raise LocalError(f"--rollups {part}: {problem}; remove gas_per_second")
    config = RollupConfig(name, vm, security=security, **numbers)
    if config.executors and vm == DATA_VM:
        raise LocalError(f"--rollups {part}: a data rollup has nothing to execute; remove executors={config.executors}")
    if vm == GETH_VM and not config.executors:
        raise LocalError(f"--rollups {part}: only executors can run an execution client; add :executors=N")
    if config.chain_id and vm not in ETHEREUM_VMS:
        raise LocalError(f"--rollups {part}: only the VMs {EVM_VM} and {GETH_VM} have a chain_id")
    if config.state_quota and (config.executors or vm == DATA_VM):
        raise LocalError(f"--rollups {part}: validators hold no state of this rollup; remove state_quota")
    return config


def _parse_security(part: str, option: str, vm: str, has_executors: bool) -> Security:
    try:
        security = Security(option.removeprefix("security="))
    except ValueError:
        raise LocalError(f"--rollups {part}: expected security={'|'.join(each.value for each in Security)}") from None
    if not has_executors:
        raise LocalError(f"--rollups {part}: validators run an embedded rollup themselves; add :executors=N")
    if security is not Security.ATTESTED and vm == GETH_VM:
        raise LocalError(f"--rollups {part}: validators cannot replay an execution client; use the VM {EVM_VM}")
    if security is Security.VALIDITY and vm != PAYMENT_VM:
        raise LocalError(f"--rollups {part}: proofs cover only the VM {PAYMENT_VM}; use security=optimistic")
    return security


def _parse_option(part: str, option: str) -> tuple[str, int]:
    name, _, value = option.partition("=")
    if name not in _OPTION_RANGES:
        raise LocalError(f"--rollups {part}: expected {SYNTAX}")
    lowest, highest = _OPTION_RANGES[name]
    if not value.isdecimal() or len(value) > 20 or not lowest <= int(value) <= highest:
        raise LocalError(f"--rollups {part}: expected {name}=N with N in {lowest}..{highest}")
    return name, int(value)
