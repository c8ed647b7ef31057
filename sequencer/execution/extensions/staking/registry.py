"""Register and rotate a validator's keys (K2). `check_item` has already verified the proofs of possession."""

from dataclasses import replace

from sequencer.execution.extensions.staking import ledger
from sequencer.protocol.chain.staking import HOST_ROLES, KeyRole, Registration
from sequencer.protocol.codec import encode
from sequencer.protocol.primitives import Address
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import Revert


def register(system: Journal, account: Address, registration: Registration) -> None:
    """Replace an account's registration, or revert with BAD_ROTATION, KEY_TAKEN or NAME_TAKEN."""
    previous = ledger.read_validator(system.get, account)
    validator = registration.to_validator(system.get_amount(ledger.VALIDATOR_IDS_KEY), account)
    old_keys = {} if previous is None else ledger.map_record_keys(previous)
    new_keys = {role: key for role, key in ledger.map_record_keys(validator).items() if key != old_keys.get(role)}
    new_hosts = sum(role in new_keys for role in HOST_ROLES)
    # A node finds its place in a committee by its consensus key, so two nodes with the same one would both sign.
    if new_keys and KeyRole.CONSENSUS not in new_keys:
        raise Revert("BAD_ROTATION", "a new consensus key along with any other new key", "the current consensus key")
    if new_hosts not in (0, len(HOST_ROLES)):
        raise Revert("BAD_ROTATION", "three new host keys or none", str(new_hosts))
    for role, key in new_keys.items():
        if system.get(key) is not None:
            raise Revert("KEY_TAKEN", f"a {role.name.lower()} key that was never registered", key)
        system.set(key, ledger.KeyRecord(account).to_bytes())
    if system.get(ledger.make_name_key(validator.name)) not in (None, account):
        raise Revert("NAME_TAKEN", "a name that no other account has used", validator.name)
    system.set(ledger.make_name_key(validator.name), account)
    if previous is None or new_hosts:
        system.add(ledger.VALIDATOR_IDS_KEY, 1)
    else:
        validator = replace(validator, id=previous.id)
    system.set(ledger.make_validator_key(account), encode(validator))
