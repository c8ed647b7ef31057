"""Draw the genesis of a continuation."""

from dataclasses import replace

from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import draw_allowed, draw_parameters, draw_validators
from sequencer_spec.encoding import InvalidError
from sequencer_spec.execution.upgrade import resume
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.upgrades.exports import VerifiedExport
from sequencer_spec.upgrades.genesis import name_predecessor, verify_genesis


def try_upgrade(log: Log) -> bool:
    """Resume after a recovery or an upgrade. Return False if the drawn genesis may not follow (U3)."""
    rng = log.rng
    old = log.genesis
    commitment = log.chain.commitment
    export = VerifiedExport(old, commitment, log.state.epochs.current, log.state.system_state)
    accounts = rng.shuffled(sorted(log.state.staking.stakes.keys() - old.bonded_accounts))
    validators = []
    for validator in draw_validators(rng, log.features, f"h{commitment.height}-"):
        log.add_key(validator.name)
        validators.append(replace(validator, account=accounts.pop() if accounts and rng.chance(0.5) else None))
    rollups = [
        replace(rollup, state_quota=rng.integer(1 << 12, 1 << 32)) if rng.option(0.2) else rollup
        for rollup in old.rollups
    ]
    genesis = replace(
        old,
        time_ms=commitment.time_ms + rng.integer(0, 10**6),
        validators=tuple(validators),
        rollups=tuple(rollups),
        parameters=draw_parameters(rng, log.features, old.parameters, probability=0.25),
        allowed_validators=draw_allowed(rng),
        predecessor=name_predecessor(export),
    )
    if commitment.is_closing and rng.chance(0.7):
        genesis = _keep_validators(log, genesis, export)
    try:
        genesis.validate()
        verify_genesis(genesis, export)
    except InvalidError:
        return False
    resume(log.state, genesis)
    log.genesis = genesis
    log.chain.header = genesis.header
    return True


def _keep_validators(log: Log, recovery: Genesis, export: VerifiedExport) -> Genesis:
    """Return an upgrade with the changes of a recovery. A closed validator set loses some of its founders."""
    old = export.genesis
    allowed = recovery.allowed_validators
    if allowed is not None:
        staying = [founder.account for founder in old.founders.validators if log.rng.chance(0.8)]
        allowed = tuple(sorted({*allowed, *staying}))
    return replace(
        recovery,
        time_ms=export.commitment.time_ms,
        validators=old.validators,
        allowed_validators=allowed,
        predecessor=name_predecessor(export, is_recovery=False),
    )
