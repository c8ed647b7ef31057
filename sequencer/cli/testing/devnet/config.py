"""Turn the options of `sequencer devnet` into the configuration of a network and of its nodes."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from sequencer.api.typed_addresses import is_ethereum_address
from sequencer.cli.common import reject_options
from sequencer.cli.testing.devnet.options import DevnetOptions
from sequencer.node.genesis.rollups import EVM_ROLLUPS, parse_rollups
from sequencer.testing.devnet.accounts import FundedAccounts
from sequencer.testing.devnet.directory import RunOptions, check_genesis_options, is_devnet
from sequencer.testing.devnet.forks import parse_fork_options
from sequencer.testing.devnet.network import DevnetConfig, add_evm_rollups, choose_default_rollups

DEFAULT_VALIDATORS = 4


def choose_config(options: DevnetOptions, directory: Path) -> DevnetConfig:
    """Return the configuration of the devnet in `directory`, or of a new one if there is none.

    Raises:
        LocalError: An option is invalid, or does not suit that network.
    """
    config = _make_config(options)
    if is_devnet(directory):
        config = _read_matching_config(options, config, directory)
    _reject_unsupported_options(options, config)
    return config


def make_run_options(options: DevnetOptions, config: DevnetConfig, warn: Callable[[str], None]) -> RunOptions:
    """Return what this start changes in the settings of the nodes."""
    nodes = options.nodes
    return RunOptions(
        port=nodes.port,
        evm_port=nodes.evm_port,
        is_gossip_enabled=nodes.gossip,
        disabled_lanes=tuple(nodes.disabled_lanes),
        full_nodes=nodes.full_nodes,
        behaviours=tuple(nodes.behaviours),
        retain_heights=nodes.retain,
        mutant=nodes.mutant,
        host=nodes.host,
        allowed_origins=tuple(origin.lower().rstrip("/") for origin in nodes.allowed_origins),
        clients=tuple(nodes.clients),
        settings=tuple(nodes.settings),
        forks=parse_fork_options(options.chains.fork or (), options.chains.fork_block or (), config.rollups),
        is_temporary=options.home is None,
        warn=warn,
    )


def _make_config(options: DevnetOptions) -> DevnetConfig:
    network = options.network
    default_validators = len(network.powers) or DEFAULT_VALIDATORS
    mnemonic = network.mnemonic and " ".join(network.mnemonic.split())
    funding: dict[str, Any] = {"mnemonic": mnemonic, "count": network.accounts, "ether": network.balance}
    return DevnetConfig(
        validators=default_validators if network.validators is None else network.validators,
        rollups=_choose_rollups(options),
        seed=network.seed,
        allocations=network.allocations,
        state_files=network.state_files,
        parameters=network.list_parameters(),
        accounts=FundedAccounts(**{name: value for name, value in funding.items() if value is not None}),
        l1=network.l1,
        freeze_delay=network.freeze_delay,
        powers=network.powers,
        profile=network.profile or "development",
        base_fee=options.chains.base_fee,
        code_size_limit=options.chains.max_code_bytes,
    )


def _choose_rollups(options: DevnetOptions) -> str:
    """Return the rollups of a new network. Without `--rollups`, any option for EVM chains implies `--evm`."""
    network = options.network
    if network.rollups is not None:
        return add_evm_rollups(network.rollups) if network.evm else network.rollups
    rollups = choose_default_rollups(is_gossip_enabled=options.nodes.gossip is not False)
    evm_options = [*options.chains, network.mnemonic, network.accounts, network.balance, options.nodes.evm_port]
    has_evm_option = any(value is not None for value in evm_options)
    if network.evm or has_evm_option or _names_evm_rollups(network.allocations, network.state_files):
        return add_evm_rollups(rollups)
    return rollups


def _names_evm_rollups(allocations: Sequence[str], state_files: Sequence[str]) -> bool:
    """Return whether an `--alloc` or a `--genesis-state` concerns the chains that `--evm` adds."""
    evm_names = {rollup.name for rollup in parse_rollups(EVM_ROLLUPS)}
    has_address = any(is_ethereum_address(entry.partition(",")[0]) for entry in allocations)
    return has_address or any(entry.partition("=")[0] in evm_names for entry in state_files)


def _read_matching_config(options: DevnetOptions, requested: DevnetConfig, directory: Path) -> DevnetConfig:
    """Return a stored configuration. It must agree with `requested` in each option that the user has given."""
    network = options.network
    return check_genesis_options(
        directory=directory,
        validators=network.validators,
        powers=network.powers,
        rollups=None if network.rollups is None else requested.rollups,
        evm=network.evm,
        seed=network.seed,
        allocations=network.allocations,
        state_files=network.state_files,
        parameters=requested.parameters,
        l1=network.l1,
        freeze_delay=network.freeze_delay,
        profile=network.profile,
        mnemonic=None if network.mnemonic is None else requested.accounts.mnemonic,
        accounts=network.accounts,
        balance=network.balance,
        base_fee=requested.base_fee,
        code_size_limit=requested.code_size_limit,
    )


def _reject_unsupported_options(options: DevnetOptions, config: DevnetConfig) -> None:
    if not config.is_development:
        reject_options("requires --profile development", **options.chains._asdict())
    if not any(rollup.supports.controls for rollup in parse_rollups(config.rollups)):
        reject_options("requires an embedded EVM rollup; add --evm", **options.chains._asdict())
    if config.l1 is None:
        reject_options("requires --l1", freeze_delay=options.network.freeze_delay)
    else:
        reject_options("cannot be used with --l1, whose deposits must back all ether", fork=options.chains.fork)
