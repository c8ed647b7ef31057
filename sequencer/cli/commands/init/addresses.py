"""Parse the names and addresses of nodes in the options of `init`."""

from collections.abc import Sequence
from itertools import combinations
from typing import TYPE_CHECKING

from sequencer.api.usage import CommandError

if TYPE_CHECKING:
    from p2p.addresses import HostPort
    from sequencer.node.genesis.executors import ExecutorConfig

PORTS_PER_VALIDATOR = 4
"""Consecutive ports for votes, bulk data, public peers and RPC."""


def parse_host_port(source: str, text: str, port_count: int = 1, *, is_dialed: bool = True) -> HostPort:
    """Parse HOST:PORT with room for `port_count` ports, or raise a `CommandError` that names `source`."""
    from p2p.addresses import HostPort

    try:
        address = HostPort.parse(text)
        address.check(port_count, is_dialed=is_dialed)
    except ValueError as error:
        raise CommandError(f"{source}: {error}") from None
    return address


def parse_validators(text: str) -> dict[str, HostPort]:
    """Parse `a=10.0.0.1:21000,b=...`. Raise `CommandError` for an invalid entry or clashing names or ports."""
    validators = [parse_member(entry) for entry in text.split(",")]
    check_names("--validators", [name for name, _ in validators])
    for (name, left), (other, right) in combinations(validators, 2):
        if left.host == right.host and abs(left.port - right.port) < PORTS_PER_VALIDATOR:
            raise CommandError(f"--validators: ports of {name} and {other} overlap; each uses PORT..PORT+3")
    return dict(validators)


def check_names(option: str, names: Sequence[str]) -> None:
    """Require names that can serve as distinct subdirectories of the network's directory."""
    from sequencer.node.genesis.files import ACCOUNTS_DIRECTORY

    for name in names:
        if name == ACCOUNTS_DIRECTORY or names.count(name) > 1:
            raise CommandError(f"{option}: the name {name!r} is already in use; choose another")


def parse_member(entry: str, option: str = "--validators", *, is_validator: bool = True) -> tuple[str, HostPort]:
    """Parse NAME=HOST:PORT. Others dial a validator at its address, whereas an executor only listens on its own."""
    from sequencer.protocol.primitives import NAME_PATTERN

    name, _, address = entry.partition("=")
    if not NAME_PATTERN.match(name) or not address:
        raise CommandError(f"{option} {entry!r}: expected NAME=HOST:PORT with a name from [a-z0-9-]")
    port_count = PORTS_PER_VALIDATOR if is_validator else 1
    return name, parse_host_port(f"{option} {entry!r}", address, port_count, is_dialed=is_validator)


def parse_executor(entry: str) -> ExecutorConfig:
    """Parse an entry of `--executors`, or raise `CommandError`."""
    from sequencer.node.genesis.executors import ExecutorConfig
    from sequencer.protocol.primitives import NAME_PATTERN

    rollup, _, node = entry.partition("=")
    name, _, address = node.partition("@")
    if not NAME_PATTERN.match(rollup) or not NAME_PATTERN.match(name):
        raise CommandError(f"--executors {entry!r}: expected ROLLUP=NAME[@HOST:PORT] with names from [a-z0-9-]")
    if not address:
        return ExecutorConfig(rollup, name)
    return ExecutorConfig(rollup, name, parse_host_port(f"--executors {entry!r}", address, is_dialed=False))
