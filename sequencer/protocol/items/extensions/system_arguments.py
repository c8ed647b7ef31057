"""The stateless checks of the encoded arguments of staking and directory operations."""

from sequencer.protocol.chain.directory import ExecutorKey, RollupRequest
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.chain.staking import Registration
from sequencer.protocol.codec import decode
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import ACCUSE, REGISTER, SET_EXECUTOR, SET_KEYS, Bundle
from sequencer.protocol.items.extensions.accusation import Offence
from sequencer.protocol.items.outcome import Reason, Rejection


def check_signed_argument(bundle: Bundle, rules: ItemRules, verifier: Verifier) -> Rejection | None:
    """Verify the signatures in the argument of a system operation (K2, K3, A51, A52).

    Return a rejection if the check fails, and None if it passes or nothing is signed. Raise `DecodeError` if the
    argument is malformed.
    """
    operation = bundle.legs[0].operations[0]
    path = "item.body.legs[0].operations[0].arguments"
    if operation.name not in (SET_KEYS, ACCUSE, REGISTER, SET_EXECUTOR):
        return None
    if len(operation.arguments) != 1 or not isinstance(data := operation.arguments[0], bytes):
        raise DecodeError(path, f"must be one byte string for {operation.name}")
    if operation.name == REGISTER:
        decode(data, RollupRequest, f"{path}[0]")
        return None
    if operation.name == SET_EXECUTOR:
        if decode(data, ExecutorKey, f"{path}[0]").has_valid_proof(rules.network_id, bundle.payer, verifier):
            return None
        return Rejection(Reason.BAD_SIGNATURE, f"{path}[0].proof", "is not valid for this network and payer")
    if operation.name == ACCUSE:
        offence: Offence = decode(data, Offence, f"{path}[0]")
        return offence.check(f"{path}[0]", rules, verifier)
    registration = decode(data, Registration, f"{path}[0]")
    if proof := registration.find_invalid_proof(rules.network_id, bundle.payer, verifier):
        return Rejection(Reason.BAD_SIGNATURE, f"{path}[0].{proof}", "is not valid for this network and payer")
    return None
