"""Find the VMs that installed packages publish in the entry point group `sequencer.vms`.

A plug-in is imported only when a rollup names it, so a broken one does not affect networks that do not use it.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import cache, partial
from importlib.metadata import EntryPoints, entry_points

from sequencer.protocol.chain.genesis import Genesis, Plugin, Rollup
from sequencer.protocol.chain.kinds import EVM_VM
from sequencer.protocol.codec import convert
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import BURN, MINT, SEND, validate_name
from sequencer.protocol.native import require_engine
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.builtin import transfer
from sequencer.vm.definition import VMDefinition
from sequencer.vm.extensions.ethereum.engine import RESPONSIVE_WAIT_SECONDS
from sequencer.vm.extensions.ethereum.factory import make_rollup_factory
from sequencer.vm.extensions.ethereum.upstream import Upstream
from sequencer.vm.registry import BUILTIN_VMS, check_version, is_builtin, list_executed, make_vm_factory

ENTRY_POINT_GROUP = "sequencer.vms"


class PluginError(LocalError):
    """A VM is not installed, is ambiguous or does not work."""

    reason = "vm_unavailable"


def load_vm(name: str) -> VMDefinition:
    """Return the built-in or installed VM with this name, or raise `PluginError`."""
    entries = _list_entry_points().select(name=name)
    providers = sorted(entry.dist.name if entry.dist else entry.value for entry in entries)
    if name in BUILTIN_VMS:
        if not providers:
            return BUILTIN_VMS[name]
        providers.append("the sequencer itself")
    if not providers:
        known = ", ".join(sorted({*BUILTIN_VMS, *_list_entry_points().names}))
        raise PluginError(
            f"unknown VM {name!r}; install the package that provides it in the sequencer's environment "
            f"(the available VMs are {known})",
            check="vm.missing",
        )
    if len(providers) > 1:
        raise PluginError(
            f"the VM {name!r} is provided by {' and by '.join(providers)}; uninstall a package or rename its VM",
            check="vm.ambiguous",
        )
    with report_plugin_errors(name):
        return _validate(entries[name].load())


def describe_plugin(name: str) -> Plugin | None:
    """Return what a genesis records about an installed VM, or None if it is built in. Raise `PluginError` otherwise."""
    return None if name in BUILTIN_VMS else load_vm(name).describe()


def load_rollup_vm(rollup: Rollup) -> VMDefinition:
    """Return the VM of an existing rollup. Raise `LocalError` if it is unavailable or has another version."""
    if is_builtin(rollup):
        return BUILTIN_VMS[rollup.vm]
    definition = load_vm(rollup.vm)
    check_version(definition, rollup)
    return definition


def load_node_vms(
    genesis: Genesis, own_external_rollups: Collection[RollupId] = (), upstreams: Collection[Upstream] = ()
) -> dict[str, VMDefinition]:
    """Return the VMs of a node that executes the embedded rollups and `own_external_rollups`, or raise `LocalError`.

    Raises `MissingEngineError` if one of them needs the EVM engine, which this installation does not have yet.
    """
    # A node must keep voting while another thread computes an expensive precompile.
    evm = VMDefinition(
        make_factory=partial(make_rollup_factory, wait_seconds=RESPONSIVE_WAIT_SECONDS, upstreams=upstreams)
    )
    vms = {**BUILTIN_VMS, EVM_VM: evm}
    for rollup in list_executed(genesis, own_external_rollups):
        if rollup.supports.needs_engine:
            require_engine(f"the rollup {rollup.name}")
        elif rollup.plugin is not None:
            vms[rollup.vm] = load_rollup_vm(rollup)
            with report_plugin_errors(rollup.vm):
                make_vm_factory(vms[rollup.vm], rollup, genesis)(StateTree())
    if genesis.registration.accounts != () and genesis.registration.gas_per_second:
        # Otherwise the first such rollup would stop this node.
        require_engine("a network on which EVM rollups can register")
    return vms


def find_standard_operations(rollup: Rollup) -> set[str]:
    """Return the built-in operations that the rollup offers, or none if its VM is unavailable in this environment."""
    try:
        operations = load_rollup_vm(rollup).operations
    except LocalError:
        return set()
    return {name for name, function in BUILTIN_VMS["amm"].operations.items() if operations.get(name) is function}


def list_own_operations(rollup: Rollup) -> set[str]:
    """Return the operations that a rollup's plug-in defines itself. Raise `LocalError` if it is unavailable."""
    if rollup.plugin is None:
        return set()
    return set(load_rollup_vm(rollup).operations) - find_standard_operations(rollup)


@contextmanager
def report_plugin_errors(name: str) -> Iterator[None]:
    """Convert any exception from the code of the named VM into a one-line `PluginError`."""
    try:
        yield
    except (Exception, SystemExit) as error:
        detail = " ".join(f"{type(error).__name__}: {error}".split())
        raise PluginError(f"the VM {name!r} is broken ({detail}); fix or reinstall it", check="vm.broken") from error


@cache
def _list_entry_points() -> EntryPoints:
    return entry_points(group=ENTRY_POINT_GROUP)


def _validate(definition: object) -> VMDefinition:
    if not isinstance(definition, VMDefinition):
        raise TypeError(f"its entry point must name a sequencer.vm.VMDefinition, not a {type(definition).__name__}")
    convert(definition.describe(), Plugin, "definition")
    for name, function in definition.operations.items():
        validate_name(name, f"operations[{name!r}]")
        if not callable(function):
            raise TypeError(f"operations[{name!r}] must be a function")
        # Validators account for these operations by name, without executing them (A19, A20, A24).
        if name in (BURN, MINT, SEND) and function is not transfer.OPERATIONS[name]:
            raise ValueError(f"the operation name {name!r} is reserved for the built-in operation")
    if unknown := set(definition.dynamic_operations) - set(definition.operations):
        raise ValueError(f"dynamic_operations: {min(unknown)!r} is not an operation")
    return definition
