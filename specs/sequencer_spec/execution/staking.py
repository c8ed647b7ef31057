"""Stakes, registrations, elections, slashing and unbonding (staking.md, K1-K5).

An operation that raises `Revert` may leave the objects half changed, so a system item runs it on copies.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from struct import Struct
from typing import NamedTuple

from sequencer_spec import encoding
from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.execution import election
from sequencer_spec.execution.layout import pack_u64
from sequencer_spec.execution.service import Service, assess, jail, list_observed
from sequencer_spec.execution.vm import BlockPosition, Revert, State, is_key, require
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.committee import Committee, Validator
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Address, Epoch, Height, StateValue
from sequencer_spec.types.staking import Accusation, ConsensusOffence, Offence, Registration, compute_peer_id

OPERATIONS = ("bond", "unbond", "set_keys", "unjail", "accuse")
MAX_CANDIDATES = 256
CANDIDATES_PER_PAGE = 25
MAX_VISITS = 256
QUEUE_ENTRY_BYTES = 90
FIXED_COMMITTEES = 2
"""The committees of the current epoch and of the next one are already fixed (E1)."""
ACCUSER_REWARD_DIVISOR = 20
RESERVED = bytes(8)
STAKE_LAYOUT = Struct(">QQQ8x?")
"""bonded u64 ‖ unbonding u64 ‖ end_epoch u64 ‖ 8 reserved bytes ‖ slashed u8"""


@dataclass(frozen=True)
class Stake:
    """An account's stake. The unbonding part backs the committees before `end_epoch` (K3, K4)."""

    bonded: int = 0
    unbonding: int = 0
    end_epoch: Epoch = 0
    is_slashed: bool = False


@dataclass(frozen=True)
class KeyRecord:
    """A key's owner. The key served from `first_epoch` until before `end_epoch` (K3, K4)."""

    account: Address
    first_epoch: Epoch = 0
    end_epoch: Epoch = 0


class KeyPaths(NamedTuple):
    """The system keys under which a validator's keys have their records, or "" for one without a record (K2)."""

    consensus: str
    l1: str
    encryption: str
    votes_host: str
    data_host: str
    open_host: str


def read_stake(system: State, account: Address) -> Stake:
    """Return the stake that a system state records for an account (K1)."""
    value = system.get(f"stake/{account.hex()}")
    if not isinstance(value, bytes):
        return Stake()
    return Stake(*STAKE_LAYOUT.unpack(value))


def make_key_path(role: str, name: str) -> str:
    """Return where a validator's key has its record, or "" if it is empty or cannot be part of a state key (K1)."""
    path = f"key/{role}/{name}"
    return path if is_key(path) and not path.endswith("/") else ""


def list_keys(validator: Validator) -> KeyPaths:
    """Return where the six keys of a validator's registration have their records (K2)."""
    return KeyPaths(
        consensus=make_key_path("consensus", validator.public_key.hex()),
        l1=make_key_path("l1", validator.l1_address.hex()),
        encryption=make_key_path("encryption", validator.encryption_key.hex()),
        votes_host=make_key_path("host", validator.votes),
        data_host=make_key_path("host", validator.data),
        open_host=make_key_path("host", validator.open),
    )


def list_signing_keys(validators: Sequence[Validator]) -> list[str]:
    """Return where the validators' signing keys, which are liable for offences, have their records (K3)."""
    paths = []
    for validator in validators:
        keys = list_keys(validator)
        paths += [keys.consensus, keys.l1]
    return [path for path in paths if path]


def list_new_keys(validator: Validator, current: Validator | None) -> list[str]:
    """Return the keys that differ from those of the current registration, or revert on a bad rotation (K2)."""
    keys = list_keys(validator)
    if current is None:
        return list(keys)

    new_keys = [key for key, old_key in zip(keys, list_keys(current), strict=True) if key != old_key]
    require(not new_keys or keys.consensus in new_keys, "BAD_ROTATION")

    are_hosts_new = [host in new_keys for host in (keys.votes_host, keys.data_host, keys.open_host)]
    require(all(are_hosts_new) or not any(are_hosts_new), "BAD_ROTATION")
    return new_keys


class Staking:
    """The staking part of the system state (K1). Methods that move fee units change the `balances` that they get."""

    def __init__(self, genesis: Genesis) -> None:
        """Start with the stakes of the genesis validators and of the seats of secured rollups (K1, W5)."""
        self.amended_genesis = genesis
        self.epoch: Epoch = 0
        self.services: dict[Address, Service] = {}
        self.stakes = dict.fromkeys(sorted(genesis.bonded_accounts), Stake(genesis.parameters.executor_bond))
        self.liable: Collection[Address] = ()
        """The accounts whose signatures on a secured rollup keep their stake from being released (W5)."""
        self.validators: dict[Address, Validator] = {}
        self.names: dict[str, Address] = {}
        self.keys: dict[str, KeyRecord] = {}
        self.validator_ids = 0
        self.candidates: list[Address] = []
        self.register_genesis_validators()
        self.queue: list[Address] = []
        self.queue_head = 0
        self.slashings: list[bytes] = []
        supply = self.staked + sum(amount for _, amount in genesis.fee_balances)
        encoding.require(supply <= U64_MAX, "the total of the fee balances and stakes is a u64")

    def register_genesis_validators(self) -> None:
        """Register the validators of the genesis for two epochs, and create the stake that they lack (K1, U4)."""
        validators = self.amended_genesis.committee.validators
        for validator in validators:
            account = validator.account
            counted = validator.power * self.amended_genesis.parameters.stake_unit
            stake = self.stakes.get(account, Stake())
            self.stakes[account] = replace(stake, bonded=max(stake.bonded, counted))
            self.services[account] = Service(proven=counted, current=counted, next=counted)

            self.validators[account] = replace(validator, power=1)
            self.names[validator.name] = account
            for key in list_keys(validator):
                if key:
                    self.keys[key] = KeyRecord(account)

        for key in list_signing_keys(validators):
            self.keys[key] = replace(self.keys[key], first_epoch=self.epoch, end_epoch=self.epoch + FIXED_COMMITTEES)

        self.validator_ids += len(validators)
        self._update_candidates([validator.account for validator in validators])

    def retire(self, validators: Sequence[Validator]) -> None:
        """Remove the registrations of a predecessor's validators and of all candidates (U4)."""
        members = [validator.account for validator in validators]
        for account in self.candidates + members:
            self.validators.pop(account, None)
            self.services.pop(account, None)

        self.candidates = []
        for key in list_signing_keys(validators):
            self.keys[key] = replace(self.keys[key], end_epoch=self.epoch)

    def copy(self) -> Staking:
        """Return an independent copy, which a system item discards if it aborts (A27)."""
        other = copy(self)
        for name, value in vars(self).items():
            if isinstance(value, dict | list):
                setattr(other, name, copy(value))
        return other

    @property
    def staked(self) -> int:
        """The total of all bonded and unbonding stake (K1)."""
        return sum(stake.bonded + stake.unbonding for stake in self.stakes.values())

    @property
    def entries(self) -> State:
        """The system keys of staking, where zero stands for an absent key (staking.md, "State")."""
        state: State = {"epoch": self.epoch, "staked": self.staked, "validator_ids": self.validator_ids}

        state["unbonding_head"] = self.queue_head
        state["unbonding_tail"] = self.queue_head + len(self.queue)
        for position, account in enumerate(self.queue, self.queue_head):
            state[f"unbonding/{position:016x}"] = account

        state["slashings"] = len(self.slashings)
        for index, slashing in enumerate(self.slashings):
            state[f"slashing/{index}"] = slashing

        for name, account in self.names.items():
            state[f"name/{name}"] = account
        for account, validator in self.validators.items():
            state[f"validator/{account.hex()}"] = encode(validator)
        for account, service in self.services.items():
            state[f"service/{account.hex()}"] = service.to_bytes()
        for account, stake in self.stakes.items():
            value = STAKE_LAYOUT.pack(stake.bonded, stake.unbonding, stake.end_epoch, stake.is_slashed)
            state[f"stake/{account.hex()}"] = value
        for key, record in self.keys.items():
            state[key] = record.account + pack_u64(record.first_epoch, record.end_epoch) + RESERVED

        candidates = [account + pack_u64(self.stakes[account].bonded) for account in self.candidates]
        for page, start in enumerate(range(0, len(candidates), CANDIDATES_PER_PAGE)):
            state[f"candidates/{page}"] = b"".join(candidates[start : start + CANDIDATES_PER_PAGE])
        return state

    def _update_candidates(self, applicants: Sequence[Address]) -> None:
        """Keep the largest eligible stakes among the candidates and the applicants (K1c)."""
        bonded = {account: self.stakes.get(account, Stake()).bonded for account in (*self.candidates, *applicants)}
        unit = self.amended_genesis.parameters.stake_unit
        eligible = [account for account in bonded if account in self.validators and bonded[account] >= unit]
        self.candidates = sorted(eligible, key=lambda account: (-bonded[account], account))[:MAX_CANDIDATES]

    def run(
        self,
        operation: Operation,
        payer: Address,
        balances: dict[Address, int],
        block: BlockPosition,
        system: Mapping[str, StateValue],
    ) -> int:
        """Run a staking operation that has passed the stateless checks, and return the stake that it burns (K1b)."""
        match operation.name, operation.arguments:
            case "bond", [int(amount)] if amount > 0:
                self._bond(payer, amount, balances)
            case "unbond", [int(amount)] if amount > 0:
                self._unbond(payer, amount)
            case "set_keys", [bytes(registration)]:
                self._set_keys(payer, decode(registration, Registration))
            case "unjail", []:
                self._unjail(payer)
            case "accuse", [bytes(offence)]:
                accusation = Accusation(payer, decode(offence, Offence))
                return self.slash(accusation, balances, block, system)
            case _:
                raise Revert("BAD_ARGUMENT")

        self._update_candidates([payer])
        return 0

    def _bond(self, account: Address, amount: int, balances: dict[Address, int]) -> None:
        """Move an amount from an account's fee balance to its bonded stake (K1b)."""
        minimum = self.amended_genesis.parameters.stake_unit
        if self.amended_genesis.secured_rollups:  # Any account may need the bond of an executor (W5).
            minimum = min(minimum, self.amended_genesis.parameters.executor_bond)
        else:
            require(self.amended_genesis.may_validate(account), "NOT_ALLOWED")

        stake = self.stakes.get(account, Stake())
        require(not stake.is_slashed, "SLASHED")
        require(balances[account] >= amount, "INSUFFICIENT")
        require(stake.bonded + amount >= minimum, "BELOW_MINIMUM")

        balances[account] -= amount
        self.stakes[account] = replace(stake, bonded=stake.bonded + amount)

    def _unbond(self, account: Address, amount: int) -> None:
        """Move bonded stake to unbonding stake, restart its unbonding period, and queue the account (K4)."""
        stake = self.stakes.get(account, Stake())
        require(not stake.is_slashed, "SLASHED")
        require(stake.bonded >= amount, "INSUFFICIENT")

        self.stakes[account] = Stake(
            bonded=stake.bonded - amount, unbonding=stake.unbonding + amount, end_epoch=self.epoch + FIXED_COMMITTEES
        )
        if account not in self.queue:
            self.queue.append(account)

    def _unjail(self, account: Address) -> None:
        """Let a jailed account that is not slashed be elected again (K5)."""
        require(not self.stakes.get(account, Stake()).is_slashed, "SLASHED")
        require(self.services.get(account, Service()).is_jailed, "NOT_JAILED")
        self.services[account] = replace(self.services[account], is_jailed=False)

    def _set_keys(self, account: Address, registration: Registration) -> None:
        """Replace an account's registration, whose new keys must be unused and whose name must be its own (K2)."""
        require(self.amended_genesis.may_validate(account), "NOT_ALLOWED")
        require(not self.stakes.get(account, Stake()).is_slashed, "SLASHED")

        votes_host, data_host, open_host = map(compute_peer_id, registration.hosts)
        validator = Validator(
            name=registration.name,
            public_key=registration.public_key,
            power=1,
            id=self.validator_ids,
            account=account,
            l1_address=registration.l1_address,
            encryption_key=registration.encryption_key,
            votes=votes_host,
            data=data_host,
            open=open_host,
            address=registration.address,
        )
        current = self.validators.get(account)
        for key in list_new_keys(validator, current):
            require(key not in self.keys, "KEY_TAKEN")
            self.keys[key] = KeyRecord(account)

        require(self.names.get(validator.name, account) == account, "NAME_TAKEN")
        self.names[validator.name] = account

        if current is not None and current.votes == validator.votes:  # The id changes only with the hosts.
            validator = replace(validator, id=current.id)
        else:
            self.validator_ids += 1
        self.validators[account] = validator

    def slash(
        self,
        accusation: Accusation,
        balances: dict[Address, int],
        block: BlockPosition,
        system: Mapping[str, StateValue],
    ) -> int:
        """Slash the account of a key that is liable for an offence, and return the amount to burn (K3)."""
        offence = accusation.offence
        if isinstance(offence, ConsensusOffence):
            role = "consensus"
            rule = f"X{offence.rule}"
        else:
            role = "l1"
            rule = "B1"

        record = self.keys.get(f"key/{role}/{offence.key.hex()}", KeyRecord(b""))
        require(record.first_epoch <= offence.epoch < record.end_epoch, "NOT_LIABLE")
        require(not self._is_period_over(record, system), "NOT_LIABLE")
        require(not self.stakes[record.account].is_slashed, "SLASHED")
        return self.take_stake(
            account=record.account,
            rule=rule,
            epoch=offence.epoch,
            height=block.height,
            accuser=accusation.accuser,
            balances=balances,
        )

    def take_stake(
        self,
        account: Address,
        rule: str,
        epoch: Epoch,
        height: Height,
        accuser: Address | None,
        balances: dict[Address, int],
    ) -> int:
        """Slash an account, reward the accuser if there is one, and return the amount to burn (K3, W5)."""
        amount = self.stakes[account].bonded + self.stakes[account].unbonding
        self.stakes[account] = Stake(is_slashed=True)
        self._update_candidates([])
        self.slashings.append(encode((account, rule, epoch, height, amount, accuser)))
        if accuser is None:
            return amount

        reward = amount // ACCUSER_REWARD_DIVISOR
        balances[accuser] = balances.get(accuser, 0) + reward
        return amount - reward

    def _is_period_over(self, record: Stake | KeyRecord, system: Mapping[str, StateValue]) -> bool:
        """Return whether the unbonding period of a stake or key is over (K4)."""
        is_anchored = int(system.get("anchored_epochs", 0)) >= record.end_epoch
        has_elapsed = self.epoch >= record.end_epoch + self.amended_genesis.parameters.unbonding_epochs
        return has_elapsed and (is_anchored or self.amended_genesis.l1 is None or bool(system.get("bridge_frozen")))

    def elect(self, committee: Committee, next_committee: Committee, block: BlockPosition) -> Sequence[Validator]:
        """Elect committee e + 2 in the closing block of epoch e, once `epoch` is e + 1 (K1d, E1).

        `committee` is committee e, and `next_committee` is committee e + 1.
        """
        incumbents = {validator.account: validator for validator in next_committee.validators}

        # Step 1 assesses and jails the members, and finds the accounts that compete.
        due_for_jail = assess(
            self.services,
            committee,
            next_committee,
            last_view=block.view,
            min_views=self.amended_genesis.parameters.jail_min_views,
        )
        jail(
            self.services,
            due_for_jail,
            next_committee,
            full=self._list_full_members(incumbents),
            min_size=election.get_min_size(self.amended_genesis),
        )
        bonded = self._find_competing_stakes(incumbents)

        # Steps 2 to 4 retain incumbents, and choose the registration with which each serves.
        retained = self._retain(incumbents, bonded)
        observed = list_observed(committee, next_committee)
        registrations = self.validators | self._defer_key_changes(incumbents, retained, observed)

        # Steps 5 to 8 spend the budget for unproven stake, and select the largest counted stakes.
        signing = []
        for account in retained:
            keeps_key = registrations[account].public_key == incumbents[account].public_key
            if account in observed and not self.services[account].is_offline and keeps_key:
                signing.append(account)
        next_stakes = {account: self.services[account].next for account in incumbents}
        counted = election.count_stakes(
            self.amended_genesis, bonded=bonded, retained=retained, next_stakes=next_stakes, signing=signing
        )

        # Step 9 turns the counted stakes into voting powers.
        members = []
        for account, stake in counted.items():
            power = election.compute_power(self.amended_genesis, stake, counted.values())
            members.append(replace(registrations[account], power=power))
        members.sort(key=lambda validator: validator.id)
        if not members:
            members = list(next_committee.validators)
            counted = next_stakes

        # Step 10 updates the service records and the table of candidates.
        self._record_counted_stakes(counted)
        self._update_candidates(list(incumbents))

        self._record_liability(members)
        return members

    def _find_competing_stakes(self, incumbents: Iterable[Address]) -> dict[Address, int]:
        """Return the bonded stakes of the candidates and incumbents that compete in an election (K1d, step 1)."""
        competing = {}
        for account in (*self.candidates, *incumbents):
            bonded = self.stakes[account].bonded
            is_jailed = self.services.get(account, Service()).is_jailed
            if (
                bonded >= self.amended_genesis.parameters.stake_unit
                and not is_jailed
                and self.amended_genesis.may_validate(account)
            ):
                competing[account] = bonded
        return competing

    def _record_counted_stakes(self, counted: Mapping[Address, int]) -> None:
        """Enter the counted stakes of the elected committee into the service records (K1d, step 10)."""
        for account in counted:
            self.services.setdefault(account, Service())

        for account, service in self.services.items():
            stake = counted.get(account, 0)
            proven = min(service.proven, stake)
            self.services[account] = replace(service, proven=proven, current=service.next, next=stake)

    def _record_liability(self, elected: Sequence[Validator]) -> None:
        """Make the elected signing keys liable for their epoch (K3)."""
        for key in list_signing_keys(elected):
            record = self.keys[key]
            was_elected = record.end_epoch > 0
            first_epoch = record.first_epoch if was_elected else self.epoch + 1
            self.keys[key] = KeyRecord(record.account, first_epoch, end_epoch=self.epoch + FIXED_COMMITTEES)

    def _list_full_members(self, incumbents: Iterable[Address]) -> list[Address]:
        """Return the full members, which are the incumbents that count towards the committee's minimum size (K1d)."""
        full_members = []
        for account in incumbents:
            service = self.services[account]
            is_excluded = self.stakes[account].is_slashed or service.is_jailed
            if not is_excluded and service.proven >= self.amended_genesis.parameters.stake_unit:
                full_members.append(account)
        return full_members

    def _retain(self, incumbents: Collection[Address], bonded: Mapping[Address, int]) -> dict[Address, int]:
        """Return the retained stakes, and keep the accounts whose departure waits liable (K1d, steps 2 and 3)."""
        retained = {}
        for account in incumbents:
            if account in bonded:
                retained[account] = min(bonded[account], self.services[account].proven)

        full_members = self._list_full_members(incumbents)
        departing = [account for account in full_members if account not in retained]
        departing.sort(key=lambda account: self.stakes[account].bonded + self.stakes[account].unbonding, reverse=True)
        staying = len(full_members) - len(departing)
        lacking = max(0, election.get_min_size(self.amended_genesis) - staying)

        for account in departing[:lacking]:
            retained[account] = self.services[account].proven
            self.stakes[account] = replace(self.stakes[account], end_epoch=self.epoch + FIXED_COMMITTEES)
        return retained

    def _defer_key_changes(
        self, incumbents: Mapping[Address, Validator], retained: Mapping[Address, int], observed: Collection[Address]
    ) -> dict[Address, Validator]:
        """Return the old registrations of the incumbents whose change of keys waits (K1d, step 4)."""
        queue = []
        for account, listed in incumbents.items():
            if account in retained and self.validators[account].public_key != listed.public_key:
                queue.append(account)
        queue.sort(key=lambda account: self.keys[list_keys(incumbents[account]).consensus].first_epoch)

        at_risk = {}
        for account, stake in retained.items():
            at_risk[account] = 0 if self.services[account].is_offline else stake
        unobserved_stake = sum(stake for account, stake in at_risk.items() if account not in observed)

        waiting = election.list_waiting_changes(queue, at_risk, unobserved_stake, total=sum(retained.values()))
        return {account: incumbents[account] for account in waiting}

    def release(self, balances: dict[Address, int], system: Mapping[str, StateValue]) -> int:
        """Release the due stakes at the head of the unbonding queue, and return how many accounts left it (K4).

        The other visited accounts move to the end of the queue.
        """
        visited = self.queue[:MAX_VISITS]
        self.queue = self.queue[MAX_VISITS:]
        self.queue_head += len(visited)

        released = 0
        for account in visited:
            stake = self.stakes[account]
            is_free = self._is_period_over(stake, system) and account not in self.liable
            if stake.is_slashed or is_free:
                balances[account] = balances.get(account, 0) + stake.unbonding
                self.stakes[account] = Stake(stake.bonded, is_slashed=stake.is_slashed)
                released += 1
            else:
                self.queue.append(account)
        return released
