"""The directory of rollups, and the system operations that change it (directory.md, A50-A53)."""

from __future__ import annotations

from collections.abc import Collection
from copy import copy
from dataclasses import replace

from eth_hash.auto import keccak

from sequencer_spec.encoding import U32_MAX, decode, encode
from sequencer_spec.execution.vm import State, require
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.directory import DirectoryEntry, ExecutorKey, RollupRequest
from sequencer_spec.types.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer_spec.types.primitives import Address, Epoch, Height, RollupId

OPERATIONS = ("register", "set_executor")
NO_KEY = bytes(32)
QUOTA_UNIT = 4 << 20
FUNDED_WEI = 10**27


class Directory:
    """All rollups, whether or not they have started. A system item runs its operation on a copy."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self.rollups: dict[RollupId, DirectoryEntry] = {}
        """Each with the keys of the current epoch."""
        for rollup in genesis.rollups:
            seats = tuple(replace(each, account=each.account or each.public_key) for each in rollup.executors)
            self.rollups[rollup.id] = DirectoryEntry(replace(rollup, state=(), executors=seats))
        self.next_keys: dict[tuple[RollupId, int], bytes] = {}
        """The keys that seats have been given in this epoch."""
        self.in_force = list(self.rollups.values())
        self.entries: State = {}
        """The keys of the system state, where zero stands for an absent key."""

    def copy(self) -> Directory:
        """Return an independent copy."""
        other = copy(self)
        other.rollups, other.next_keys, other.entries = dict(self.rollups), dict(self.next_keys), dict(self.entries)
        return other

    @property
    def digest(self) -> bytes:
        """The hash of the directory in force, or empty bytes if no operation has affected it."""
        return bytes(self.entries.get("directory", b""))

    def run(
        self, operation: Operation, payer: Address, balances: dict[Address, int], epoch: Epoch, system: Collection[str]
    ) -> int:
        """Run an operation and return the fee units that it burns, or raise `Revert`."""
        (data,) = operation.arguments
        assert isinstance(data, bytes)
        self.entries["directory_epoch"] = epoch + 1
        if operation.name == "register":
            return self._register(decode(data, RollupRequest), payer, balances)
        self._set_executor(decode(data, ExecutorKey), payer, epoch, system)
        return 0

    def _register(self, request: RollupRequest, payer: Address, balances: dict[Address, int]) -> int:
        """A51."""
        known, rollup_id = [each.rollup for each in self.rollups.values()], max(self.rollups) + 1
        units = max(1, len(request.seats), (request.state_quota + QUOTA_UNIT - 1) // QUOTA_UNIT)
        deposit = units * self._genesis.parameters.rollup_deposit
        quotas = int(self.entries.get("rollup_quotas", 0)) + request.state_quota
        rules = self._genesis.registration
        require(rules.accounts is None or payer in rules.accounts, "NOT_ALLOWED")
        require(balances.get(payer, 0) >= deposit, "INSUFFICIENT")
        require(len(known) < 256 and rollup_id <= U32_MAX, "DIRECTORY_FULL")
        require(all(each.name != request.name for each in known), "NAME_TAKEN")
        require(quotas <= rules.state_bytes, "QUOTA_FULL")
        digest = hash_tagged(Tag.ROLLUP_CHAIN_ID, self._genesis.network_id + rollup_id.to_bytes(4) + payer)
        chain_id = 2**32 + int.from_bytes(digest) % (2**52 - 2**32 - 20) if request.is_ethereum else 0
        require(not chain_id or all(each.chain_id != chain_id for each in known), "CHAIN_ID_TAKEN")
        balances[payer] = balances.get(payer, 0) - deposit
        seats = (GenesisExecutor(f"{request.name[:30]}-{i:x}", NO_KEY, each) for i, each in enumerate(request.seats))
        kind = RollupKind.EXTERNAL if request.seats else RollupKind.EMBEDDED
        terms = request.plugin, request.recovery_address, request.state_quota, 0, request.gas_per_second
        rollup = Rollup(rollup_id, request.name, request.vm, kind, (), tuple(seats), chain_id, *terms)
        self.rollups[rollup_id] = DirectoryEntry(rollup, request.funded_address)
        self.entries |= {"rollups": len(self.rollups) - len(self._genesis.rollups), "rollup_quotas": quotas}
        self.entries |= {f"rollup/{rollup_id}": encode((request, chain_id)), f"rollup_name/{request.name}": rollup_id}
        self.entries |= {f"rollup_chain/{chain_id}": rollup_id} if chain_id else {}
        return deposit

    def _set_executor(self, new: ExecutorKey, payer: Address, epoch: Epoch, system: Collection[str]) -> None:
        """A52."""
        seats = self.rollups[new.rollup].rollup.executors if new.rollup in self.rollups else ()
        require(new.seat < len(seats), "UNKNOWN_SEAT")
        require(seats[new.seat].account == payer, "NOT_ALLOWED")
        founders = [each.public_key for rollup in self._genesis.rollups for each in rollup.executors]
        is_recorded = any(f"key/{role}/{new.public_key.hex()}" in system for role in ("executor", "consensus"))
        require(new.public_key not in founders and not is_recorded, "KEY_TAKEN")
        self.next_keys[new.rollup, new.seat] = new.public_key
        record = seats[new.seat].public_key + new.public_key + (epoch + 1).to_bytes(8)
        self.entries |= {f"seat/{new.rollup}/{new.seat}": record, f"key/executor/{new.public_key.hex()}": payer}

    def is_first_change(self, operation: Operation) -> bool:
        """Return whether `set_executor` names a seat that has had no new key in this epoch (A28)."""
        (data,) = operation.arguments
        assert isinstance(data, bytes)
        new = decode(data, ExecutorKey)
        return (new.rollup, new.seat) not in self.next_keys

    def advance(self, epoch: Epoch, first_height: Height) -> Genesis | None:
        """Enter an epoch. If the directory is recorded anew, return the genesis with its rollups (A50, A53)."""
        if self.entries.get("directory_epoch") != epoch:
            return None
        started, self.in_force = {each.rollup.id for each in self.in_force}, []
        for key, entry in self.rollups.items():
            seats = tuple(
                replace(each, public_key=self.next_keys.get((key, index), each.public_key))
                for index, each in enumerate(entry.rollup.executors)
            )
            self.rollups[key] = replace(entry, rollup=replace(entry.rollup, executors=seats))
            if key not in started and all(each.public_key != NO_KEY for each in seats):
                self.rollups[key] = replace(self.rollups[key], first_height=first_height)
                self.entries[f"rollup/{key}/start"] = first_height
                started.add(key)
            if key in started:
                self.in_force.append(self.rollups[key])
        self.next_keys = {}
        self.record_digest()
        return self._amend_genesis()

    def resume(self, genesis: Genesis) -> Genesis:
        """Adopt a continuation's quotas and plug-in versions, and return it with the rollups in force (U4)."""
        self._genesis = genesis
        for new in genesis.rollups:
            entry = self.rollups[new.id]
            rollup = replace(entry.rollup, state_quota=new.state_quota, plugin=new.plugin)
            self.rollups[new.id] = replace(entry, rollup=rollup)
        self.in_force = [self.rollups[each.rollup.id] for each in self.in_force]
        return self._amend_genesis() if self.digest else genesis

    def record_digest(self) -> None:
        """Write the hash of the directory in force to the system state (A50)."""
        self.entries["directory"] = hash_tagged(Tag.DIRECTORY, encode(self.in_force))

    def _amend_genesis(self) -> Genesis:
        amended = replace(self._genesis, rollups=tuple(map(self._add_state, self.in_force)))
        vars(amended)["hash"] = self._genesis.hash  # The genesis keeps its identity.
        return amended

    def _add_state(self, entry: DirectoryEntry) -> Rollup:
        """Return the rollup with its initial state (A53)."""
        if not entry.first_height:
            return replace(entry.rollup, state=self._genesis.get_rollup(entry.rollup.id).state)
        state: State = dict(self._genesis.ethereum_state if entry.rollup.chain_id else ())
        if entry.funded_address:
            key = f"a/{entry.funded_address.hex()}"
            account = bytes(state.get(key, bytes(40) + keccak(b"")))
            state[key] = account[:8] + FUNDED_WEI.to_bytes(32) + account[40:]
        return replace(entry.rollup, state=tuple(sorted(state.items())))
