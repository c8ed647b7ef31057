"""Generate names and keys for the executors of a new network.

An executor is a full node that also executes one external rollup and signs attestations about it. The genesis lists
each executor's public key under its rollup.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from p2p.addresses import HostPort
from sequencer.api.results.state import DevAccount
from sequencer.node.genesis.accounts import make_stake_accounts
from sequencer.node.genesis.rollups import RollupConfig
from sequencer.node.home.config import ANY_LOOPBACK_PORT
from sequencer.node.home.home import NodeKeys
from sequencer.node.home.member import ExecutorMember, Member, describe_executor
from sequencer.node.home.rollup_keys import RollupKeys
from sequencer.protocol.chain.genesis import GenesisExecutor
from sequencer.protocol.errors import LocalError
from sequencer.protocol.primitives import NAME_PATTERN


@dataclass(frozen=True, slots=True)
class ExecutorConfig:
    """The requested rollup, name and address of an executor."""

    rollup: str
    name: str
    listen: HostPort = ANY_LOOPBACK_PORT


@dataclass(frozen=True, slots=True)
class ExecutorSpec:
    """An executor together with its generated keys."""

    config: ExecutorConfig
    keys: NodeKeys
    owner: DevAccount
    """The account NAME-stake, which owns its seat."""

    @property
    def member(self) -> ExecutorMember:
        """The executor's public description, from which its entry in the genesis is made."""
        return describe_executor(
            self.config.name, self.config.listen, self.keys, self.config.rollup, self.owner.address
        )


def make_default_executors(rollup: RollupConfig) -> tuple[ExecutorConfig, ...]:
    """Name a rollup's executors `ROLLUP-0`, `ROLLUP-1`, ..., which cannot clash with other devnet node names."""
    configs = tuple(ExecutorConfig(rollup.name, f"{rollup.name}-{number}") for number in range(rollup.executors))
    for config in configs:
        if not NAME_PATTERN.match(config.name):
            raise LocalError(f"--rollups: executor name {config.name!r} is too long; shorten the rollup name")
    return configs


def generate_executors(configs: Sequence[ExecutorConfig], derive: Callable[[str], bytes]) -> tuple[ExecutorSpec, ...]:
    """Return the executors sorted by name, as the genesis requires. `derive` maps a label to a 32-byte key seed."""
    return tuple(
        ExecutorSpec(
            config,
            NodeKeys(
                key_sets=(),
                votes=None,
                data=None,
                open=derive(f"{config.name} open"),
                rollup=RollupKeys.for_genesis(
                    executor_key=derive(f"{config.name} executor"), gateway=derive(f"{config.name} gateway")
                ),
            ),
            *make_stake_accounts([config.name], derive),
        )
        for config in sorted(configs, key=lambda config: config.name)
    )


def list_genesis_executors(members: Sequence[Member], rollup: str) -> tuple[GenesisExecutor, ...]:
    """Return the entries of one rollup's executors in the order of the genesis."""
    own = (member for member in members if isinstance(member, ExecutorMember) and member.rollup == rollup)
    return tuple(executor.to_genesis() for executor in sorted(own, key=lambda executor: executor.name))


def check_executor_rollups(members: Sequence[Member], rollups: Collection[str]) -> None:
    """Raise `LocalError` if an executor names none of these rollups."""
    for member in members:
        if isinstance(member, ExecutorMember) and member.rollup not in rollups:
            raise LocalError(f"--executors: unknown rollup {member.rollup!r} for {member.name}; add it to --rollups")
