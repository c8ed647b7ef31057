"""Vectors for the light client (E8-E10)."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.epoch_changes import Network
from sequencer_spec.generators.proofs import FIRST, SYSTEM, prove_outcome
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.generators.variants import name_positions, put
from sequencer_spec.light_client import DEVELOPMENT_TIME_MS, LightClient
from sequencer_spec.proofs import CertifiedChain, Receipt, verify_file
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.epoch_change import EpochChange

START_MS = 1_800_000_000_000
EPOCH_MS = samples.GENESIS.parameters.epoch_ms
PERIOD_MS = samples.GENESIS.parameters.unbonding_ms * 2 // 3


@samples.report_validity
def _verify(given: Json) -> Json:
    light = LightClient(samples.read_genesis(given), int(given["now_ms"]))
    changes = [decode(from_hex(change), EpochChange) for change in given["changes"]]
    if given["trust"] is not None:
        light.start(given["trust"]["epoch"], from_hex(given["trust"]["digest"]), changes.pop(0))
    for change in changes:
        light.apply(change)
    chain = verify_file(from_hex(given["receipt"]), Receipt, light.genesis, light).chain
    return {"height": str(chain.commitments[0].height), "epoch": chain.certificate.epoch}


class History(Network):
    """Three epochs of ten heights each, which end a second after their closing times."""

    def __init__(self, time_ms: int, first_epoch: int = 0, has_open_staking: bool = True) -> None:
        super().__init__(None, time_ms, first_epoch=first_epoch, has_open_staking=has_open_staking)
        self.changes = [
            self.end(first_epoch + offset, time_ms=time_ms + (offset + 1) * (EPOCH_MS + 1_000)) for offset in range(3)
        ]

    def commit(self, epoch: int, height: int, **changes: Any) -> Commitment:
        names = {"genesis_hash": self.genesis.hash, "validators_hash": self.committees[epoch].digest}
        return replace(FIRST, epoch=epoch, height=height, **names | changes)

    def ask(
        self,
        changes: Sequence[EpochChange],
        *commitments: Commitment,
        now_ms: int = START_MS + 4 * EPOCH_MS,
        trust: EpochChange | None = None,
        keys: int | None = None,
    ) -> Json:
        """Return the input for a receipt with this chain, which the committee of epoch `keys` signs if that is set."""
        last = commitments[-1]
        certificate = self.certify(last, last.epoch, (0, 1, 3), self.committees[last.epoch if keys is None else keys])
        receipt = replace(prove_outcome(SYSTEM), chain=CertifiedChain(commitments, certificate))
        start = trust and {"epoch": trust.commitment.epoch, "digest": to_hex(trust.commitment.digest)}
        return self.give(*changes) | {"trust": start, "now_ms": str(now_ms), "receipt": to_wire(receipt)}


def _list_cases() -> list[Case]:
    h = History(START_MS)
    closed = History(START_MS - 2 * PERIOD_MS, has_open_staking=False)
    seeded = History(DEVELOPMENT_TIME_MS)
    first, second, third = changes = h.changes
    old = h.commit(1, 15)
    new = h.commit(3, 35)
    earlier = h.commit(2, 30)
    crossing = (earlier, h.commit(3, 31, parent=earlier.digest))
    genesis_expiry = START_MS + EPOCH_MS + PERIOD_MS
    expiry = third.commitment.time_ms + EPOCH_MS + PERIOD_MS
    late_start = h.end(2, time_ms=START_MS + 2 * PERIOD_MS)
    other_members = replace(third, next_validators=first.next_validators)
    foreign = h.commit(2, 30, genesis_hash=fill(9))
    unclosed = h.end(2, claims_root=fill(0))
    closing = h.end(1, time_ms=second.commitment.time_ms, batch_root=FIRST.batch_root, outcome_root=FIRST.outcome_root)
    stranger = replace(old, validators_hash=fill(9))
    naturalized = h.commit(3, 31, parent=foreign.digest)
    valid = [
        ("A receipt of epoch 1 without any change", "E8.2", h.ask([], old)),
        ("A receipt of a new committee", "E8.1 E8.2", h.ask(changes, new)),
        ("A receipt of a committee that has retired", "E8.2 E8.3", h.ask(changes, old)),
        ("A receipt whose chain starts in the previous epoch", "E8.2", h.ask(changes, *crossing)),
        ("A history just before the genesis expires", "E9.1", h.ask(changes, new, now_ms=genesis_expiry - 1)),
        ("A receipt just before its committee expires", "E9.1", h.ask([third], new, trust=third, now_ms=expiry - 1)),
        ("A receipt of a closing block", "E8.3", h.ask([first, closing], closing.commitment)),
        ("An old network with closed staking", "E9.1", closed.ask(closed.changes, closed.commit(3, 35))),
        ("An old development network", "E9.1", seeded.ask(seeded.changes, seeded.commit(3, 35))),
        ("A history after a trusted epoch", "E10.1 E10.2", h.ask([second, third], new, trust=second)),
    ]
    invalid = [
        ("A history that skips an epoch", "E8.1", h.ask([first, third], new)),
        ("A receipt of an unknown epoch", "E8.2", h.ask([first, second], new)),
        ("A receipt that the retired committee signs for a later epoch", "E8.2", h.ask(changes, new, keys=1)),
        ("A chain that starts in a later epoch", "E8.2", h.ask(changes, new, h.commit(2, 36, parent=new.digest))),
        (
            "A chain with a false earlier commitment",
            "E8.2",
            h.ask(changes, replace(earlier, parent=fill(9)), crossing[1]),
        ),
        (
            "A chain that starts with another committee of its epoch",
            "E8.2",
            h.ask(changes, stranger, h.commit(1, 16, parent=stranger.digest)),
        ),
        ("A receipt that contradicts a closing block", "E12.1", h.ask(changes, h.commit(1, 20))),
        ("A receipt that contradicts the trusted block", "E12.1", h.ask([second], h.commit(1, 20), trust=second)),
        ("A history that starts with the second epoch", "E8.1", h.ask([second], old)),
        ("A receipt above its epoch's closing block", "E8.3", h.ask(changes, h.commit(1, 21))),
        ("A receipt at the previous epoch's closing height", "E8.3", h.ask(changes, h.commit(3, 30))),
        ("A history once the genesis has expired", "E9.1", h.ask(changes, new, now_ms=genesis_expiry)),
        ("A receipt once its committee has expired", "E9.1", h.ask([third], new, trust=third, now_ms=expiry)),
        (
            "A history in which unbonded keys claim a recent time",
            "E9.1",
            h.ask([second, late_start], new, trust=second, now_ms=START_MS + 2 * PERIOD_MS),
        ),
        ("A receipt by unbonded keys", "E9.1", h.ask([third], old, trust=third, now_ms=expiry - 1)),
        ("Another end of the trusted epoch", "E10.1", h.ask([late_start], new, trust=third)),
        ("A trusted epoch with other next validators", "E10.2", h.ask([other_members], old, trust=third)),
        ("A trusted epoch with a forged genesis", "E10.3", seeded.ask([first], seeded.commit(1, 15), trust=first)),
        ("A chain that starts in an earlier epoch of another network", "E8.2", h.ask(changes, foreign, naturalized)),
        ("A trusted commitment that does not close its epoch", "E10.1", h.ask([unclosed], new, trust=unclosed)),
    ]
    for subject, end_ms, known, commitment in (
        ("A receipt of epoch 1, whose start is unknown,", START_MS + 2 * EPOCH_MS, None, old),
        ("A receipt of an epoch that ended late,", first.commitment.time_ms, first, h.commit(0, 5)),
    ):
        for rows, text, offset in ((valid, "just before", -1), (invalid, "at", 0)):
            given = h.ask([known] if known else [], commitment, trust=known, now_ms=end_ms + PERIOD_MS + offset)
            rows.append((f"{subject} {text} the end of its trusting period,", "E9.1", given))
    c = History(START_MS, first_epoch=1)
    resumed = c.commit(1, 15)
    valid += [
        ("A receipt of a continuation's second epoch without any change", "E8.2 U3", c.ask([], c.commit(2, 25))),
        ("A receipt of a continuation's later committee", "E8.1 U3", c.ask(c.changes, c.commit(4, 45))),
        ("A receipt just before a continuation expires", "E9.1", c.ask([], resumed, now_ms=genesis_expiry - 1)),
    ]
    unknown = replace(resumed, epoch=0, validators_hash=replace(c.committees[1], epoch=0).digest)
    invalid += [
        ("A receipt once a continuation has expired", "E9.1", c.ask([], resumed, now_ms=genesis_expiry)),
        ("A predecessor's receipt in its continuation", "E8.2 U3", h.ask([], old) | c.give()),
        ("A receipt of an epoch before a continuation's first", "E8.2 U3", c.ask([], unknown, keys=1)),
        ("A predecessor's trusted epoch in its continuation", "E10.3", c.ask([second], resumed, trust=second)),
    ]
    for epoch, position in name_positions(3).items():
        weak = h.end(epoch, (0, 1), time_ms=changes[epoch].commitment.time_ms)
        history = put(tuple(changes), [epoch], weak)
        invalid.append((f"A history whose {position} change lacks a quorum", "E8.1", h.ask(history, new)))
    return samples.list_validity_cases(_verify, lambda given: given, valid, invalid)


@samples.report_validity
def _compare_ends(given: Json) -> Json:
    digests = set()
    for encoded, now_ms in given["ends"]:
        LightClient(samples.read_genesis(given), now_ms).apply(change := decode(from_hex(encoded), EpochChange))
        digests.add(change.commitment.digest)
    return {"fork": len(digests) > 1}


def _list_ends() -> list[Case]:
    h = History(START_MS)
    first = h.changes[0]
    rival = h.end(0, time_ms=START_MS + EPOCH_MS)
    return [
        Case(
            name,
            "E12.1",
            {"genesis": to_wire(h.genesis), "ends": [[to_wire(first), START_MS], [to_wire(end), now_ms]]},
            end is rival,
        )
        for name, end, now_ms in (
            ("The same end twice is no fork", first, START_MS),
            ("Two different ends are a fork", rival, START_MS),
            ("An end that unbonded keys have signed is invalid and no fork", rival, START_MS + 2 * PERIOD_MS),
        )
    ]


HANDLERS = [
    Handler(
        "epoch_fork",
        """Verify two proofs of the end of epoch 0 (E12). A client that never reads a second one can skip this.
        Input: {genesis, ends: [[encoded epoch change, the client's time in ms]]}.
        Output: {valid: false}, or {valid: true, fork}.""",
        _compare_ends,
        _list_ends,
    ),
    Handler(
        "light_client",
        """Follow epoch changes at the time `now_ms`, and then verify a receipt file (E8-E10). If `trust` is not null,
        the first change must be the end of that epoch. Two committees are known without any change (E1).
        Input: {genesis, trust: {epoch (a JSON number), digest}, changes, now_ms (decimal), receipt}.
        Output: {valid: false} if any step fails, or else {valid: true, height (decimal), epoch (a JSON number)},
        which are the height that ordered the item and the epoch of the certificate.""",
        _verify,
        _list_cases,
    ),
]
