"""Prove values of the state against the commitment of a recent height."""

from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import make_fee_balance_key, make_sequence_key
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address, Height, RollupId
from sequencer.vm.extensions.ethereum.upstream import Upstream


def prove_state(executed: ExecutedState, height: Height, rollup: RollupId, key: str) -> bytes:
    """Return an encoded `KeyProof` against the commitment of `height`, or raise `LocalError` for an invalid key.

    `build_state_proof_file` adds the certificate that an offline verifier needs.
    """
    is_covered = rollup in executed.amended_genesis.pins and Upstream.covers(key)
    if is_covered and executed.history.read(height, rollup, key).value is None:
        raise LocalError("key: has its value on the forked chain, which no proof covers; use the Ethereum methods")
    return executed.history.prove(height, rollup, key)


def prove_sequence(executed: ExecutedState, height: Height, payer: Address, nonce_key: int) -> bytes:
    """Prove a nonce key's next sequence number. An absent key means 0."""
    return prove_state(executed, height, SYSTEM_NAMESPACE, make_sequence_key(payer, nonce_key))


def prove_fee_balance(executed: ExecutedState, height: Height, payer: Address) -> bytes:
    """Prove a payer's fee balance. An absent key means 0."""
    return prove_state(executed, height, SYSTEM_NAMESPACE, make_fee_balance_key(payer))
