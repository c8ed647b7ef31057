"""The two steps of `init` that each operator runs alone when a genesis is assembled from public keys.

The first generates a node's keys and their description. The second adds the finished genesis to that home.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from sequencer.cli.common import CommandError
from sequencer.protocol.errors import VerificationError

if TYPE_CHECKING:
    from p2p.addresses import HostPort
    from sequencer.execution.continuation.export import VerifiedExport
    from sequencer.node.home.config import NodeConfig
    from sequencer.node.home.member import Member
    from sequencer.protocol.chain.genesis import Genesis

MEMBERS_FILE = "members.json"
FULL_NODE_RPC_PORT = 8_700
RPC_PORT_OFFSET = 3


def create_member(
    home: Path, name: str, address: HostPort, account: bytes | None, rollup: str | None, passphrase: bytes | None
) -> dict[str, object]:
    """Generate the keys of an executor of `rollup`, or else of a validator whose stake belongs to `account`."""
    from sequencer.node.home.home import MEMBER_FILE, NodeKeys, write_keys
    from sequencer.node.home.member import describe_executor, describe_validator, write_members
    from sequencer.testing.devnet.network import make_validator_keys

    member: Member
    if rollup is not None:
        keys = NodeKeys((), None, None, secrets.token_bytes(32), secrets.token_bytes(32))
        member = describe_executor(name, address, keys, rollup)
    else:
        assert account is not None
        keys = make_validator_keys(secrets.token_bytes(32), name)
        member = describe_validator(name, address, keys, account)
    write_keys(home, keys, passphrase)
    write_members(home / MEMBER_FILE, [member])
    return {"home": str(home), "member": str(home / MEMBER_FILE), "public_key": "0x" + member.public_key.hex()}


def make_settings(members: Sequence[Member], overrides: Mapping[str, object]) -> list[NodeConfig]:
    """Return the settings of the validators, followed by the executors."""
    from p2p.addresses import HostPort
    from sequencer.node.home.config_file import override
    from sequencer.node.home.member import ExecutorMember, ValidatorMember
    from sequencer.testing.devnet.configs import make_member_configs

    addresses = {each.name: HostPort.parse(each.address) for each in members if isinstance(each, ValidatorMember)}
    executors = [each for each in members if isinstance(each, ExecutorMember)]
    rpc_ports = [address.port + RPC_PORT_OFFSET for address in addresses.values()]
    rpc_ports += range(FULL_NODE_RPC_PORT, FULL_NODE_RPC_PORT + len(executors))
    return [
        override(node, {"rpc.listen": HostPort("127.0.0.1", port), **overrides})
        for node, port in zip(make_member_configs(addresses, executors), rpc_ports, strict=True)
    ]


def join_genesis(
    home: Path, genesis_file: Path, overrides: Mapping[str, object], read_export: Callable[[], VerifiedExport]
) -> dict[str, object]:
    """Complete a home that has only keys. `read_export` verifies the export that a continuation must follow from."""
    from sequencer.api.genesis_file import read_genesis
    from sequencer.execution.continuation.inheritance import verify_continuation
    from sequencer.node.home.home import MEMBER_FILE, complete_home
    from sequencer.node.home.member import read_members
    from sequencer.vm.discovery import load_node_vms

    if not (home / MEMBER_FILE).is_file():
        remedy = "pass --full-node or --candidate to join, or --keys first to become a member of a new genesis"
        raise CommandError(f"--genesis: {home} has no {MEMBER_FILE}; {remedy}")
    genesis, own = read_genesis(genesis_file), read_members([home / MEMBER_FILE])[0]
    members = read_members([genesis_file.with_name(MEMBERS_FILE)])
    if own not in members or not all(_is_listed(member, genesis) for member in members):
        problem = f"{genesis_file} and {MEMBERS_FILE} must list {own.name} exactly as in {MEMBER_FILE}"
        raise VerificationError(f"{problem}, and agree on all other members", check="member.missing")
    state = None if genesis.predecessor is None else verify_continuation(genesis, read_export(), load_node_vms)
    config = next(each for each in make_settings(members, overrides) if each.name == own.name)
    complete_home(home, config, genesis, inherited_state=state)
    return {**describe_genesis(genesis), "home": str(home), "rpc": str(config.rpc.listen)}


def _is_listed(member: Member, genesis: Genesis) -> bool:
    from dataclasses import replace

    from sequencer.node.home.member import ValidatorMember

    if isinstance(member, ValidatorMember):
        return member.to_genesis() in (replace(each, power=1) for each in genesis.validators)
    return any(each.name == member.rollup and member.to_genesis() in each.executors for each in genesis.rollups)


def describe_genesis(genesis: Genesis) -> dict[str, object]:
    """Return what the operators should compare before they start a network."""
    unit, predecessor = genesis.parameters.stake_unit, genesis.predecessor
    return {
        "chain_id": "0x" + genesis.chain_id.hex(),
        "evm_chain_ids": {rollup.name: rollup.chain_id for rollup in genesis.rollups if rollup.chain_id},
        "stakes": {validator.name: validator.power * unit for validator in genesis.validators},
        "staking": "open" if genesis.allowed_validators is None else "closed",
        **({} if genesis.l1 is None else {"contract": "0x" + genesis.l1.contract.hex()}),
        **({} if predecessor is None else {"continues": f"0x{predecessor.chain_id.hex()} at {predecessor.height}"}),
    }
