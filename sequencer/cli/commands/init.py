"""The `init` command, which creates a new network, or a full node or candidate validator for an existing one.

Each node gets a home: a directory with its keys, its settings and a copy of the genesis.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple

from typer import Option

from sequencer.api.keys import read_passphrase
from sequencer.api.l1_urls import make_absolute
from sequencer.cli.commands.exports import ExportFile, ExportTrust, Predecessor, read_export
from sequencer.cli.commands.joining import RunningNetwork, fetch_network, read_network
from sequencer.cli.commands.members import (
    FULL_NODE_RPC_PORT,
    MEMBERS_FILE,
    create_member,
    describe_genesis,
    join_genesis,
    make_settings,
)
from sequencer.cli.commands.registration_options import (
    AllowRegistrant,
    OpenCallGroup,
    OpenRegistration,
    RegisteredGas,
    RegisteredPlaces,
    RegisteredState,
    RegistrationOptions,
)
from sequencer.cli.common import (
    Allocations,
    Archive,
    CommandError,
    FreezeDelay,
    GenesisParameters,
    JsonFlag,
    L1Key,
    PassphraseFile,
    Retain,
    RetainBytes,
    Rollups,
    StateFiles,
    reject_options,
)
from sequencer.cli.help import GENESIS_SECTION, L1_SECTION
from sequencer.cli.keyring import resolve_address, resolve_allocation
from sequencer.cli.output import print_diagnostic, print_result
from sequencer.cli.sending.evm import parse_address, parse_key
from sequencer.protocol.errors import LocalError

if TYPE_CHECKING:
    from p2p.addresses import HostPort
    from sequencer.execution.continuation.export import VerifiedExport
    from sequencer.node.genesis.executors import ExecutorConfig
    from sequencer.node.genesis.network import GenesisOptions, NetworkSpec
    from sequencer.node.home.member import Member
    from sequencer.protocol.chain.genesis import Genesis

PORTS_PER_VALIDATOR = 4
"""Consecutive ports for votes, bulk data, public peers and RPC."""
JOINING_SECTION = "Joining an existing network"
MEMBERS_SECTION = "Assembling a genesis without sharing secrets"


class _L1Options(NamedTuple):
    url: str
    key: bytes
    freeze_delay: int | None
    recovery_address: bytes
    as_json: bool


class _StakingOptions(NamedTuple):
    allowed: Sequence[bytes] | None
    stake: int | None


class _NewNetwork(NamedTuple):
    """The options that determine a genesis without a predecessor, apart from its members."""

    name: str
    rollups: str | None
    allocations: Sequence[str]
    state_files: Sequence[str]
    parameters: Sequence[str]
    staking: _StakingOptions
    registration: RegistrationOptions

    def make_config(self) -> GenesisOptions:
        from sequencer.node.genesis.network import GenesisOptions, draw_chain_ids
        from sequencer.node.genesis.overrides import describe_ignored_fields
        from sequencer.node.genesis.rollups import DEFAULT_ROLLUPS, parse_rollups

        rollups = parse_rollups(DEFAULT_ROLLUPS if self.rollups is None else self.rollups, draw_chain_ids())
        for warning in describe_ignored_fields(self.state_files, rollups):
            print_diagnostic(f"warning: {warning}", "yellow")
        allocations = list(map(resolve_allocation, self.allocations))
        return GenesisOptions(
            self.name,
            rollups,
            allocations,
            self.state_files,
            self.parameters,
            registration=self.registration.make_rules(),
        )

    def add_stakes(self, genesis: Genesis) -> Genesis:
        from sequencer.node.genesis.stakes import set_stakes

        keeps_unit = any(entry.startswith("stake_unit=") for entry in self.parameters)
        return set_stakes(genesis, *self.staking, keeps_unit=keeps_unit)


def init(
    home: Annotated[Path, Option(metavar="DIR", help="Directory to create.")],
    validators: Annotated[
        str | None,
        Option(
            metavar="LIST",
            help="Comma-separated NAME=HOST:PORT entries, as others dial them. Each uses PORT to PORT+3.",
        ),
    ] = None,
    rollups: Rollups = None,
    alloc: Allocations = None,
    genesis_state: StateFiles = None,
    param: GenesisParameters = None,
    allow_validator: Annotated[
        list[str] | None,
        Option(
            metavar="ACCOUNT",
            rich_help_panel=GENESIS_SECTION,
            help="Address or key of a stake account that may join the validators. Repeatable.",
        ),
    ] = None,
    open_staking: Annotated[
        bool,
        Option(
            "--open-staking",
            rich_help_panel=GENESIS_SECTION,
            help="Let every account become a validator by bonding stake.",
        ),
    ] = False,
    stake: Annotated[
        int | None,
        Option(
            metavar="AMOUNT",
            min=1,
            rich_help_panel=GENESIS_SECTION,
            help="Fee units that each validator has bonded. By default they total at least ten times all fee balances.",
        ),
    ] = None,
    allow_registrant: AllowRegistrant = None,
    open_registration: OpenRegistration = False,
    open_call_group: OpenCallGroup = None,
    registered_gas: RegisteredGas = None,
    registered_state: RegisteredState = None,
    registered_places: RegisteredPlaces = None,
    executors: Annotated[
        str | None,
        Option(
            metavar="LIST",
            rich_help_panel=GENESIS_SECTION,
            help="ROLLUP=NAME[@HOST:PORT] for every executor. Generated by default.",
        ),
    ] = None,
    l1: Annotated[
        str | None,
        Option(
            "--l1",
            metavar="URLS",
            rich_help_panel=L1_SECTION,
            help="L1 endpoints, each a URL, env:NAME or file:PATH. A new network deploys its contract there.",
        ),
    ] = None,
    l1_key: L1Key = None,
    freeze_delay: FreezeDelay = None,
    recovery_address: Annotated[
        str | None,
        Option(
            metavar="ADDRESS",
            rich_help_panel=L1_SECTION,
            help="L1 address that gets the ether of contracts and pools after a freeze.",
        ),
    ] = None,
    name: Annotated[str | None, Option("--name", metavar="NAME", help="Name of the network or the node.")] = None,
    full_node: Annotated[
        bool, Option("--full-node", rich_help_panel=JOINING_SECTION, help="Create a full node for an existing network.")
    ] = False,
    candidate: Annotated[
        str | None,
        Option(
            metavar="NAME=HOST:PORT",
            rich_help_panel=JOINING_SECTION,
            help="Create a validator that can join an existing network by staking.",
        ),
    ] = None,
    genesis: Annotated[
        Path | None, Option(metavar="FILE", rich_help_panel=JOINING_SECTION, help="Genesis of the existing network.")
    ] = None,
    sources: Annotated[
        list[str] | None,
        Option(
            "--from",
            metavar="URL",
            rich_help_panel=JOINING_SECTION,
            help="With --full-node: ask this running node for the validators' addresses, a registered rollup and, "
            "without --genesis, the genesis. If it executes the same rollup, it also supplies its state. Repeatable.",
        ),
    ] = None,
    peers: Annotated[
        str | None,
        Option(
            metavar="LIST",
            rich_help_panel=JOINING_SECTION,
            help="Nodes to dial first, as /dns/HOST/tcp/PORT/p2p/PEER_ID. Defaults to peers.txt beside the genesis.",
        ),
    ] = None,
    rpc: Annotated[
        str | None,
        Option(
            metavar="HOST:PORT",
            rich_help_panel=JOINING_SECTION,
            help=f"RPC address on 127.0.0.1 by default, with port {FULL_NODE_RPC_PORT}, or PORT+3 for a candidate.",
        ),
    ] = None,
    keys: Annotated[
        str | None,
        Option(
            metavar="NAME=HOST:PORT",
            rich_help_panel=MEMBERS_SECTION,
            help="Step 1: generate only one node's keys in DIR, and their public description, DIR/member.json. "
            "For a recovery, DIR can be a validator's existing home.",
        ),
    ] = None,
    stake_account: Annotated[
        str | None,
        Option(
            metavar="ACCOUNT",
            rich_help_panel=MEMBERS_SECTION,
            help="With --keys: the owner of a validator's stake or an executor's seat.",
        ),
    ] = None,
    executes: Annotated[
        str | None,
        Option(
            metavar="ROLLUP",
            rich_help_panel=JOINING_SECTION,
            help="With --full-node: also execute, check and serve this external rollup. With --keys: make one of "
            "its executors in the genesis.",
        ),
    ] = None,
    member: Annotated[
        list[Path] | None,
        Option(
            metavar="FILE",
            rich_help_panel=MEMBERS_SECTION,
            help="Step 2: write only a genesis for these member.json files to DIR. Repeatable. "
            "Step 3 is `init --home HOME --genesis DIR/genesis.bin` for each home of step 1.",
        ),
    ] = None,
    export: ExportFile = None,
    predecessor: Predecessor = None,
    trust: ExportTrust = None,
    archive: Archive = False,
    retain: Retain = None,
    retain_bytes: RetainBytes = None,
    passphrase_file: PassphraseFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Generate keys and settings for a network or a single node.

    With --validators, DIR receives the genesis, the account keys and a home directory for each node. With --full-node
    or --candidate, DIR itself is the node's home. A passphrase encrypts all generated keys.

    A new network is closed: only its genesis validators can validate, and nobody can register a rollup. Its EVM rollups
    have random chain ids and no ether. The options below change each of these defaults.

    With --l1, ether comes only from deposits, and someone must relay checkpoints. If the outcome of the contract's
    deployment is unclear, the exit code is 3, and repeating the command completes it.
    """
    try:
        l1 = None if l1 is None else make_absolute(l1)
    except LocalError as error:
        raise CommandError(f"--l1: {error}") from None
    if archive:
        reject_options("cannot be used with --archive", retain=retain, retain_bytes=retain_bytes)
    overrides: dict[str, object] = {
        "storage.archive": archive or None,
        "storage.retain_heights": retain,
        "storage.retain_seconds": None if retain is None else 0,
        "storage.retain_bytes": retain_bytes,
        "l1.url": l1,
    }
    passphrase = read_passphrase(passphrase_file)
    if l1 is None:
        reject_options("requires --l1", freeze_delay=freeze_delay, recovery_address=recovery_address)
    modes = {"validators": validators, "member": member, "keys": keys, "candidate": candidate}
    mode = _choose_mode(modes | {"full-node": full_node or None}, genesis, has_sources=bool(sources))
    new_state = {"rollups": rollups, "alloc": alloc, "genesis_state": genesis_state}
    deployment = {"freeze_delay": freeze_delay, "recovery_address": recovery_address}
    continuing = {"export": export, "predecessor": predecessor, "trust": trust}
    registration = RegistrationOptions(
        allow_registrant=allow_registrant,
        open_registration=open_registration or None,
        open_call_group=open_call_group,
        registered_gas=registered_gas,
        registered_state=registered_state,
        registered_places=registered_places,
    )
    other_mode = f"cannot be used with --{mode}"
    if mode != "validators":
        reject_options(other_mode, executors=executors)
    if mode not in ("validators", "member"):
        choices = {"allow_validator": allow_validator, "open_staking": open_staking or None, "stake": stake}
        reject_options(other_mode, **new_state, **deployment, **choices, param=param)
        reject_options(other_mode, **registration._asdict())
    if mode == "validators":
        reject_options("needs --member in a recovery; to upgrade, use `sequencer node plan-upgrade`", **continuing)
    if mode == "keys":
        reject_options(other_mode, **continuing)
    if mode not in ("validators", "member", "full-node"):
        reject_options(other_mode, name=name)
    if mode not in ("full-node", "candidate"):
        reject_options("requires --full-node or --candidate", peers=peers, rpc=rpc)
    if mode != "keys":
        reject_options("requires --keys", stake_account=stake_account)
    if mode not in ("keys", "full-node"):
        reject_options("requires --keys or --full-node", executes=executes)

    verify_export = cache(partial(read_export, export, predecessor, trust, passphrase))
    if predecessor is not None and predecessor.is_dir():
        from sequencer.node.home.home import read_config

        overrides["p2p.allowed_peer_ids"] = read_config(predecessor, is_upgrading=True)[0].p2p.allowed_peer_ids
    if keys is not None:
        reject_options("belongs to step 3, which writes the settings", l1=l1, retain=retain, retain_bytes=retain_bytes)
        result = _init_keys(home, keys, stake_account, executes, passphrase)
    elif genesis is not None and mode == "genesis":
        result = join_genesis(home, genesis, overrides, l1, verify_export, any(continuing.values()))
    elif mode in ("full-node", "candidate"):
        name, address = (name or "full0", None) if candidate is None else _parse_member(candidate, "--candidate")
        if sources:
            network_to_join = fetch_network(sources, genesis_file=genesis, trust=trust, peers=peers, rollup=executes)
            has_export = export is not None or predecessor is not None
            overrides["sync.trust"] = trust
        else:
            assert genesis is not None
            network_to_join = read_network(genesis, peers=peers, rollup=executes)
            has_export = any(continuing.values())
        result = _init_node(
            home=home,
            name=name,
            address=address,
            network=network_to_join,
            rpc=rpc,
            overrides=overrides,
            passphrase=passphrase,
            export=verify_export() if has_export else None,
        )
    else:
        staking = _parse_staking_options(allow_validator, open_staking, stake)
        if any(continuing.values()):
            from sequencer.node.genesis.recovery import assemble_recovery

            reject_options("cannot be used with --export, which determines it", name=name, **new_state, **deployment)
            reject_options("cannot be used with --export; change it in a later upgrade", **registration._asdict())
            members = _read_members(member or ())
            recovery = assemble_recovery(
                verify_export(), members, parameters=param or (), allowed=staking.allowed, stake=staking.stake
            )
            print_result(_write_network(home, recovery, members, overrides, passphrase, None), as_json)
            return
        plan = _NewNetwork(
            name=name or "network",
            rollups=rollups,
            allocations=alloc or (),
            state_files=genesis_state or (),
            parameters=param or (),
            staking=staking,
            registration=registration,
        )
        if l1 is None:
            deploy = None
        else:
            deploy = _parse_l1_options(l1, l1_key, freeze_delay, recovery_address, as_json)
        if deploy is not None:
            from sequencer.cli.commands.deployment import resume_deployment

            if (resumed := resume_deployment(home, deploy.url, deploy.key, as_json)) is not None:
                print_result(resumed, as_json)
                return
        network, members = _generate(plan, validators, executors) if validators else _assemble(plan, member or ())
        result = _write_network(home, network, members, overrides, passphrase, deploy)
    if export is not None:
        from sequencer.node.home.home import read_config
        from sequencer.node.home.upgrades import keep_export

        keep_export(home, read_config(home)[1], verify_export().genesis, export)
    print_result(result, as_json)


def _choose_mode(modes: Mapping[str, object], genesis: Path | None, *, has_sources: bool) -> str:
    """Return the name of the option that says what to create. `--genesis` alone completes a member's home."""
    chosen = [option for option, value in modes.items() if value is not None] or ["genesis"]
    if len(chosen) > 1:
        raise CommandError(f"--{chosen[0]} cannot be used with --{chosen[1]}")
    if chosen == ["genesis"] and genesis is None:
        raise CommandError("pass --validators to create a network, or --full-node or --candidate to join one")
    if has_sources and chosen != ["full-node"]:
        raise CommandError("--from requires --full-node")
    if chosen == ["full-node"] and genesis is None and not has_sources:
        raise CommandError("--full-node requires --genesis FILE or --from URL")
    if chosen == ["candidate"] and genesis is None:
        raise CommandError("--candidate requires --genesis FILE")
    if chosen[0] in ("validators", "member", "keys"):
        reject_options("requires --full-node or --candidate", genesis=genesis)
    return chosen[0]


def _parse_staking_options(allowed: Sequence[str] | None, is_open: bool, stake: int | None) -> _StakingOptions:
    if is_open:
        reject_options("cannot be used with --open-staking", allow_validator=allowed)
        return _StakingOptions(None, stake)
    try:
        return _StakingOptions([resolve_address(account) for account in allowed or ()], stake)
    except CommandError as error:
        raise CommandError(f"--allow-validator: {error}", error.reason) from None


def _parse_l1_options(
    url: str, key: str | None, freeze_delay: int | None, recovery_address: str | None, as_json: bool
) -> _L1Options:
    if key is None or recovery_address is None:
        raise CommandError("--l1 needs --l1-key and --recovery-address")
    recovery = parse_address("--recovery-address", recovery_address)
    return _L1Options(url, parse_key("--l1-key", key), freeze_delay, recovery, as_json)


def _init_keys(
    home: Path, entry: str, account: str | None, rollup: str | None, passphrase: bytes | None
) -> dict[str, object]:
    from sequencer.protocol.primitives import NAME_PATTERN

    if account is None and rollup is None:
        raise CommandError("--keys needs either --stake-account for a validator or --executes for an executor")
    if rollup is not None and not NAME_PATTERN.match(rollup):
        raise CommandError(f"--executes {rollup!r}: expected the name of a rollup")
    name, address = _parse_member(entry, "--keys", is_validator=rollup is None)
    return create_member(home, name, address, None if account is None else resolve_address(account), rollup, passphrase)


def _generate(plan: _NewNetwork, validators: str, executors: str | None) -> tuple[NetworkSpec, list[Member]]:
    """Generate a genesis with the keys of all its nodes, and return the network and its members."""
    from sequencer.node.genesis.network import create_network
    from sequencer.node.home.member import describe_validator

    addresses = parse_validators(validators)
    if executors is None:
        configs = None
    else:
        configs = [_parse_executor(entry) for entry in executors.split(",")]
    _check_names("--executors", [*addresses, *(node.name for node in configs or ())])
    network = create_network(plan.make_config(), list(addresses), configs)
    network = replace(network, genesis=plan.add_stakes(network.genesis))
    pairs = zip(network.genesis.committee.validators, network.keys, strict=True)
    members: list[Member] = [
        describe_validator(validator.name, addresses[validator.name], keys, validator.account)
        for validator, keys in pairs
    ]
    return network, [*members, *(executor.member for executor in network.executors)]


def _assemble(plan: _NewNetwork, paths: Sequence[Path]) -> tuple[NetworkSpec, list[Member]]:
    """Assemble the genesis from the members' public keys. It has no accounts but theirs and those of `--alloc`."""

    from sequencer.node.genesis.network import NetworkSpec, make_genesis

    members = _read_members(paths)
    genesis = make_genesis(plan.make_config(), members)
    return NetworkSpec(plan.add_stakes(genesis), (), ()), members


def _read_members(paths: Sequence[Path]) -> list[Member]:
    from sequencer.node.home.member import ValidatorMember, read_members

    members = read_members(paths)
    validators = [f"{member.name}={member.address}" for member in members if isinstance(member, ValidatorMember)]
    if not validators:
        raise CommandError("--member: at least one of the files must describe a validator")
    parse_validators(",".join(validators))
    return members


def _write_network(
    directory: Path,
    network: NetworkSpec,
    members: Sequence[Member],
    overrides: Mapping[str, object],
    passphrase: bytes | None,
    l1: _L1Options | None,
) -> dict[str, object]:
    """Write the genesis and the homes whose keys are known, and deploy the contract if there is to be a new one.

    Return the fields to print, which name the homes and the contract if there are any.
    """
    from sequencer.cli.commands.deployment import deploy_network
    from sequencer.node.genesis import files
    from sequencer.node.home.home import GENESIS_FILE
    from sequencer.node.home.member import write_members

    settings = make_settings(network.genesis, members, overrides)

    def write(network: NetworkSpec) -> dict[str, object]:
        result = {**describe_genesis(network.genesis), "genesis": str(directory / GENESIS_FILE)}
        if not network.keys:
            files.prepare_directory(directory)
            files.write_public_files(directory, network, settings)
            write_members(directory / MEMBERS_FILE, members)
            return result
        files.write_network(directory, network, settings, is_devnet=False, passphrase=passphrase)
        homes = [str(directory / node.name) for node in settings]
        return {**result, "homes": homes, "accounts": str(directory / files.ACCOUNTS_DIRECTORY)}

    if l1 is None:
        return write(network)
    return deploy_network(directory, network, write, *l1)


def _init_node(
    home: Path,
    name: str,
    address: HostPort | None,
    network: RunningNetwork,
    rpc: str | None,
    overrides: Mapping[str, object],
    passphrase: bytes | None,
    export: VerifiedExport | None,
) -> dict[str, object]:
    """Create the home of a full node, which may execute an external rollup, or of a candidate with an `address`."""
    import secrets

    from sequencer.execution.continuation.genesis import verify_continuation
    from sequencer.node.genesis.files import choose_listen_address
    from sequencer.node.genesis.network import make_full_node_keys, make_validator_keys
    from sequencer.node.home.config import NodeConfig
    from sequencer.node.home.config_file import override
    from sequencer.node.home.home import compute_peer_ids, write_home
    from sequencer.node.home.rollup_keys import RollupKeys
    from sequencer.protocol.crypto.signatures import Ed25519Signer

    genesis = network.genesis
    rollup = network.rollup
    validators = [validator.name for validator in genesis.validators]
    if address is None and name in validators:
        raise CommandError(f"--name {name}: a validator already has this name")
    rpc_port = FULL_NODE_RPC_PORT if address is None else address.port + PORTS_PER_VALIDATOR - 1
    listen = _parse_address("--rpc", rpc or f"127.0.0.1:{rpc_port}", is_dialed=False)
    # A genesis validator that returns with a new home does not dial its old one.
    old_hosts = tuple(founder.open for founder in genesis.validators if founder.name == name)
    follows = tuple(peer for peer in network.peers if not peer.endswith(old_hosts))
    settings = {"rpc.listen": listen, "p2p.peers": follows, **overrides}
    if address is not None:
        settings |= {"p2p.listen": choose_listen_address(address), "p2p.advertise": address}
    if address is None:
        keys = make_full_node_keys(None, name)
    else:
        keys = make_validator_keys(secrets.token_bytes(32), name)
    accounts = {}
    if rollup is not None:
        rollup_keys = RollupKeys.generate()
        keys = replace(keys, rollup=rollup_keys)
        settings["executor.rollup"] = rollup.name
        settings["executor.peers"] = network.rollup_urls
        settings["executor.pays_for_bundles"] = genesis.is_development
        if rollup.is_ethereum:
            accounts["gateway"] = "0x" + Ed25519Signer(rollup_keys.gateway).public_key.hex()
        if rollup.is_optimistic:
            accounts["watcher"] = "0x" + Ed25519Signer(rollup_keys.watcher).public_key.hex()
    if export is not None:
        if rollup is not None and any(part.entry.namespace == rollup.id for part in export.snapshot.namespaces):
            raise CommandError("--executes cannot be used with --export, which lacks that rollup's state")
        verify_continuation(genesis, export)
    elif genesis.predecessor is not None and overrides["storage.archive"] and rollup is None:
        raise CommandError(
            "--archive: this network has been upgraded; pass the --export and --predecessor of that time"
        )
    config = override(NodeConfig(name), settings)
    snapshot = None if export is None else export.snapshot
    write_home(home, config, keys, genesis, passphrase=passphrase, snapshot=snapshot, registered=network.registered)
    return {
        "network_id": "0x" + genesis.network_id.hex(),
        "home": str(home),
        "peer_id": compute_peer_ids(keys)["open"],
        "follows": list(follows),
        "rpc": str(listen),
        **accounts,
    }


def _parse_address(source: str, text: str, port_count: int = 1, *, is_dialed: bool = True) -> HostPort:
    from p2p.addresses import HostPort

    try:
        address = HostPort.parse(text)
        address.check(port_count, is_dialed=is_dialed)
    except ValueError as error:
        raise CommandError(f"{source}: {error}") from None
    return address


def parse_validators(text: str) -> dict[str, HostPort]:
    """Parse `a=10.0.0.1:21000,b=...`. Raise `CommandError` for an invalid entry or clashing names or ports."""
    validators = [_parse_member(entry) for entry in text.split(",")]
    _check_names("--validators", [name for name, _ in validators])
    for (name, left), (other, right) in combinations(validators, 2):
        if left.host == right.host and abs(left.port - right.port) < PORTS_PER_VALIDATOR:
            raise CommandError(f"--validators: ports of {name} and {other} overlap; each uses PORT..PORT+3")
    return dict(validators)


def _check_names(option: str, names: Sequence[str]) -> None:
    """Require names that can serve as distinct subdirectories of the network's directory."""
    from sequencer.node.genesis.files import ACCOUNTS_DIRECTORY

    for name in names:
        if name == ACCOUNTS_DIRECTORY or names.count(name) > 1:
            raise CommandError(f"{option}: the name {name!r} is already in use; choose another")


def _parse_member(entry: str, option: str = "--validators", *, is_validator: bool = True) -> tuple[str, HostPort]:
    """Parse NAME=HOST:PORT. Others dial a validator at its address, whereas an executor only listens on its own."""
    from sequencer.protocol.primitives import NAME_PATTERN

    name, _, address = entry.partition("=")
    if not NAME_PATTERN.match(name) or not address:
        raise CommandError(f"{option} {entry!r}: expected NAME=HOST:PORT with a name from [a-z0-9-]")
    port_count = PORTS_PER_VALIDATOR if is_validator else 1
    return name, _parse_address(f"{option} {entry!r}", address, port_count, is_dialed=is_validator)


def _parse_executor(entry: str) -> ExecutorConfig:
    from sequencer.node.genesis.executors import ExecutorConfig
    from sequencer.protocol.primitives import NAME_PATTERN

    rollup, _, node = entry.partition("=")
    name, _, address = node.partition("@")
    if not NAME_PATTERN.match(rollup) or not NAME_PATTERN.match(name):
        raise CommandError(f"--executors {entry!r}: expected ROLLUP=NAME[@HOST:PORT] with names from [a-z0-9-]")
    if not address:
        return ExecutorConfig(rollup, name)
    return ExecutorConfig(rollup, name, _parse_address(f"--executors {entry!r}", address, is_dialed=False))
