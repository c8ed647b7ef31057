"""The stakes and registrations of the genesis validators, and the bonds of the genesis executors (K1, W5)."""

from __future__ import annotations

from dataclasses import replace

from sequencer.execution.staking import ledger
from sequencer.execution.staking.candidates import encode_candidates
from sequencer.execution.staking.service import Service, make_service_key
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import encode
from sequencer.protocol.primitives import Address, StateValue


def map_genesis_stakes(genesis: Genesis) -> dict[Address, int]:
    """Return the bonded stake of each genesis validator's account."""
    return {each.account: each.power * genesis.parameters.stake_unit for each in genesis.committee.validators}


def map_genesis_bonds(genesis: Genesis) -> dict[Address, int]:
    """Return the bonded stake of each account that owns a seat of a secured rollup."""
    accounts = (account for rollup in genesis.rollups if rollup.supports.steps for account in rollup.seat_accounts)
    return dict.fromkeys(accounts, genesis.parameters.executor_bond)


def make_genesis_stakes(genesis: Genesis) -> list[tuple[str, StateValue]]:
    """Return the initial staking records."""
    validators, unit = genesis.committee.validators, genesis.parameters.stake_unit
    stakes, bonds = map_genesis_stakes(genesis), map_genesis_bonds(genesis)
    entries: dict[str, StateValue] = {ledger.STAKED_KEY: sum(stakes.values()) + sum(bonds.values())}
    entries.update((ledger.make_stake_key(account), ledger.Stake(bond).to_bytes()) for account, bond in bonds.items())
    entries[ledger.VALIDATOR_IDS_KEY] = len(validators)
    for validator in validators:
        account = validator.account
        entries[ledger.make_stake_key(account)] = ledger.Stake(stakes[account]).to_bytes()
        entries[make_service_key(account)] = Service(stakes[account], stakes[account], stakes[account]).to_bytes()
        entries[ledger.make_validator_key(account)] = encode(replace(validator, power=1))
        entries[ledger.make_name_key(validator.name)] = account
        for role, key in ledger.map_record_keys(validator).items():
            entries[key] = ledger.KeyRecord(account, end_epoch=2 if role in ledger.SIGNING_ROLES else 0).to_bytes()
    entries.update((key, page) for key, page in encode_candidates(stakes, unit).items() if page)
    return list(entries.items())
