"""The options of `sequencer devnet` in groups. An option that was not given is None or empty."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from sequencer.cli.common import reject_options
from sequencer.protocol.ethereum.chain_settings import MAX_CODE_LIMIT

if TYPE_CHECKING:
    from sequencer.testing.devnet.profile import Profile


class NetworkOptions(NamedTuple):
    """The options that determine the genesis, which a resumed devnet cannot change."""

    validators: int | None
    powers: tuple[int, ...]
    rollups: str | None
    evm: bool
    seed: int | None
    profile: Profile | None
    allocations: tuple[str, ...]
    state_files: tuple[str, ...]
    parameters: tuple[str, ...]
    epoch_seconds: float | None
    l1: str | None
    freeze_delay: int | None
    mnemonic: str | None
    accounts: int | None
    balance: int | None

    def list_parameters(self) -> tuple[str, ...]:
        """Return the entries of `--param`, followed by the one that `--epoch-seconds` stands for."""
        if self.epoch_seconds is None:
            return self.parameters
        return (*self.parameters, f"epoch_ms={self.epoch_seconds * 1000:.0f}")


class ChainOptions(NamedTuple):
    """The options that need an embedded EVM rollup with test controls. Each is None if it was not given."""

    fork: Sequence[str] | None
    fork_block: Sequence[str] | None
    block_time: float | None
    no_mining: bool | None
    timestamp_interval: int | None
    base_fee: int | None
    code_size_limit: int | None
    disable_code_size_limit: bool | None

    @property
    def max_code_bytes(self) -> int | None:
        return MAX_CODE_LIMIT if self.disable_code_size_limit else self.code_size_limit

    def check(self) -> None:
        """Raise `CommandError` if two of the options contradict each other."""
        if self.disable_code_size_limit:
            reject_options("cannot be used with --disable-code-size-limit", code_size_limit=self.code_size_limit)
        if self.no_mining:
            reject_options("cannot be used with --no-mining", block_time=self.block_time)

    def make_controls(self) -> dict[str, float]:
        """Return the argument of each RPC method that the supervisor calls once the chains are up."""
        arguments = {
            "evm_setIntervalMining": 0 if self.no_mining else self.block_time,
            "anvil_setBlockTimestampInterval": self.timestamp_interval,
        }
        return {method: value for method, value in arguments.items() if value is not None}


class NodeOptions(NamedTuple):
    """The options for the nodes, which can change with each start."""

    full_nodes: int
    port: int | None
    evm_port: int | None
    host: str | None
    allowed_origins: Sequence[str]
    gossip: bool | None
    retain: int | None
    settings: Sequence[str]
    behaviours: Sequence[str]
    disabled_lanes: Sequence[str]
    mutant: str
    commands: Sequence[str]
    """The entries of `--node`."""
    clients: Sequence[str]


class DevnetOptions(NamedTuple):
    """All options of the command."""

    network: NetworkOptions
    chains: ChainOptions
    nodes: NodeOptions
    home: Path | None
    l1_key: bytes | None
    ready_file: Path | None
    stop_when_stdin_closes: bool
    as_json: bool

    def check_virtual_time(self) -> None:
        """Raise `NeedsRealProcessesError` if an option needs another program."""
        from sequencer.testing.devnet.errors import NeedsRealProcessesError

        values = {
            "--l1": self.network.l1,
            "--fork": self.chains.fork,
            "--client": self.nodes.clients,
            "--node": self.nodes.commands,
        }
        for option, value in values.items():
            if value:
                raise NeedsRealProcessesError(option)
