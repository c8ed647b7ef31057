"""Stakes, registrations, elections, slashing and unbonding (staking.md, K1-K5).

An operation that raises `Revert` may leave the objects half changed, so a system item runs it on copies.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace

from sequencer_spec import encoding
from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.execution import election
from sequencer_spec.execution.service import Service, assess, jail, list_observed
from sequencer_spec.execution.vm import BlockPosition, State, is_key, require
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.committee import Committee, Validator
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Address, Epoch, Height, StateValue
from sequencer_spec.types.staking import Accusation, ConsensusOffence, Offence, Registration, compute_peer_id

OPERATIONS = ("bond", "unbond", "set_keys", "unjail", "accuse")
MAX_CANDIDATES = 256
CANDIDATES_PER_PAGE = 25
MAX_VISITS = 256
UNBONDING_EPOCHS = 3
QUEUE_ENTRY_BYTES = 90


@dataclass(frozen=True)
class Stake:
    """An account's stake. The unbonding part backs the committees before `end_epoch`."""

    bonded: int = 0
    unbonding: int = 0
    end_epoch: Epoch = 0
    ended_ms: int = 0
    is_slashed: bool = False


@dataclass(frozen=True)
class KeyRecord:
    """A key's owner. The key served from `first_epoch` until before `end_epoch`."""

    account: Address
    first_epoch: Epoch = 0
    end_epoch: Epoch = 0
    ended_ms: int = 0


def list_keys(validator: Validator) -> list[str]:
    """Return the state keys for the consensus, L1, encryption and three host keys. A missing key gives ""."""
    keys = (validator.public_key, validator.l1_address, validator.encryption_key)
    names = (*(key.hex() for key in keys), validator.votes, validator.data, validator.open)
    roles = ("consensus", "l1", "encryption", "host", "host", "host")
    paths = [f"key/{role}/{name}" for role, name in zip(roles, names, strict=True)]
    return [path if is_key(path) and not path.endswith("/") else "" for path in paths]


def list_signing_keys(validators: Sequence[Validator]) -> list[str]:
    """Return the state keys for the validators' consensus and L1 keys."""
    return [key for validator in validators for key in list_keys(validator)[:2] if key]


class Staking:
    """The staking part of the system state. Methods that move fee units change the `balances` that they receive."""

    def __init__(self, genesis: Genesis) -> None:
        self.genesis = genesis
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
        validators = self.genesis.committee.validators
        for each in validators:
            counted, stake = each.power * self.genesis.parameters.stake_unit, self.stakes.get(each.account, Stake())
            self.stakes[each.account] = replace(stake, bonded=max(stake.bonded, counted))
            self.services[each.account] = Service(counted, counted, counted)
            self.validators[each.account], self.names[each.name] = replace(each, power=1), each.account
            self.keys |= {key: KeyRecord(each.account) for key in list_keys(each) if key}
        for key in list_signing_keys(validators):
            self.keys[key] = replace(self.keys[key], first_epoch=self.epoch, end_epoch=self.epoch + 2)
        self.validator_ids += len(validators)
        self._rank([each.account for each in validators])

    def retire(self, validators: Sequence[Validator], time_ms: int) -> None:
        """Remove the registrations of a predecessor's validators and of all candidates (U4)."""
        for account in (*self.candidates, *(each.account for each in validators)):
            self.validators.pop(account, None)
            self.services.pop(account, None)
        self.candidates = []
        for key in list_signing_keys(validators):
            self.keys[key] = replace(self.keys[key], end_epoch=self.epoch, ended_ms=time_ms)

    def copy(self) -> Staking:
        """Return an independent copy."""
        other = copy(self)
        vars(other).update({name: copy(value) for name, value in vars(self).items() if isinstance(value, dict | list)})
        return other

    @property
    def staked(self) -> int:
        return sum(stake.bonded + stake.unbonding for stake in self.stakes.values())

    @property
    def entries(self) -> State:
        """The keys of the system state, where zero stands for an absent key."""
        state: State = {"epoch": self.epoch, "staked": self.staked, "validator_ids": self.validator_ids}
        state |= {"unbonding_head": self.queue_head, "unbonding_tail": self.queue_head + len(self.queue)}
        state |= {f"unbonding/{at:016x}": account for at, account in enumerate(self.queue, self.queue_head)}
        state |= {"slashings": len(self.slashings)} | {f"slashing/{i}": each for i, each in enumerate(self.slashings)}
        state |= {f"name/{name}": account for name, account in self.names.items()}
        state |= {f"validator/{account.hex()}": encode(each) for account, each in self.validators.items()}
        state |= {f"service/{account.hex()}": each.to_bytes() for account, each in self.services.items()}
        for account, stake in self.stakes.items():
            fields = _pack(stake.bonded, stake.unbonding, stake.end_epoch, stake.ended_ms)
            state[f"stake/{account.hex()}"] = fields + bytes([stake.is_slashed])
        for key, record in self.keys.items():
            state[key] = record.account + _pack(record.first_epoch, record.end_epoch, record.ended_ms)
        for page, start in enumerate(range(0, len(self.candidates), CANDIDATES_PER_PAGE)):
            accounts = self.candidates[start : start + CANDIDATES_PER_PAGE]
            state[f"candidates/{page}"] = b"".join(each + _pack(self.stakes[each].bonded) for each in accounts)
        return state

    def _rank(self, applicants: Sequence[Address]) -> None:
        """Keep the largest eligible stakes among the candidates and the applicants (K1)."""
        bonded = {each: self.stakes.get(each, Stake()).bonded for each in (*self.candidates, *applicants)}
        unit = self.genesis.parameters.stake_unit
        eligible = [account for account in bonded if account in self.validators and bonded[account] >= unit]
        self.candidates = sorted(eligible, key=lambda account: (-bonded[account], account))[:MAX_CANDIDATES]

    def run(
        self,
        operation: Operation,
        payer: Address,
        balances: dict[Address, int],
        block: BlockPosition,
        bridge: Mapping[str, StateValue],
    ) -> int:
        """Run one of `OPERATIONS` that has passed the stateless checks, and return the stake that it burns."""
        if operation.name == "unjail":
            require(not operation.arguments, "BAD_ARGUMENT")
            self._unjail(payer)
            return 0
        require(len(operation.arguments) == 1, "BAD_ARGUMENT")
        argument, stake = operation.arguments[0], self.stakes.get(payer, Stake())
        if operation.name == "accuse":
            assert isinstance(argument, bytes)
            return self.slash(Accusation(payer, decode(argument, Offence)), balances, block, bridge)
        amount = argument if isinstance(argument, int) else 0
        require(operation.name == "set_keys" or amount > 0, "BAD_ARGUMENT")
        is_open = operation.name == "unbond" or (operation.name == "bond" and bool(self.genesis.secured_rollups))
        require(is_open or self.genesis.may_validate(payer), "NOT_ALLOWED")
        require(not stake.is_slashed, "SLASHED")
        if operation.name == "bond":
            require(balances[payer] >= amount, "INSUFFICIENT")
            total, parameters = stake.bonded + amount, self.genesis.parameters
            require(total >= parameters.stake_unit or (is_open and total >= parameters.executor_bond), "BELOW_MINIMUM")
            balances[payer] -= amount
            self.stakes[payer] = replace(stake, bonded=stake.bonded + amount)
        elif operation.name == "unbond":
            require(stake.bonded >= amount, "INSUFFICIENT")
            self.stakes[payer] = Stake(stake.bonded - amount, stake.unbonding + amount, self.epoch + 2)
            self.queue += [] if payer in self.queue else [payer]
        else:
            assert isinstance(argument, bytes)
            self._register(payer, decode(argument, Registration))
        self._rank([payer])
        return 0

    def _unjail(self, account: Address) -> None:
        """K5."""
        require(not self.stakes.get(account, Stake()).is_slashed, "SLASHED")
        require(self.services.get(account, Service()).is_jailed, "NOT_JAILED")
        self.services[account] = replace(self.services[account], is_jailed=False)
        self._rank([account])

    def _register(self, account: Address, new: Registration) -> None:
        """K2."""
        votes, data, open_host = map(compute_peer_id, new.hosts)
        fields = (new.l1_address, new.encryption_key, votes, data, open_host, new.address)
        validator = Validator(new.name, new.public_key, 1, self.validator_ids, account, *fields)
        keys, old = list_keys(validator), self.validators.get(account)
        changed = [old is None or key != list_keys(old)[role] for role, key in enumerate(keys)]
        require(changed[0] or not any(changed), "BAD_ROTATION")
        require(all(changed[3:]) or not any(changed[3:]), "BAD_ROTATION")
        for key, is_changed in zip(keys, changed, strict=True):
            if is_changed:
                require(key not in self.keys, "KEY_TAKEN")
                self.keys[key] = KeyRecord(account)
        require(self.names.setdefault(new.name, account) == account, "NAME_TAKEN")
        if old is not None and not changed[3]:
            validator = replace(validator, id=old.id)
        else:
            self.validator_ids += 1
        self.validators[account] = validator

    def slash(
        self,
        accusation: Accusation,
        balances: dict[Address, int],
        block: BlockPosition,
        bridge: Mapping[str, StateValue],
    ) -> int:
        """Take the offender's stake, reward the accuser and return the amount to burn (K3)."""
        offence = accusation.offence
        role, rule = ("consensus", f"X{offence.rule}") if isinstance(offence, ConsensusOffence) else ("l1", "B1")
        record = self.keys.get(f"key/{role}/{offence.key.hex()}", KeyRecord(b""))
        require(record.first_epoch <= offence.epoch < record.end_epoch, "NOT_LIABLE")
        require(not self._is_period_over(record, block, bridge), "NOT_LIABLE")
        require(not self.stakes[record.account].is_slashed, "SLASHED")
        return self.take_stake(record.account, rule, offence.epoch, block.height, accusation.accuser, balances)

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
        self._rank([])
        self.slashings.append(encode((account, rule, epoch, height, amount, accuser)))
        if accuser is None:
            return amount
        balances[accuser] = balances.get(accuser, 0) + amount // 20
        return amount - amount // 20

    def _is_period_over(
        self, service: Stake | KeyRecord, block: BlockPosition, bridge: Mapping[str, StateValue]
    ) -> bool:
        """K4. `bridge` holds the system keys `anchored_epochs` and `bridge_frozen`."""
        is_anchored = int(bridge.get("anchored_epochs", 0)) >= service.end_epoch
        return (
            service.ended_ms > 0
            and block.time_ms >= service.ended_ms + self.genesis.parameters.unbonding_ms
            and self.epoch >= service.end_epoch + UNBONDING_EPOCHS
            and (is_anchored or self.genesis.l1 is None or bool(bridge.get("bridge_frozen")))
        )

    def elect(self, ending: Committee, sitting: Committee, block: BlockPosition) -> Sequence[Validator]:
        """Enter the epoch of `sitting`, and return the validators of the one after it (E1, K1)."""
        self.epoch = sitting.epoch
        incumbents = {validator.account: validator for validator in sitting.validators}
        due = assess(self.services, ending, sitting, block.view, self.genesis.parameters.jail_min_views)
        jail(self.services, due, sitting, self._list_full(incumbents), election.get_min_size(self.genesis))
        bonded = {
            account: self.stakes[account].bonded
            for account in (*self.candidates, *incumbents)
            if self.stakes[account].bonded >= self.genesis.parameters.stake_unit
            and not self.services.get(account, Service()).is_jailed
            and self.genesis.may_validate(account)
        }
        self._rank(list(incumbents))
        proven = self._retain(incumbents, bonded)
        observed = list_observed(ending, sitting)
        registrations = self.validators | self._defer_key_changes(incumbents, proven, observed)
        signing = [
            account
            for account in proven
            if account in observed
            and not self.services[account].is_offline
            and registrations[account].public_key == incumbents[account].public_key
        ]
        previous = {account: self.services[account].next for account in incumbents}
        counted = election.count_stakes(self.genesis, bonded, proven, previous, signing)
        members = [
            replace(registrations[account], power=election.compute_power(self.genesis, stake, counted.values()))
            for account, stake in counted.items()
        ]
        elected = sorted(members, key=lambda validator: validator.id) or sitting.validators
        for account in (*self.services, *(counted.keys() - self.services.keys())):
            old, stake = self.services.get(account, Service()), (counted or previous).get(account, 0)
            self.services[account] = replace(old, proven=min(old.proven, stake), current=old.next, next=stake)
        for key in list_signing_keys(elected):
            first_epoch = self.keys[key].first_epoch if self.keys[key].end_epoch else self.epoch + 1
            self.keys[key] = KeyRecord(self.keys[key].account, first_epoch, self.epoch + 2)
        for key in list_signing_keys(ending.validators):
            if self.keys[key].end_epoch == self.epoch:
                self.keys[key] = replace(self.keys[key], ended_ms=block.time_ms)
        return elected

    def _list_full(self, incumbents: Iterable[Address]) -> list[Address]:
        """Return the incumbents that count towards the minimum size of the committee."""
        return [
            account
            for account in incumbents
            if self.services[account].proven >= self.genesis.parameters.stake_unit
            and not (self.stakes[account].is_slashed or self.services[account].is_jailed)
        ]

    def _retain(self, incumbents: Collection[Address], bonded: Mapping[Address, int]) -> dict[Address, int]:
        """Return the proven stakes of the incumbents that stay, and hold the stakes of those whose departure waits."""
        proven = {each: min(bonded[each], self.services[each].proven) for each in incumbents if each in bonded}
        full = self._list_full(incumbents)
        for account in sorted(full, key=lambda each: -self.stakes[each].bonded - self.stakes[each].unbonding):
            if account not in proven and len(proven.keys() & full) < election.get_min_size(self.genesis):
                proven[account] = self.services[account].proven
                self.stakes[account] = replace(self.stakes[account], end_epoch=self.epoch + 2, ended_ms=0)
        return proven

    def _defer_key_changes(
        self, incumbents: Mapping[Address, Validator], proven: Mapping[Address, int], observed: Collection[Address]
    ) -> dict[Address, Validator]:
        """Return the old registrations of the incumbents whose change of keys waits."""
        at_risk = {account: 0 if self.services[account].is_offline else proven[account] for account in proven}
        untried = sum(stake for account, stake in at_risk.items() if account not in observed)
        queue = [
            each
            for each, old in incumbents.items()
            if each in proven and self.validators[each].public_key != old.public_key
        ]
        queue.sort(key=lambda account: self.keys[list_keys(incumbents[account])[0]].first_epoch)
        waiting = election.list_waiting_changes(queue, at_risk, untried, sum(proven.values()))
        return {account: incumbents[account] for account in waiting}

    def release(self, balances: dict[Address, int], block: BlockPosition, bridge: Mapping[str, StateValue]) -> int:
        """Visit the head of the queue after the election, and return the number of accounts that left it (K4)."""
        visited, self.queue, released = self.queue[:MAX_VISITS], self.queue[MAX_VISITS:], 0
        self.queue_head += len(visited)
        for account in visited:
            stake = self.stakes[account]
            if stake.is_slashed or (self._is_period_over(stake, block, bridge) and account not in self.liable):
                balances[account] = balances.get(account, 0) + stake.unbonding
                self.stakes[account] = Stake(stake.bonded, is_slashed=stake.is_slashed)
                released += 1
                continue
            self.queue.append(account)
            if stake.ended_ms == 0 and self.epoch >= stake.end_epoch:
                self.stakes[account] = replace(stake, ended_ms=block.time_ms)
        return released


def _pack(*numbers: int) -> bytes:
    return b"".join(number.to_bytes(8) for number in numbers)
