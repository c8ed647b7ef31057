"""Reject the items of the extensions that a network does not have (N3).

These checks precede the extension's own, so that this node agrees with a node that does not implement it.
"""

from sequencer.protocol.chain.extensions import Extension, explain_absence
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.items.attestation import AttestationKind
from sequencer.protocol.items.bundle import (
    ACCUSE,
    BOND,
    CONTROL,
    DECRYPT,
    REGISTER,
    SET_EXECUTOR,
    SET_EXIT,
    SET_KEYS,
    TRANSFER_SEAT,
    UNBOND,
    UNJAIL,
    UPLOAD,
    Bundle,
)
from sequencer.protocol.items.extensions.accusation import ACCUSATION_KIND
from sequencer.protocol.items.extensions.evm_bundle import EVM_BUNDLE_KIND
from sequencer.protocol.items.extensions.inbox import INBOX_KIND
from sequencer.protocol.items.outcome import Reason, Rejection

_EXTENSIONS_BY_KIND: dict[int, Extension] = {
    EVM_BUNDLE_KIND: Extension.ETHEREUM,
    INBOX_KIND: Extension.BRIDGE,
    ACCUSATION_KIND: Extension.STAKING,
    AttestationKind.ASSERTION: Extension.SECURED_ROLLUPS,
}
_EXTENSIONS_BY_OPERATION = {
    BOND: Extension.STAKING,
    UNBOND: Extension.STAKING,
    SET_KEYS: Extension.STAKING,
    UNJAIL: Extension.STAKING,
    ACCUSE: Extension.STAKING,
    REGISTER: Extension.DIRECTORY,
    SET_EXECUTOR: Extension.DIRECTORY,
    TRANSFER_SEAT: Extension.DIRECTORY,
    DECRYPT: Extension.ENCRYPTION,
    SET_EXIT: Extension.BRIDGE,
    CONTROL: Extension.DEVELOPMENT,
    UPLOAD: Extension.SECURED_ROLLUPS,
}


def check_kind_extension(kind: int, rules: ItemRules) -> Rejection | None:
    """Return a rejection if the items of this kind belong to an extension that the network lacks."""
    return _check_extension(_EXTENSIONS_BY_KIND.get(kind), "item.kind", rules)


def check_operation_extension(bundle: Bundle, rules: ItemRules) -> Rejection | None:
    """Return a rejection if a bundle starts with a system operation of an extension that the network lacks."""
    operations = bundle.legs[0].operations
    if not bundle.is_system or not operations:
        return None
    extension = _EXTENSIONS_BY_OPERATION.get(operations[0].name)
    return _check_extension(extension, "item.body.legs[0].operations[0]", rules)


def _check_extension(extension: Extension | None, path: str, rules: ItemRules) -> Rejection | None:
    if extension is None or extension in rules.extensions:
        return None
    return Rejection(Reason.UNKNOWN_KIND, path, explain_absence(extension))
