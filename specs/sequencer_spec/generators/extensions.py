"""Find the extensions that an implementation needs for a case."""

from collections.abc import Iterable
from functools import cache, lru_cache

from sequencer_spec import peer_messages as messages
from sequencer_spec.encoding import InvalidError, decode
from sequencer_spec.generators.case import Case, Handler, Json, from_hex
from sequencer_spec.generators.requirements import CORE, THIS_NODE, read_sections
from sequencer_spec.generators.variants import list_nested
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.directory import ExecutorKey, RollupRequest
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.epoch_change import L1Certificate
from sequencer_spec.types.extension import PREREQUISITES, Extension
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import InboxBody, RangeVote
from sequencer_spec.types.l1 import L1Vote
from sequencer_spec.types.staking import ConsensusOffence, L1Offence, Registration
from sequencer_spec.types.steps import Step
from sequencer_spec.types.uploads import Challenge, ValidityProof

_GENESIS_MEMBERS = ("genesis", "continuation")
_EXTENSION_TYPES: dict[Extension, tuple[type, ...]] = {
    Extension.STAKING: (Registration, ConsensusOffence, L1Offence),
    Extension.DIRECTORY: (RollupRequest, ExecutorKey),
    Extension.ENCRYPTION: (ValidatorShares, messages.DecryptionShares, messages.BlockShares),
    Extension.BRIDGE: (InboxBody, RangeVote, L1Vote, L1Certificate, L1Offence),
    Extension.SECURED_ROLLUPS: (Assertion, Step, Challenge),
    Extension.VALIDITY_PROOFS: (ValidityProof,),
}
"""The objects and messages that each extension defines."""


def add_prerequisites(extensions: Iterable[Extension]) -> tuple[Extension, ...]:
    """Return the extensions and those on which they build, in the order of `Extension`."""
    needed: set[Extension] = set()
    for extension in extensions:
        needed.add(extension)
        needed.update(PREREQUISITES.get(extension, ()))
    return tuple(extension for extension in Extension if extension in needed)


def list_needed(handler: Handler, case: Case) -> tuple[Extension, ...]:
    """Return the extensions of a case's networks and cited rules, and those that it or its handler states."""
    needed = {*handler.extensions, *case.extensions, *find_in_input(case.input)}
    rules = case.rules.split()
    for obligation in case.obligations:
        rules += obligation["rules"]
    for rule in rules:
        needed.update(list_for_rule(rule))
    return add_prerequisites(needed)


def list_for_rule(rule: str) -> tuple[Extension, ...]:
    """Return the extension that defines a section or a requirement, if any, and those on which it builds."""
    scope = _read_scopes().get(rule.partition(".")[0], CORE)  # The coverage table reports unknown ids.
    if scope in (CORE, THIS_NODE):
        return ()
    return add_prerequisites([Extension(scope)])


def find_in_object(value: object) -> list[Extension]:
    """Return the extensions that define an object or one of the objects in it."""
    nested = {type(inner) for inner in list_nested(value)}
    return [extension for extension, types in _EXTENSION_TYPES.items() if not nested.isdisjoint(types)]


def find_in_input(given: Json) -> set[Extension]:
    """Return the extensions of every valid genesis in an input, without which a node refuses that genesis (N2)."""
    found: set[Extension] = set()
    if isinstance(given, list):
        for element in given:
            found |= find_in_input(element)
    elif isinstance(given, dict):
        for name, value in given.items():
            is_genesis = name in _GENESIS_MEMBERS and isinstance(value, str)
            found |= _find_in_genesis(value) if is_genesis else find_in_input(value)
    return found


@lru_cache(maxsize=16)
def _find_in_genesis(text: str) -> frozenset[Extension]:
    try:
        genesis: Genesis = decode(from_hex(text), Genesis)
    except InvalidError:
        return frozenset()
    return genesis.extensions


@cache
def _read_scopes() -> dict[str, str]:
    return {section.id: section.scope for section in read_sections()}
