"""Draw encrypted bundles."""

from dataclasses import replace

from sequencer_spec import pvss
from sequencer_spec.draws.corruption import corrupt
from sequencer_spec.draws.logs.bundles import draw_bundle
from sequencer_spec.draws.logs.ethereum import draw_evm_item
from sequencer_spec.draws.logs.log import Log
from sequencer_spec.generators.encrypted_bundles import set_entries
from sequencer_spec.generators.execution.scenario import leg, op
from sequencer_spec.types.encryption import allocate_shares, compute_label, compute_payer_marker, pad


def add_encrypted_bundle(log: Log) -> None:
    """Encrypt a bundle or Ethereum transactions for this committee, the next one or both."""
    rng = log.rng
    inner = draw_bundle(log)
    if log.state.evms and rng.chance(0.5):
        plaintext, gas = draw_evm_item(log, compute_payer_marker(inner))
        gas = rng.near(gas) if rng.chance(0.5) else 2 * gas
    else:
        plaintext = log.sign_bundle(replace(inner, sequence=inner.sequence + log.draw_off_by_one()))
        gas = rng.choice((0, 0, rng.integer(0, 2**24)))
        declared = sum(part.client_gas for part in inner.legs)
        if declared:
            gas = rng.near(declared)
    outer = replace(
        inner, legs=(leg(0, op("decrypt", gas), signer=inner.payer),), deps=(), no_verdict=False, valid_from=1
    )
    if log.errs():
        plaintext = corrupt(rng, plaintext)
    message = plaintext if log.errs() else pad(plaintext)
    ciphertexts = []
    for offset in rng.choice([(0,)] * 6 + [(1,), (0, 1), (1, 0)]):
        allocation = allocate_shares(log.state.epochs.committees[log.state.epochs.current + offset])
        assert allocation is not None
        ciphertext = pvss.encrypt(message, compute_label(outer), allocation.recipients, rng.randbytes(32))
        ciphertexts.append(corrupt(rng, ciphertext) if log.errs() else ciphertext)
    log.add_bundle(set_entries(outer, *ciphertexts))


def add_undecryptable_bundles(log: Log) -> None:
    """Add encrypted bundles that are addressed to nobody, and cheaply use up the capacity of a block."""
    payer = max(log.key_names, key=lambda account: log.state.fee_balances.get(account, 0))
    for _ in log.rng.parts(log.rng.integer(4, 70)):
        log.add_system_item(payer, op("decrypt", 0), [b"?"])
