"""Vectors for a light client that follows planned upgrades (U6)."""

from copy import copy
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.examples import Examples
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


class _Upgrades:
    """A network that halts after epoch 1 to be upgraded, and is upgraded again after epoch 2."""

    def __init__(self) -> None:
        self.old = History(START_MS, has_open_staking=True)
        self.until_halt = self.old.changes[:2]
        self.halt = self.until_halt[-1]
        self.new = _upgrade(self.old, self.halt)
        self.newest = _upgrade(self.new, self.new.changes[0])
        self.recovery = _upgrade(self.old, self.halt, is_recovery=True)
        self.of_other_halt = _upgrade(self.old, self.halt, commitment=replace(self.halt.commitment, exec_root=fill(9)))
        self.expiry_ms = self.halt.commitment.time_ms + EPOCH_MS + PERIOD_MS
        """When the committee that follows the halt expires under the old trusting period."""

    def give(
        self,
        *steps: EpochChange | Json,
        trust: Json | None = None,
        receipt: str | None = None,
        now_ms: int = START_MS + 4 * EPOCH_MS,
    ) -> Json:
        """Return the input for a client that starts from the old genesis."""
        return {
            "genesis": to_wire(self.old.genesis),
            "trust": trust,
            "steps": [{"change": to_wire(step)} if isinstance(step, EpochChange) else step for step in steps],
            "receipt": receipt,
            "now_ms": str(now_ms),
        }

    def after_halt(self, *steps: EpochChange | Json, receipt: str | None = None) -> Json:
        """Return the input for a client that follows the old network to its halt, and then takes these steps."""
        return self.give(*self.until_halt, *steps, receipt=receipt)


def _add_predecessor_examples(examples: Examples, network: _Upgrades) -> None:
    """Add a valid upgrade, and successors that are no upgrade from the client's last closing block."""
    upgrade = _prove(network.new)
    examples.accept(
        "An upgrade that its first committee has certified",
        network.after_halt(upgrade),
        rules="U6.1 U6.2 U6.3 U6.4 U6.5",
    )
    examples.reject(
        "A recovery that the elected committee has certified",
        network.after_halt(_prove(network.recovery)),
        rules="U6.1",
    )
    examples.reject(
        "A successor without a predecessor", network.after_halt(_prove(network.old, later_epochs=2)), rules="U6.1"
    )
    examples.reject(
        "An upgrade from another closing block", network.after_halt(_prove(network.of_other_halt)), rules="U6.2"
    )
    examples.reject(
        "An upgrade from an unverified closing block", network.give(network.old.changes[0], upgrade), rules="U6.2"
    )
    second_upgrade = _prove(_upgrade(network.new, network.halt))
    examples.reject(
        "A second upgrade from the same closing block", network.after_halt(upgrade, second_upgrade), rules="U6.2"
    )
    later_change = network.old.changes[2]
    examples.reject("An upgrade of a chain that has continued", network.after_halt(later_change, upgrade), rules="U6.3")
    examples.reject(
        "An earlier upgrade that the newest committee signs",
        network.after_halt(later_change, _prove(network.new, later_epochs=1)),
        rules="U6.3",
    )


def _add_certificate_examples(examples: Examples, network: _Upgrades) -> None:
    """Add upgrades that the elected committee has not certified, and upgrades around the time at which it expires."""
    old = network.old
    upgrade = _prove(network.new)
    other_genesis = replace(network.new.genesis, parameters=old.genesis.parameters)
    uncertified = {
        "An upgrade with a certificate of its second epoch": _prove(network.new, later_epochs=1),
        "An upgrade with a certificate of the old genesis": upgrade
        | {"certificate": to_wire(old.changes[2].certificate)},
        "An upgrade with other parameters": upgrade | {"genesis": to_wire(other_genesis)},
        "An upgrade that names its own committee": _prove(_upgrade(old, network.halt, old.committees[0])),
        "An upgrade without a quorum": _prove(network.new, signers=(0, 1)),
    }
    for subject, step in uncertified.items():
        examples.reject(subject, network.after_halt(step), rules="U6.4")
    in_time = network.give(upgrade, trust=_trust(network.halt), now_ms=network.expiry_ms - 1)
    examples.accept("An upgrade just before that committee expires", in_time, rules="U6.5")
    too_late = network.give(upgrade, trust=_trust(network.halt), now_ms=network.expiry_ms)
    examples.reject("An upgrade that only its own trusting period covers", too_late, rules="U6.5")


def _add_receipt_examples(examples: Examples, network: _Upgrades) -> None:
    """Add proofs that a client verifies after an upgrade, each under the genesis of its own epoch."""
    upgrade = _prove(network.new)
    both_upgrades = (upgrade, network.new.changes[0], _prove(network.newest))
    receipts = {
        "before": _make_receipt(network.old, epoch=1),
        "between": _make_receipt(network.new, epoch=2),
        "after": _make_receipt(network.newest, epoch=3),
    }
    for when, receipt in receipts.items():
        examples.accept(
            f"A receipt from {when} two upgrades", network.after_halt(*both_upgrades, receipt=receipt), rules="U6.6"
        )
    examples.reject(
        "A receipt of the old genesis after its last epoch",
        network.after_halt(upgrade, receipt=_make_receipt(network.old, epoch=2)),
        rules="U6.6",
    )
    examples.reject(
        "An epoch change of the old genesis after its last epoch",
        network.after_halt(upgrade, network.old.changes[2]),
        rules="U6.6",
    )
    examples.reject(
        "An old receipt that only the new trusting period covers",
        network.give(upgrade, trust=_trust(network.halt), receipt=receipts["before"], now_ms=network.expiry_ms - 1),
        rules="U6.6",
    )


def _add_trust_examples(examples: Examples, network: _Upgrades) -> None:
    """Add clients that start from a trusted epoch of a successor."""
    trust = _trust(network.newest.changes[0], network.new, network.newest)
    examples.accept(
        "A trusted epoch after two upgrades", network.give(trust=trust, now_ms=network.expiry_ms), rules="U6.7"
    )
    trust = _trust(network.recovery.changes[0], network.recovery)
    examples.reject("A trusted epoch after a recovery", network.give(trust=trust), rules="U6.7")
    trust = _trust(network.newest.changes[0], network.newest)
    examples.reject("A trusted epoch without the first of two upgrades", network.give(trust=trust), rules="U6.7")
    trust = _trust(network.new.changes[0], network.of_other_halt)
    examples.reject("A trusted epoch with another upgrade", network.give(trust=trust), rules="U6.7")


def _list_cases() -> list[Case]:
    network = _Upgrades()
    examples = Examples()
    examples.accept("A history without any step", network.give(), rules="U6")
    _add_predecessor_examples(examples, network)
    _add_certificate_examples(examples, network)
    _add_receipt_examples(examples, network)
    _add_trust_examples(examples, network)
    return examples.to_cases(_follow)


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
