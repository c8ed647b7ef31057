"""Decide how much of each case binds every implementation.

Most handlers compute a value on which all nodes must agree, so their whole output binds. The handlers of steps record
what one node does, and the documents leave some of that to its choice. Such a case is treated in one of two ways:

* If the choice shows only in some outputs, the case's `binding` says which outputs to ignore.
* If the steps themselves rely on the choice, the case is a *regression case*, and its `choice` names the reason.

A case of either kind can state `obligations`, which bind every node. A regression case of steps must do so, because a
test of this node's choices alone belongs among its unit tests.

Only its author makes a case a regression case, by declaring the choice. Any other case must test a requirement, with
steps that work for every node, or its generation fails. The permitted variants in `tests/conformance/variants.py` check
that the binding cases ask for no more than the documents do.
"""

import json
from collections import defaultdict
from collections.abc import Iterator
from functools import cache

from sequencer_spec.encoding import decode
from sequencer_spec.generators.case import Case, Handler, Json, from_hex
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.consensus.steps import write_message
from sequencer_spec.generators.extensions import list_needed
from sequencer_spec.generators.replication.scenario import NO_OFFER
from sequencer_spec.generators.requirements import THIS_NODE, read_sections
from sequencer_spec.peer_messages import MESSAGES, Batches, EpochChanges, SnapshotOffer, SyncResponse
from sequencer_spec.types.attestation import ExecutorVote, VerdictList
from sequencer_spec.types.genesis import Genesis

_DEFINITIONS = {"T2": "V11.1", "T3": "V11.1", "T5": "V11.1", "T6": "T1.1", "P4": "P4.1"}
"""The requirement that a case tests if it cites one of these sections, which define the requirement's terms."""

_REQUIRED_BY = {
    "banned": "B4.5 C1.2 C2.2 E5e.3 E6.1 E6b.3 F7.5 F8c.2 F8d.2 H7.9 H10.4 R2b.5 R2b.6 messages#evidencemessage.2",
    "block_headers": "E4b.3 messages#getblockheaders.1",
    "certificate": "E4b.2 F1.1 F4.1 F6.1 F8.2 F8b.1 messages#getcertificates.1",
    "changes": "E6b.3 E13.1",
    "commitment_certificate": "E5e.2 F8.2",
    "hello": "E6.2 E6.3 E6c.1 F5.1 U1.1",
    "lane": "A13g.1 A14f.1 A14f.2 A14h.1 A14h.4 A14h.5 A14i.1 B7.2",
    "pings": "p2p#keepalive-and-closing.1",
}
"""Outputs that bind only in a case that cites one of these requirements."""

_FORBIDDEN_BY = {
    "assertion": "W10.4",
    "evidence": "I9.3 I9.4 messages#evidencemessage.1",
    "get_batches": "L6.1 L6.2 L6.3",
    "get_snapshot_chunk": "R2f.1",
    "sync_request": "E13.2 E13b.2",
}
"""Outputs that a node is free to omit. A case tests one of these requirements only if it expects no such output."""

_FREE = {
    "batch": "L1b L1c L2 L2b",
    "batches": "I14.1",
    "epoch_changes": "",
    "fetch": "",
    "get_certificates": "",
    "get_epoch_changes": "E6b.1 E6b.2",
    "get_snapshot": "H10.5 p2p#requesting-blocks.1",
    "get_state_nodes": "",
    "have": "L4 L4b L4d",
    "proven": "",
    "signed_digest": "",
    "sync_response": "H10.2 H10.3",
    "upload": "W13",
}
"""Outputs whose time, size or recipient is a choice, with the rules that the cases observe only through them."""

_UNOBSERVED = "B4.1 B4.3 H10.1 I12.1 I12.2 I14.2 I14.3 K3.6 R2g.2 p2p#requesting-blocks.2"
"""Further requirements that the cases observe only through a message, a ban or a delay of this node's choosing."""

_SNAPSHOT_CHECKS = {"E6c.4", "E13b.1", "R2f.1", "R2g.1", "R2i.1", "messages#snapshotmanifest.1"}
"""These forbid the installation of a snapshot, which binds a node however it would download one."""


class UnboundCaseError(Exception):
    """A case would bind no other implementation."""

    def __init__(self, handler: Handler, case: Case, problem: str) -> None:
        super().__init__(
            f"{handler.name}: the case {case.name!r} {problem}. "
            "Make it test a requirement in any node, if necessary with `rely_on` and an obligation. "
            "If it tests only a choice of this node, write a unit test instead."
        )


def classify(handler: Handler, case: Case, expected: Json) -> Json:
    """Return the members of a case that say which implementations it binds, and with which part of its output.

    Raise `UnboundCaseError` if the case binds no other node, unless it tests a small function and declares a choice.
    """
    return {"extensions": list_needed(handler, case), **_describe_binding(handler, case, expected)}


def _describe_binding(handler: Handler, case: Case, expected: Json) -> dict[str, Json]:
    """Return the member `choice` or `binding` of a case in its vector file, or nothing if the whole output binds."""
    if choice := case.choice or handler.choice:
        if handler.name.endswith("_steps") and not case.obligations:
            raise UnboundCaseError(handler, case, f"relies on Choice.{choice.name}, and has no obligation")
        return {"choice": choice.value}
    cited = case.rules.split()
    if _read_local_ids().issuperset(cited):
        raise UnboundCaseError(handler, case, "cites no rule of the protocol")
    if not handler.name.endswith("_steps") and handler.name != "finalized_chain":
        return {}
    transcript = _Transcript(case, expected)
    if "I11.1" in cited:  # A node may hold less than a bound allows, so only the bound itself can be compared.
        if "exceeded" not in transcript.outputs and "bounds" not in transcript.observed:
            raise UnboundCaseError(handler, case, "cites I11.1, but does not observe the bounds")
        return {"binding": {"rules": ["I11.1"], "only": ["exceeded"]}}
    if choice := next(_list_choices(transcript, set(cited)), None):
        raise UnboundCaseError(handler, case, f"has steps that rely on Choice.{choice.name}")
    rules = _list_tested_requirements(cited, transcript)
    if not rules:
        raise UnboundCaseError(handler, case, "cites no requirement that its binding outputs test")
    ignored = _list_ignored(transcript, set(rules))
    at_least = {"certificate", "commitment_certificate"}  # Any peer may send a certificate (G4).
    if "A13f.1" in rules:
        at_least.add("roots")  # Nothing forbids roots that are not due.
    at_least &= transcript.possible_outputs.difference(ignored)
    binding = {"rules": rules, "ignored": ignored, "at_least": sorted(at_least)}
    return {"binding": {name: value for name, value in binding.items() if value}}


class _Transcript:
    """The steps of a case, and the outputs that the specification's node gives for them."""

    def __init__(self, case: Case, expected: Json) -> None:
        self.input = case.input
        self.steps: list[Json] = case.input["steps"]
        self.observed = {name for part in (case.input, *self.steps) for name in part.get("observe", ())}
        if isinstance(expected, dict):
            expected = [expected.get("start", {}), *expected.get("steps", [expected])]
        self.results = [result for result in expected if isinstance(result, dict)]
        self.messages = [
            message for result in self.results for field in ("sent", "published") for message in result.get(field, ())
        ]
        self.outputs = {name for result in self.results for name in result} | set(map(_get_type, self.messages))
        """The names of the fields and the types of the messages in the results."""

    @property
    def possible_outputs(self) -> set[str]:
        """The outputs, and those that another node could have in this case."""
        groups = {
            "consensus": ("block_headers", "certificate", "get_certificates", "hello"),
            "lanes": ("batch", "batches", "get_batches", "have"),
            "evidence": ("signed_digest",),
            "fetches": ("fetch",),
            "links": ("commitment_certificate",),
        }
        grouped = {name for group in self.observed for name in groups.get(group, ())}
        return self.outputs | self.observed | grouped | {"banned", "evidence"}

    def list_sent(self, kind: str) -> list[Json]:
        """Return the expected messages of one type."""
        return [message for message in self.messages if _get_type(message) == kind]


def _get_type(message: Json) -> str:
    return str(message["type"] if isinstance(message, dict) else message.split()[0])


def _list_tested_requirements(cited: list[str], transcript: _Transcript) -> list[str]:
    """Return the cited requirements of the protocol that the binding outputs of a case test."""
    untested = {*_UNOBSERVED.split(), *" ".join(_FREE.values()).split(), *_read_local_ids()}
    for output, rules in _FORBIDDEN_BY.items():
        if output in transcript.outputs or output not in transcript.possible_outputs:
            untested.update(rules.split())
    if "certificate" not in transcript.outputs:
        untested.update(("F1.1", "F4.1", "F6.1"))
    if "bounds" not in transcript.observed:
        untested.add("I14.4")
    if "sync_response" in transcript.outputs:
        untested.update(("E6c.2", "E6c.3"))
    requirements = dict.fromkeys(_DEFINITIONS.get(rule, rule) for rule in cited)
    return [rule for rule in requirements if "." in rule and untested.isdisjoint((rule, rule.partition(".")[0]))]


def _list_ignored(transcript: _Transcript, rules: set[str]) -> list[str]:
    """Return the outputs that none of the tested requirements determines."""
    conditional = _REQUIRED_BY | _FORBIDDEN_BY
    ignored = {*_FREE, *(output for output, ids in conditional.items() if rules.isdisjoint(ids.split()))}
    if any(vote.get("is_resend") for vote in transcript.list_sent("finalize")):
        ignored.add("finalize")  # Resending a finalize vote is optional (V12).
    ignored &= transcript.possible_outputs
    if "proposal" in transcript.outputs:
        ignored.update(("digest", "signature"))  # Both cover the lagging flag, which a leader is free to set (V9).
    return sorted(ignored)


def _list_choices(transcript: _Transcript, cited: set[str]) -> Iterator[Choice]:
    """Yield the choices without which the steps of a case would not lead to its results."""
    given = transcript.input
    if "late_keys" in given or "observer" in given:
        yield Choice.OPERATION
    for step in transcript.steps:
        if "submit" in step or "gossip" in step:
            yield Choice.MEMPOOL
        if "client" in step or isinstance(step.get("restart"), str):
            yield Choice.OPERATION
        if "flood" in step:
            yield Choice.RESOURCES
        if "holders" in step and "C4.2" not in cited:
            yield Choice.REQUESTS
        if "message" in step:
            yield from _list_choices_of_response(step, transcript, cited)
    for proposal in transcript.list_sent("proposal"):
        header = proposal["header"]
        if any(header["positions"]) or header["digest"].removeprefix("0x") in json.dumps(given):
            yield Choice.PROPOSALS
    if "lane" in transcript.outputs and _has_choice_of_certificate(transcript):
        yield Choice.SIGNERS


def _list_choices_of_response(step: Json, transcript: _Transcript, cited: set[str]) -> Iterator[Choice]:
    """Yield a choice if the step delivers a response that another node need not have requested."""
    number = from_hex(step["message"][:6])[1]  # The number follows the one-byte header of [number, body].
    kind = next((types[number] for types in MESSAGES.values() if number in types), None)
    if kind is Batches or (kind in (SyncResponse, EpochChanges) and not step.get("on_request")):
        yield Choice.REQUESTS
    if kind is SyncResponse and "validator" in transcript.input and "H10.4" not in cited:
        yield Choice.REQUESTS  # A validator can also catch up by fetching headers and batches.
    if kind is SnapshotOffer and step["message"] != write_message(NO_OFFER):
        is_installed = any(result["height"] for result in transcript.results)
        if is_installed or cited.isdisjoint(_SNAPSHOT_CHECKS):
            yield Choice.SNAPSHOTS


def _has_choice_of_certificate(transcript: _Transcript) -> bool:
    """Return whether a validator can choose the signers of a certificate, or the order of its verdicts."""
    genesis = decode(from_hex(transcript.input["genesis"]), Genesis)
    thresholds = {rollup.id: rollup.executor_threshold for rollup in genesis.rollups}
    seats = defaultdict(set)
    for step in transcript.steps:
        for text in step.get("votes", ()):
            vote = decode(from_hex(text), ExecutorVote)
            if isinstance(vote.attestation, VerdictList) and len(vote.attestation.verdicts) > 1:
                return True
            seats[vote.attestation].add(vote.executor)
    return any(0 < thresholds.get(signed.rollup, 0) < len(signers) for signed, signers in seats.items())


@cache
def _read_local_ids() -> set[str]:
    """Return the ids of the sections and requirements that bind only this node."""
    sections = (section for section in read_sections() if section.scope == THIS_NODE)
    return {rule for section in sections for rule in (section.id, *section.requirements)}
