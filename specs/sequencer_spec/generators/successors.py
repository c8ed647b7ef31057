"""Vectors for a light client that follows planned upgrades (U6)."""

from copy import copy
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.light_client import EPOCH_MS, PERIOD_MS, START_MS, History
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.light_client import LightClient
from sequencer_spec.proofs import Receipt, verify_file
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.committee import Committee, make_committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Predecessor


@samples.report_validity
def _follow(given: Json) -> Json:
    light = LightClient(samples.read_genesis(given), int(given["now_ms"]))
    if (trust := given["trust"]) is not None:
        successors = [samples.read_genesis({"genesis": file}) for file in trust["successors"]]
        change = decode(from_hex(trust["change"]), EpochChange)
        light.start(trust["epoch"], from_hex(trust["digest"]), change, successors)
    for step in given["steps"]:
        if "change" in step:
            light.apply(decode(from_hex(step["change"]), EpochChange))
        else:
            light.follow(samples.read_genesis(step), decode(from_hex(step["certificate"]), CommitmentCertificate))
    if given["receipt"] is not None:
        verify_file(from_hex(given["receipt"]), Receipt, light.genesis, light)
    return {"genesis_hash": to_hex(light.genesis.hash)}


def _upgrade(history: History, halt: EpochChange, committee: Committee | None = None, **changes: Any) -> History:
    """Return the history after an upgrade that doubles the unbonding period. `changes` alter its predecessor field."""
    old = history.genesis
    members = halt.next_validators if committee is None else committee.validators
    predecessor = Predecessor(
        commitment=halt.commitment,
        committees=(members, members),
        first_founder_id=0,
        network_id=old.network_id,
        first_time_ms=START_MS,
        first_parameters=samples.GENESIS.parameters,
        is_recovery=False,
    )
    upgraded = copy(history)
    upgraded.genesis = replace(
        old,
        time_ms=halt.commitment.time_ms,
        parameters=replace(old.parameters, unbonding_ms=2 * old.parameters.unbonding_ms),
        predecessor=replace(predecessor, **changes),
    )
    first = upgraded.genesis.first_epoch
    upgraded.committees = {epoch: make_committee(upgraded.genesis.hash, epoch, members) for epoch in (first, first + 1)}
    upgraded.changes = [upgraded.end(first)]
    return upgraded


def _prove(history: History, later_epochs: int = 0, signers: tuple[int, ...] = (0, 1, 3)) -> Json:
    """Return the step with a history's genesis and a certificate, by default of its first epoch."""
    epoch = history.genesis.first_epoch + later_epochs
    certificate = history.certify(history.commit(epoch, 10 * epoch + 1), epoch, signers, history.committees[epoch])
    return {"genesis": to_wire(history.genesis), "certificate": to_wire(certificate)}


def _trust(change: EpochChange, *successors: History) -> Json:
    return {
        "epoch": change.commitment.epoch,
        "digest": to_hex(change.commitment.digest),
        "change": to_wire(change),
        "successors": [to_wire(history.genesis) for history in successors],
    }


def _make_receipt(history: History, epoch: int) -> str:
    return str(history.ask([], history.commit(epoch, 10 * epoch + 5))["receipt"])


def _list_cases() -> list[Case]:
    old = History(START_MS)
    first, halt, later = old.changes
    new = _upgrade(old, halt)
    newest = _upgrade(new, new.changes[0])
    recovery = _upgrade(old, halt, is_recovery=True)
    other_halt = _upgrade(old, halt, commitment=replace(halt.commitment, exec_root=fill(9)))
    other_committee = _upgrade(old, halt, old.committees[0])
    other_parameters = replace(new.genesis, parameters=old.genesis.parameters)
    expiry = halt.commitment.time_ms + EPOCH_MS + PERIOD_MS

    def give(
        *steps: EpochChange | Json,
        trust: Json | None = None,
        receipt: str | None = None,
        now_ms: int = START_MS + 4 * EPOCH_MS,
    ) -> Json:
        encoded = [{"change": to_wire(step)} if isinstance(step, EpochChange) else step for step in steps]
        return {
            "genesis": to_wire(old.genesis),
            "trust": trust,
            "steps": encoded,
            "receipt": receipt,
            "now_ms": str(now_ms),
        }

    proof = _prove(new)
    once = (first, halt, proof)
    twice = (*once, new.changes[0], _prove(newest))
    old_certificate = {"certificate": to_wire(later.certificate)}
    valid = [
        ("An upgrade that its first committee has certified", "1 2 3 4 5", give(*once)),
        ("An upgrade just before that committee expires", "5", give(proof, trust=_trust(halt), now_ms=expiry - 1)),
        ("A receipt from before two upgrades", "6", give(*twice, receipt=_make_receipt(old, 1))),
        ("A receipt from between two upgrades", "6", give(*twice, receipt=_make_receipt(new, 2))),
        ("A receipt from after two upgrades", "6", give(*twice, receipt=_make_receipt(newest, 3))),
        ("A trusted epoch after two upgrades", "7", give(trust=_trust(newest.changes[0], new, newest), now_ms=expiry)),
    ]
    invalid = [
        ("A recovery that the elected committee has certified", "1", give(first, halt, _prove(recovery))),
        ("A successor without a predecessor", "1", give(first, halt, _prove(old, later_epochs=2))),
        ("An upgrade from another closing block", "2", give(first, halt, _prove(other_halt))),
        ("An upgrade from an unverified closing block", "2", give(first, proof)),
        ("A second upgrade from the same closing block", "2", give(*once, _prove(_upgrade(new, halt)))),
        ("An upgrade of a chain that has continued", "3", give(first, halt, later, proof)),
        ("An earlier upgrade that the newest committee signs", "3", give(*old.changes, _prove(new, later_epochs=1))),
        ("An upgrade with a certificate of its second epoch", "4", give(first, halt, _prove(new, later_epochs=1))),
        ("An upgrade with a certificate of the old genesis", "4", give(first, halt, proof | old_certificate)),
        ("An upgrade with other parameters", "4", give(first, halt, proof | {"genesis": to_wire(other_parameters)})),
        ("An upgrade that names its own committee", "4", give(first, halt, _prove(other_committee))),
        ("An upgrade without a quorum", "4", give(first, halt, _prove(new, signers=(0, 1)))),
        ("An upgrade that only its own trusting period covers", "5", give(proof, trust=_trust(halt), now_ms=expiry)),
        ("A receipt of the old genesis after its last epoch", "6", give(*once, receipt=_make_receipt(old, 2))),
        ("An epoch change of the old genesis after its last epoch", "6", give(*once, later)),
        (
            "An old receipt that only the new trusting period covers",
            "6",
            give(proof, trust=_trust(halt), receipt=_make_receipt(old, 1), now_ms=expiry - 1),
        ),
        ("A trusted epoch after a recovery", "7", give(trust=_trust(recovery.changes[0], recovery))),
        ("A trusted epoch without the first of two upgrades", "7", give(trust=_trust(newest.changes[0], newest))),
        ("A trusted epoch with another upgrade", "7", give(trust=_trust(new.changes[0], other_halt))),
    ]
    return samples.expand_rules("U6", samples.list_validity_cases(_follow, lambda given: given, valid, invalid))


HANDLERS = [
    Handler(
        "successor",
        """Follow epoch changes and upgrades at `now_ms`, and then verify a receipt file unless it is null (U6).
        Input: {genesis, trust, steps, receipt, now_ms (decimal)}. A step is {change} or {genesis, certificate}.
        `trust` is null or {epoch (a JSON number), digest, change, successors}, with the end of that epoch and the
        genesis files that lead to it, oldest first.
        Output: {valid: false} if any step fails, or else {valid: true, genesis_hash} for the newest genesis.""",
        _follow,
        _list_cases,
    )
]
