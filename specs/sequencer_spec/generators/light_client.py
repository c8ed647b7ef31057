"""Vectors for the light client (E8-E10)."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.epoch_changes import Network
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.proofs import FIRST, SYSTEM, prove_outcome
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.generators.variants import name_positions
from sequencer_spec.light_client import DEVELOPMENT_TIME_MS, LightClient
from sequencer_spec.proofs import CertifiedChain, Receipt, verify_file
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.epoch_change import EpochChange

START_MS = 1_800_000_000_000
EPOCH_MS = samples.GENESIS.parameters.epoch_ms
PERIOD_MS = samples.GENESIS.parameters.unbonding_ms * 2 // 3
"""The trusting period."""
GENESIS_EXPIRY_MS = START_MS + EPOCH_MS + PERIOD_MS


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

    def __init__(self, time_ms: int, first_epoch: int = 0, has_open_staking: bool = False) -> None:
        super().__init__(None, time_ms, first_epoch=first_epoch, has_open_staking=has_open_staking)
        self.changes = [
            self.end(first_epoch + offset, time_ms=time_ms + (offset + 1) * (EPOCH_MS + 1_000)) for offset in range(3)
        ]

    def commit(self, epoch: int, height: int, **changes: Any) -> Commitment:
        changes = {"genesis_hash": self.genesis.hash, "validators_hash": self.committees[epoch].digest, **changes}
        return replace(FIRST, epoch=epoch, height=height, **changes)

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


def _add_valid_receipts(examples: Examples, history: History) -> None:
    """Add receipts of known committees that the client still trusts."""
    changes = history.changes
    first, second, third = changes
    old = history.commit(epoch=1, height=15)
    new = history.commit(epoch=3, height=35)
    examples.accept("A receipt of epoch 1 without any change", history.ask([], old), rules="E8.2")
    examples.accept("A receipt of a new committee", history.ask(changes, new), rules="E8.1 E8.2")
    examples.accept("A receipt of a committee that has retired", history.ask(changes, old), rules="E8.2 E8.3")
    parent = history.commit(epoch=2, height=30)
    child = history.commit(epoch=3, height=31, parent=parent.digest)
    examples.accept(
        "A receipt whose chain starts in the previous epoch", history.ask(changes, parent, child), rules="E8.2"
    )

    closing = history.end(
        1, time_ms=second.commitment.time_ms, batch_root=FIRST.batch_root, outcome_root=FIRST.outcome_root
    )
    examples.accept("A receipt of a closing block", history.ask([first, closing], closing.commitment), rules="E8.3")

    without_expiry = [
        ("An old network with closed staking", "E8.2", History(START_MS - 2 * PERIOD_MS)),
        ("An old development network", "E9.1", History(DEVELOPMENT_TIME_MS, has_open_staking=True)),
    ]
    for subject, rules, network in without_expiry:
        examples.accept(subject, network.ask(network.changes, network.commit(epoch=3, height=35)), rules=rules)
    examples.accept(
        "A history after a trusted epoch", history.ask([second, third], new, trust=second), rules="E10.1 E10.2"
    )


def _add_inconsistent_receipts(examples: Examples, history: History) -> None:
    """Add histories with a gap, and receipts whose committees or heights do not fit the history."""
    changes = history.changes
    first, second, third = changes
    old = history.commit(epoch=1, height=15)
    new = history.commit(epoch=3, height=35)
    examples.reject("A history that skips an epoch", history.ask([first, third], new), rules="E8.1")
    examples.reject("A receipt of an unknown epoch", history.ask([first, second], new), rules="E8.2")
    examples.reject(
        "A receipt that the retired committee signs for a later epoch", history.ask(changes, new, keys=1), rules="E8.2"
    )

    child = history.commit(epoch=2, height=36, parent=new.digest)
    examples.reject("A chain that starts in a later epoch", history.ask(changes, new, child), rules="E8.2")
    parent = history.commit(epoch=2, height=30)
    child = history.commit(epoch=3, height=31, parent=parent.digest)
    forged = replace(parent, parent=fill(9))
    examples.reject("A chain with a false earlier commitment", history.ask(changes, forged, child), rules="E8.2")
    parent = replace(old, validators_hash=fill(9))
    child = history.commit(epoch=1, height=16, parent=parent.digest)
    examples.reject(
        "A chain that starts with another committee of its epoch", history.ask(changes, parent, child), rules="E8.2"
    )

    rival = history.commit(epoch=1, height=20)
    examples.reject("A receipt that contradicts a closing block", history.ask(changes, rival), rules="E12.1")
    examples.reject(
        "A receipt that contradicts the trusted block", history.ask([second], rival, trust=second), rules="E12.1"
    )
    examples.reject("A history that starts with the second epoch", history.ask([second], old), rules="E8.1")
    too_high = history.commit(epoch=1, height=21)
    examples.reject("A receipt above its epoch's closing block", history.ask(changes, too_high), rules="E8.3")
    too_low = history.commit(epoch=3, height=30)
    examples.reject("A receipt at the previous epoch's closing height", history.ask(changes, too_low), rules="E8.3")


def _add_untrusted_receipts(examples: Examples, history: History) -> None:
    """Add histories that do not start from what the client trusts."""
    first, _, third = history.changes
    old = history.commit(epoch=1, height=15)
    new = history.commit(epoch=3, height=35)
    late_end = history.end(2, time_ms=START_MS + 2 * PERIOD_MS)
    examples.reject("Another end of the trusted epoch", history.ask([late_end], new, trust=third), rules="E10.1")
    forged = replace(third, next_validators=first.next_validators)
    examples.reject(
        "A trusted epoch with other next validators", history.ask([forged], old, trust=third), rules="E10.2"
    )
    other_network = History(DEVELOPMENT_TIME_MS)
    given = other_network.ask([first], other_network.commit(epoch=1, height=15), trust=first)
    examples.reject("A trusted epoch with a forged genesis", given, rules="E10.3")
    foreign = history.commit(epoch=2, height=30, genesis_hash=fill(9))
    given = history.ask(history.changes, foreign, history.commit(epoch=3, height=31, parent=foreign.digest))
    examples.reject("A chain that starts in an earlier epoch of another network", given, rules="E8.2")
    unclosed = history.end(2, claims_root=fill(0))
    given = history.ask([unclosed], new, trust=unclosed)
    examples.reject("A trusted commitment that does not close its epoch", given, rules="E10.1")


def _add_expired_receipts(examples: Examples, history: History) -> None:
    """Add receipts of committees that have expired or are about to."""
    _, second, third = history.changes
    old = history.commit(epoch=1, height=15)
    new = history.commit(epoch=3, height=35)
    expiry_ms = third.commitment.time_ms + EPOCH_MS + PERIOD_MS
    late_end = history.end(2, time_ms=START_MS + 2 * PERIOD_MS)
    given = history.ask(history.changes, new, now_ms=GENESIS_EXPIRY_MS - 1)
    examples.accept("A history just before the genesis expires", given, rules="E9.1")
    given = history.ask([third], new, trust=third, now_ms=third.commitment.time_ms + EPOCH_MS + PERIOD_MS - 1)
    examples.accept("A receipt just before its committee expires", given, rules="E9.1")

    given = history.ask(history.changes, new, now_ms=GENESIS_EXPIRY_MS)
    examples.reject("A history once the genesis has expired", given, rules="E9.1")
    given = history.ask([third], new, trust=third, now_ms=expiry_ms)
    examples.reject("A receipt once its committee has expired", given, rules="E9.1")
    given = history.ask([second, late_end], new, trust=second, now_ms=late_end.commitment.time_ms)
    examples.reject("A history in which unbonded keys claim a recent time", given, rules="E9.1")
    given = history.ask([third], old, trust=third, now_ms=expiry_ms - 1)
    examples.reject("A receipt by unbonded keys", given, rules="E9.1")


def _add_expiry_examples(examples: Examples, history: History) -> None:
    """Add both sides of the expiry of an epoch whose end is estimated, and of one whose end is known."""

    def add_pair(subject: str, given: Json, *, epoch_end_ms: int) -> None:
        in_time = given | {"now_ms": str(epoch_end_ms + PERIOD_MS - 1)}
        examples.accept(f"{subject}, just before the end of its trusting period,", in_time, rules="E9.1")
        too_late = given | {"now_ms": str(epoch_end_ms + PERIOD_MS)}
        examples.reject(f"{subject}, at the end of its trusting period,", too_late, rules="E9.1")

    given = history.ask([], history.commit(epoch=1, height=15))
    add_pair("A receipt of epoch 1, whose start is unknown", given, epoch_end_ms=START_MS + 2 * EPOCH_MS)
    first = history.changes[0]
    given = history.ask([first], history.commit(epoch=0, height=5), trust=first)
    add_pair("A receipt of an epoch that ended late", given, epoch_end_ms=first.commitment.time_ms)


def _add_continuation_examples(examples: Examples, predecessor: History) -> None:
    """Add receipts for the client of a network that continues another from epoch 1."""
    continuation = History(START_MS, first_epoch=1, has_open_staking=True)
    commitment = continuation.commit(epoch=1, height=15)
    given = continuation.ask([], continuation.commit(epoch=2, height=25))
    examples.accept("A receipt of a continuation's second epoch without any change", given, rules="E8.2 U3")
    given = continuation.ask(continuation.changes, continuation.commit(epoch=4, height=45))
    examples.accept("A receipt of a continuation's later committee", given, rules="E8.1 U3")
    given = continuation.ask([], commitment, now_ms=GENESIS_EXPIRY_MS - 1)
    examples.accept("A receipt just before a continuation expires", given, rules="E9.1")

    given = continuation.ask([], commitment, now_ms=GENESIS_EXPIRY_MS)
    examples.reject("A receipt once a continuation has expired", given, rules="E9.1")
    given = predecessor.ask([], predecessor.commit(epoch=1, height=15)) | {"genesis": to_wire(continuation.genesis)}
    examples.reject("A predecessor's receipt in its continuation", given, rules="E8.2 U3")
    earlier_committee = replace(continuation.committees[1], epoch=0)
    given = continuation.ask([], replace(commitment, epoch=0, validators_hash=earlier_committee.digest), keys=1)
    examples.reject("A receipt of an epoch before a continuation's first", given, rules="E8.2 U3")
    trusted = predecessor.changes[1]
    given = continuation.ask([trusted], commitment, trust=trusted)
    examples.reject("A predecessor's trusted epoch in its continuation", given, rules="E10.3")


def _list_cases() -> list[Case]:
    history = History(START_MS)
    examples = Examples()
    _add_valid_receipts(examples, history)
    _add_inconsistent_receipts(examples, history)
    _add_untrusted_receipts(examples, history)
    expiring = History(START_MS, has_open_staking=True)
    _add_expired_receipts(examples, expiring)
    _add_expiry_examples(examples, expiring)
    _add_continuation_examples(examples, expiring)
    for epoch, position in name_positions(3).items():
        changes = list(history.changes)
        changes[epoch] = history.end(epoch, signers=(0, 1), time_ms=changes[epoch].commitment.time_ms)
        given = history.ask(changes, history.commit(epoch=3, height=35))
        examples.reject(f"A history whose {position} change lacks a quorum", given, rules="E8.1")
    return examples.to_cases(_verify)


@samples.report_validity
def _compare_ends(given: Json) -> Json:
    digests = set()
    for encoded, now_ms in given["ends"]:
        change = decode(from_hex(encoded), EpochChange)
        light = LightClient(samples.read_genesis(given), now_ms)
        light.apply(change)
        digests.add(change.commitment.digest)
    return {"fork": len(digests) > 1}


def _list_ends() -> Iterator[Case]:
    history = History(START_MS)
    first = history.changes[0]
    rival = history.end(0, time_ms=START_MS + EPOCH_MS)

    def case(name: str, *, second: EpochChange, now_ms: int = START_MS, history: History = history) -> Case:
        first = history.changes[0]
        ends = [[to_wire(first), START_MS], [to_wire(second), now_ms]]
        return Case(name, "E12.1", {"genesis": to_wire(history.genesis), "ends": ends}, is_negative=second != first)

    genesis = to_wire(history.genesis)
    yield Case("An empty list of ends is no fork", "E12.1", {"genesis": genesis, "ends": []})
    yield Case("A single end is no fork", "E12.1", {"genesis": genesis, "ends": [[to_wire(first), START_MS]]})
    yield case("The same end twice is no fork", second=first)
    yield case("Two different ends are a fork", second=rival)
    expiring = History(START_MS, has_open_staking=True)
    yield case(
        "An end that unbonded keys have signed is invalid and no fork",
        history=expiring,
        second=expiring.end(0, time_ms=START_MS + EPOCH_MS),
        now_ms=START_MS + 2 * PERIOD_MS,
    )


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
