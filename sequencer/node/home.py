"""Create and read a node's home directory, which holds its settings, keys and genesis.

    node.json             `NodeSettings`, read at startup
    genesis.bin           the canonical encoding of the genesis
    keys/consensus.pem    signs proposals, votes and batches (validators only)
    keys/p2p-votes.pem    identifies the libp2p host for votes (validators only)
    keys/p2p-data.pem     identifies the libp2p host for batches (validators only)
    keys/p2p-open.pem     identifies the public libp2p host
    keys/executor.pem     signs attestations (executors only)
    accounts.json         development accounts, whose keys are public (devnets only)

`sequencer init` and `sequencer devnet` create homes. A running node adds its store and logs to the same directory.

Executors are dedicated nodes that run an external rollup in place of the validators. A lane is one validator's hash
chain of batches.
"""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields
from pathlib import Path

import msgspec

from p2p.addresses import compute_peer_id, is_peer_id
from sequencer.api.results import DevAccount
from sequencer.crypto.signatures import Ed25519Signer
from sequencer.errors import DecodeError, LocalError
from sequencer.keys import KeyFileError, read_key, write_key
from sequencer.store.disk import Disk
from sequencer.store.node_store import DEFAULT_RETAIN_BYTES, MIN_RETAIN_BYTES, initialize_store
from sequencer.types.genesis import Genesis

SETTINGS_FILE = "node.json"
GENESIS_FILE = "genesis.bin"
ACCOUNTS_FILE = "accounts.json"
KEY_DIRECTORY = "keys"
KEY_FILES = {
    "consensus": "consensus.pem",
    "votes": "p2p-votes.pem",
    "data": "p2p-data.pem",
    "open": "p2p-open.pem",
    "executor": "executor.pem",
}
"""The file name for each field of `NodeKeys`."""
BEHAVIOURS = ("false-attestations",)
"""Byzantine behaviours that a devnet node can be given."""
MAX_FILE_BYTES = 32 << 20
MAX_PORT = 65_535

_CHOICES = {
    "durability": ("fsync", "os"),
    "behaviour": ("", *BEHAVIOURS),
    "log_level": ("debug", "info", "warning", "error"),
}


class SettingsError(LocalError):
    """The setting named by `field` is missing, unknown or invalid."""

    reason = "invalid_settings"

    def __init__(self, field: str, problem: str, path: Path | None = None) -> None:
        super().__init__(f"{path or 'invalid setting'}: {field}: {problem}")
        self.field = field
        self.problem = problem


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """The contents of `node.json`."""

    name: str
    """The node's name. For a validator, this must be its name in the genesis."""
    rpc: str
    """The HOST:PORT of the RPC server. Port 0 selects a free port."""
    durability: str = "fsync"
    """`fsync` survives a power loss. `os` skips syncs and survives only a process crash (D2)."""
    is_gossip_enabled: bool = True
    """Whether the node publishes and receives transactions by gossip."""
    is_lane_enabled: bool = True
    """Whether the validator adds transactions to its lane (its own chain of batches)."""
    allowed_peer_ids: tuple[str, ...] = ()
    """Peers, typically executors, that are exempt from the connection limit and are served first."""
    is_wire_recorded: bool = False
    """Whether to record signatures received from validators in `wire.jsonl`, for later audits."""
    open: str = "127.0.0.1:0"
    """The IPV4:PORT of a full node's public libp2p host. Validators use their addresses from the genesis."""
    peers: tuple[str, ...] = ()
    """The validators that a full node follows, as NAME or NAME=IPV4:PORT. Empty means all."""
    executes: str = ""
    """The external rollup that this node executes and attests to, if any (A9)."""
    behaviour: str = ""
    """One of `BEHAVIOURS`, or empty for an honest node."""
    log_level: str = "info"
    """The lowest level written to `events.jsonl`. `debug` adds one line per transaction."""
    retain_bytes: int = DEFAULT_RETAIN_BYTES
    """The size of the stored blocks above which the oldest are pruned, even within `retain_heights` (L7)."""


@dataclass(frozen=True, slots=True, repr=False)
class NodeKeys:
    """A node's private keys as 32-byte seeds. `votes`, `data` and `open` identify its libp2p hosts."""

    consensus: bytes | None
    votes: bytes | None
    data: bytes | None
    open: bytes
    executor: bytes | None = None


@dataclass(frozen=True, slots=True)
class Home:
    """The contents of a home directory."""

    path: Path
    settings: NodeSettings
    keys: NodeKeys
    genesis: Genesis
    accounts: tuple[DevAccount, ...] | None
    """Development accounts, or None outside a devnet."""


def write_home(
    path: Path,
    settings: NodeSettings,
    keys: NodeKeys,
    genesis: Genesis,
    accounts: Sequence[DevAccount] | None = None,
    *,
    passphrase: bytes | None = None,
) -> None:
    """Create a home that only the current user can access. A passphrase encrypts its key files.

    Raises:
        LocalError: The settings are invalid, or `path` already contains a home.
    """
    validate_settings(settings)
    if (path / SETTINGS_FILE).exists():
        raise LocalError(f"{path} is already a node home; choose another directory")
    (path / KEY_DIRECTORY).mkdir(mode=0o700, parents=True, exist_ok=True)
    path.chmod(0o700)
    for role, seed in asdict(keys).items():
        if seed is not None:
            write_key(get_key_path(path, role), seed, passphrase)
    (path / GENESIS_FILE).write_bytes(genesis.to_bytes())
    if accounts is not None:
        _write_json(path / ACCOUNTS_FILE, [{"name": account.name, "seed": account.seed.hex()} for account in accounts])
    if keys.consensus is not None:
        # Creating the vote log now lets the node distinguish a lost log from a first start (D1).
        initialize_store(path, genesis.header.digest, Disk())
    write_settings(path, settings)  # Written last, because its presence marks the home as complete.


def write_settings(path: Path, settings: NodeSettings) -> None:
    """Validate the settings and atomically replace `node.json` in the home at `path`."""
    validate_settings(settings)
    _write_json(path / SETTINGS_FILE, asdict(settings))


def read_home(path: Path, passphrase: bytes | None = None) -> Home:
    """Read a home, decrypting its keys with `passphrase` if necessary.

    Raises:
        KeyFileError: A key is unusable, or the home was created by an incompatible version.
        LocalError: Another file is missing or invalid.
    """
    settings = read_settings(path)
    genesis = read_genesis(path / GENESIS_FILE)
    accounts = _read_accounts(path / ACCOUNTS_FILE)
    if settings.behaviour and accounts is None:
        raise SettingsError("behaviour", "this setting is for devnets only", path / SETTINGS_FILE)
    return Home(path, settings, _read_keys(path, passphrase), genesis, accounts)


def get_key_path(home: Path, role: str) -> Path:
    """Return the path of the key file for a field of `NodeKeys`."""
    return home / KEY_DIRECTORY / KEY_FILES[role]


def compute_peer_ids(keys: NodeKeys) -> dict[str, str]:
    """Return the peer id of each of the node's libp2p hosts, by role."""
    hosts = {"votes": keys.votes, "data": keys.data, "open": keys.open}
    return {role: compute_peer_id(seed) for role, seed in hosts.items() if seed is not None}


def get_p2p_addresses(home: Home) -> dict[str, str]:
    """Return the configured multiaddress of each of the node's libp2p hosts, by role."""
    if home.keys.consensus is None:
        return {"open": to_multiaddress(home.settings.open)}
    validator = home.genesis.validators[
        home.genesis.get_committee(home.genesis.header.epoch).get_index(home.settings.name)
    ]
    return {"votes": validator.votes.address, "data": validator.data.address, "open": validator.open.address}


def to_multiaddress(host_and_port: str) -> str:
    """Convert HOST:PORT to /ip4/HOST/tcp/PORT."""
    host, _, port = host_and_port.rpartition(":")
    return f"/ip4/{host}/tcp/{port}"


def read_genesis(path: Path) -> Genesis:
    """Read a genesis file, raising `LocalError` if it is unreadable or invalid."""
    try:
        return Genesis.from_bytes(_read(path))
    except DecodeError as error:
        raise LocalError(
            f"{path} is not a valid genesis ({error}); if another version of sequencer created it, "
            "run that version or create a new network in an empty directory",
            check="genesis.format",
        ) from None


def read_settings(home: Path) -> NodeSettings:
    """Read `node.json` from a home.

    Raises:
        SettingsError: A field is missing, unknown or invalid.
        LocalError: The directory is not a home of this version, or the file is not a JSON object.
    """
    path = home / SETTINGS_FILE
    if not path.is_file():
        raise LocalError(f"{home} is not a node home: {SETTINGS_FILE} is missing; create one with `sequencer init`")
    if (home / KEY_DIRECTORY / "open.key").exists():
        problem = (
            "this home was created by an older, incompatible version (its keys are *.key files); "
            "create a new network in another directory with `sequencer init` or `sequencer devnet`"
        )
        raise KeyFileError(home, problem, "old_key_format")
    try:
        return _parse_settings(msgspec.json.decode(_read(path), type=dict[str, object]))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise LocalError(f"{path} is not a JSON object: {error}") from None
    except SettingsError as error:
        raise SettingsError(error.field, error.problem, path) from None


def _parse_settings(values: dict[str, object]) -> NodeSettings:
    known = [field.name for field in fields(NodeSettings)]
    if unknown := values.keys() - known:
        raise SettingsError(min(unknown), f"unknown setting; expected one of {', '.join(known)}")
    try:
        settings = msgspec.convert(values, NodeSettings)
    except msgspec.ValidationError as error:
        # msgspec's message ends with "field `name`" or " - at `$.name[0]`".
        field = re.findall(r"`(?:\$\.)?(\w+)", str(error))[-1]
        raise SettingsError(field, str(error).partition(" - at ")[0]) from None
    validate_settings(settings)
    return settings


def validate_settings(settings: NodeSettings) -> None:
    """Raise `SettingsError` if a setting has the right type but an invalid value."""
    for field, choices in _CHOICES.items():
        if (value := getattr(settings, field)) not in choices:
            raise SettingsError(field, f"expected one of {', '.join(map(repr, choices))}, got {value!r}")
    if not is_host_and_port(settings.rpc):
        raise SettingsError("rpc", f"expected HOST:PORT with a port of 0 to {MAX_PORT}, got {settings.rpc!r}")
    if not is_p2p_address(settings.open):
        raise SettingsError("open", f"expected IPV4:PORT with a port of 0 to {MAX_PORT}, got {settings.open!r}")
    for peer in settings.peers:
        if "=" in peer and not is_p2p_address(peer.partition("=")[2]):
            raise SettingsError("peers", f"expected NAME or NAME=IPV4:PORT, got {peer!r}")
    for peer_id in settings.allowed_peer_ids:
        if not is_peer_id(peer_id):
            raise SettingsError("allowed_peer_ids", f"expected a libp2p peer id (12D3Koo… or Qm…), got {peer_id!r}")
    if not MIN_RETAIN_BYTES <= settings.retain_bytes < 2**63:
        raise SettingsError("retain_bytes", f"expected {MIN_RETAIN_BYTES} to 2^63 - 1, got {settings.retain_bytes}")
    if settings.behaviour and not settings.executes:
        raise SettingsError("behaviour", "this setting applies only to executors")


def is_host_and_port(text: str) -> bool:
    """Return whether `text` has the form HOST:PORT. The host is not resolved."""
    host, _, port = text.rpartition(":")
    try:
        host.encode("idna")  # The resolver raises UnicodeError for an empty or overlong label.
    except UnicodeError:
        return False
    return bool(host) and re.fullmatch(r"[0-9]{1,5}", port) is not None and int(port) <= MAX_PORT


def is_p2p_address(text: str) -> bool:
    """Return whether `text` has the form IPV4:PORT. The p2p layer does not resolve host names."""
    try:
        ipaddress.IPv4Address(text.rpartition(":")[0])
    except ValueError:
        return False
    return is_host_and_port(text)


def _write_json(path: Path, value: object) -> None:
    Disk().replace(path, json.dumps(value, indent=1).encode() + b"\n")


def _read(path: Path) -> bytes:
    try:
        if path.stat().st_size > MAX_FILE_BYTES:
            raise LocalError(f"{path} is larger than {MAX_FILE_BYTES} bytes")
        return path.read_bytes()
    except OSError as error:
        raise LocalError(f"{path} cannot be read: {error.strerror}") from None


def _read_keys(home: Path, passphrase: bytes | None) -> NodeKeys:
    paths = {role: get_key_path(home, role) for role in KEY_FILES}
    seeds = {role: read_key(path, passphrase) for role, path in paths.items() if role == "open" or path.exists()}
    return NodeKeys(seeds.get("consensus"), seeds.get("votes"), seeds.get("data"), seeds["open"], seeds.get("executor"))


def _read_accounts(path: Path) -> tuple[DevAccount, ...] | None:
    if not path.exists():
        return None
    try:
        entries = [(entry["name"], bytes.fromhex(entry["seed"])) for entry in json.loads(_read(path))]
        return tuple(DevAccount(name, Ed25519Signer(seed).public_key, seed) for name, seed in entries)
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        raise LocalError(f"{path} is not a valid list of accounts: {error}") from None
