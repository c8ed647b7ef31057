"""Draw bundles that compete for the same keys and balances.

A contest has one resource on each rollup: a ticket, a counter, a nonce, a balance or, on an Ethereum rollup, the
address of a contract. It predicts their values as if its bundles ran in the order of sending. A leg that is meant to
succeed has a condition that only just holds for that value, and a leg that is meant to fail misses it by one. The
network may choose another order, so only the replay of the log says what each outcome must be.
"""

import random
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import Literal, TypeAlias, get_args

from sequencer.api.contracts import compute_create2_address
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.items.bundle import (
    AtLeast,
    Condition,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    Operation,
    OutputReference,
    TimeWindow,
)
from sequencer.protocol.primitives import Address
from sequencer.sdk.builder import Account, operation
from sequencer.testing.checker.model import BuiltinLeg, BundleRun, Key, OpaqueLeg, Value, name_balance, name_nonce
from sequencer.testing.devnet.accounts import LOAD_ASSET
from sequencer.testing.devnet.traffic.legs import Draft, Legs, make_creations, takes_one_payment
from sequencer.testing.invariants import Position

BUNDLES_PER_CONTEST = 9
"""A contest spans a few requests, so that its bundles meet both undecided and committed writes."""
OPERATIONS = {"add", "delete", "read", "set"}
"""What a VM must offer for its legs to compete."""
HEIGHT_WINDOWS = 12
TIME_WINDOWS = 48
"""The lengths of the series of windows, which must include the height or the millisecond of the bundle's block."""
RECENT_MS = 3_600_000
"""A window that is meant to hold begins this long ago, which allows for the clock skews of a chaos run."""

Resource: TypeAlias = Literal["ticket", "counter", "nonce", "balance"]


@dataclass(slots=True)
class BundleDraft:
    """The unsigned legs of a bundle, and what the model must know about the opaque ones among them."""

    payer: Address
    marker: str
    """The key that no other bundle writes."""
    legs: list[Draft] = field(default_factory=list)
    opaque_legs: list[OpaqueLeg] = field(default_factory=list)
    cosigners: list[Account] = field(default_factory=list)
    dependencies: list[str] = field(default_factory=list)
    has_failed_dependency: bool = False
    """Whether one of the dependencies is known to abort the bundle."""
    no_wait: bool = False


def is_opaque(rollup: Rollup) -> bool:
    """Return whether a rollup's legs are transactions that the model cannot read."""
    return rollup.is_ethereum or rollup.is_client


@dataclass(slots=True)
class _Contest:
    account: Account
    """A new account, which owns the nonces and the balances."""
    resources: dict[str, Resource] = field(default_factory=dict)
    predicted: dict[Key, Value] = field(default_factory=dict)
    bundles: int = 0

    def name_key(self, resource: Resource) -> str:
        address = self.account.address
        match resource:
            case "ticket" | "counter":
                return f"kv/{resource}/{address[:6].hex()}"
            case "nonce":
                return name_nonce(address)
            case "balance":
                return name_balance(LOAD_ASSET, address)


class Contests:
    """Adds competing legs to drafts, and starts a new contest after every few bundles."""

    def __init__(self, legs: Legs, generator: random.Random, untrusted: Collection[str]) -> None:
        self.height = 0
        """The latest known height, after which the next bundle will be ordered."""
        self._legs = legs
        self._generator = generator
        self._untrusted = untrusted
        self._remaining: dict[tuple[str, int], list[int]] = {}
        self._contest = _Contest(Account(generator.randbytes(32)))

    def choose[T](self, subject: str, choices: Sequence[T]) -> T:
        """Draw without replacement among the calls with one subject, so that even a short run makes every choice."""
        remaining = self._remaining.setdefault((subject, len(choices)), [])
        if not remaining:
            remaining += self._generator.sample(range(len(choices)), len(choices))
        return choices[remaining.pop()]

    def choose_rollups(self, group: list[Rollup]) -> list[Rollup]:
        """Return a group or two of its rollups, so that a bundle can depend on a rollup on which it has no leg."""
        if len(group) <= 2 or self.choose("whole group", (True, False)):
            return group
        return list(self.choose("pair", list(combinations(group, 2))))

    def has_conditions(self, rollup: Rollup) -> bool:
        """Return whether `add_legs` makes a rollup's whole part of a bundle, which includes the marker."""
        return self._legs.offers(rollup, OPERATIONS) and not takes_one_payment(rollup)

    def add_legs(self, draft: BundleDraft, rollups: Sequence[Rollup], *, should_fail: bool) -> None:
        """Complete a draft that has the marked legs of those `rollups` which have no conditions."""
        if self._contest.bundles >= BUNDLES_PER_CONTEST:
            self._contest = _Contest(Account(self._generator.randbytes(32)))
        self._contest.bundles += 1
        draft.cosigners.append(self._contest.account)
        position = Position(self.height + 1, 0, round(1_000 * time.time()))
        run = BundleRun(self._contest.predicted, position, draft.payer)
        failing = self.choose("failing rollup", rollups) if should_fail else None
        self._add_opaque_legs(draft, run, rollups, failing)
        self._add_conditional_legs(draft, run, rollups, failing)
        if not should_fail and not draft.has_failed_dependency:
            self._contest.predicted.update(run.writes)

    def _add_opaque_legs(
        self, draft: BundleDraft, run: BundleRun, rollups: Sequence[Rollup], failing: Rollup | None
    ) -> None:
        # In a mixed bundle, the legs on embedded EVM rollups run at the decision, and so not in log order (A48).
        is_mixed = not all(rollup.is_embedded_evm for rollup in rollups)
        for rollup in rollups:
            if rollup.is_ethereum and not (rollup.is_embedded_evm and is_mixed):
                self._add_deployment(draft, run, rollup, should_fail=rollup is failing)
        if failing is None or self.has_conditions(failing) or failing.name in run.failures:
            return
        draft.legs = self._legs.add_failure(draft.legs, failing, draft.payer)
        if is_opaque(failing):
            draft.opaque_legs.append(OpaqueLeg(failing.name, "revert"))

    def _add_deployment(self, draft: BundleDraft, run: BundleRun, rollup: Rollup, *, should_fail: bool) -> None:
        """Deploy a contract at the contest's first free address, or try to do so at the last one that is taken."""
        deployed = sum(key.rollup == rollup.name for key in self._contest.predicted)
        number = max(0, deployed - 1) if should_fail else deployed
        salt = self._contest.account.address[1:] + bytes([number])
        deployment = OpaqueLeg(rollup.name, "deploy", f"the contract 0x{compute_create2_address(salt, b'').hex()}")
        draft.legs += make_creations([rollup], salt)
        draft.opaque_legs.append(deployment)
        run.run(deployment)

    def _add_conditional_legs(
        self, draft: BundleDraft, run: BundleRun, rollups: Sequence[Rollup], failing: Rollup | None
    ) -> None:
        """Add a leg on each rollup with conditions, in a random order. One may take the output of the previous one."""
        order = list(filter(self.has_conditions, rollups))
        self._generator.shuffle(order)
        has_references = len(order) == len(rollups) and self.choose("references", (True, True, True, False))
        output = None
        for rollup in order:
            leg = self._add_leg(draft, run, rollup, output=output, should_fail=rollup is failing)
            # Nothing leaves a secured rollup early (W3), and the model cannot know what dishonest executors output.
            may_output = not rollup.is_secured and rollup.name not in self._untrusted
            output = None
            if has_references and may_output and leg.operations[-1].name in ("add", "read"):
                output = OutputReference(len(draft.legs) - 1, "value")
        has_second_leg = self.choose("second leg", (True, False, False, False))
        if order and has_second_leg:
            self._add_leg(draft, run, order[0], output=None, should_fail=False)  # It must see the first leg's writes.

    def _add_leg(
        self, draft: BundleDraft, run: BundleRun, rollup: Rollup, *, output: OutputReference | None, should_fail: bool
    ) -> Leg:
        resource = self._get_resource(rollup)
        key = Key(rollup.name, self._contest.name_key(resource))
        misses_window = should_fail and self.choose("failing window", (True, False, False, False))
        misses_value = should_fail and not misses_window
        signer = self._contest.account.address
        match resource:
            case "ticket":
                conditions, operations = self._use_ticket(key.name, run.get(key), misses_value)
            case "counter":
                conditions, operations = self._use_counter(key.name, run.get_amount(key), misses_value, output)
            case "nonce":
                conditions, operations = self._use_nonce(key.name, run.get_amount(key), misses_value)
            case "balance" if not run.get_amount(key) and not misses_value:
                conditions = [self._compare_amount(key.name, 0, should_fail=False)]
                operations = [operation("transfer", LOAD_ASSET, signer, 2)]
                signer = draft.payer
            case "balance":
                conditions, operations = self._use_balance(key.name, run.get_amount(key), misses_value, draft.payer)
        conditions += self._draw_further_conditions()
        self._generator.shuffle(conditions)
        if misses_window:
            conditions += self._draw_closing_windows()
        marking = [operation("add", draft.marker, 1)]
        if output is not None:
            marking.append(operation("add", draft.marker, output))  # The state then shows which value has arrived.
        leg = Leg(rollup.id, signer, tuple(conditions), (*marking, *operations), None)
        run.run(BuiltinLeg(rollup.name, len(draft.legs), leg))
        draft.legs.append(leg)
        return leg

    def _get_resource(self, rollup: Rollup) -> Resource:
        resources = self._contest.resources
        if rollup.name not in resources:
            choices: list[Resource] = [*get_args(Resource), "counter"]  # A counter has three kinds of condition.
            if not self._legs.has_transfers(rollup):
                choices.remove("balance")
            resources[rollup.name] = self.choose("resource", choices)
        return resources[rollup.name]

    def _use_ticket(self, key: str, holder: Value, should_fail: bool) -> tuple[list[Condition], list[Operation]]:
        """Take a free ticket, or return a taken one. A leg that should fail expects the wrong holder."""
        buyer = self._generator.randbytes(2)
        if should_fail:
            holder = buyer if holder is None else self.choose("wrong holder", (None, None, buyer))
        if holder is None:
            return [Equals(key, None)], [operation("set", key, buyer)]
        return [Equals(key, holder)], [operation("delete", key)]

    def _use_counter(
        self, key: str, count: int, should_fail: bool, output: OutputReference | None
    ) -> tuple[list[Condition], list[Operation]]:
        """Compare a counter, and then increase it, output it or leave it alone."""
        increase = [operation("add", key, output or 1)]
        operations = self.choose("counter", (increase, increase, increase, [operation("read", key)], []))
        if operations and not should_fail and self.choose("unconditional", (True, False, False, False)):
            return [], operations  # Its verdict is then YES in any order, but its output differs.
        return [self._compare_amount(key, count, should_fail=should_fail)], operations

    def _use_nonce(self, key: str, nonce: int, should_fail: bool) -> tuple[list[Condition], list[Operation]]:
        """Use up the next nonce. A leg that should fail names a used or a later one, or another account."""
        account = self._contest.account.address
        condition = NonceIs(account, nonce)
        if should_fail:
            mistakes = [NonceIs(account, nonce + 1), NonceIs(account[::-1], 0)]
            if nonce:
                mistakes.append(NonceIs(account, nonce - 1))
            condition = self.choose("wrong nonce", mistakes)
        return [condition], self.choose("nonce", ([operation("read", key)], []))

    def _use_balance(
        self, key: str, balance: int, should_fail: bool, recipient: Address
    ) -> tuple[list[Condition], list[Operation]]:
        """Spend one unit or the whole balance. A leg that should fail spends one unit too many."""
        amount = balance + 1 if should_fail else self.choose("payment", (1, balance))
        return [], [operation("transfer", LOAD_ASSET, recipient, amount), operation("read", key)]

    def _compare_amount(self, key: str, amount: int, *, should_fail: bool) -> Condition:
        """Return a condition that has the amount as its bound, or that excludes the amount by one."""
        choices: list[Condition]
        if not should_fail:
            choices = [Equals(key, amount or None), AtLeast(key, amount), InRange(key, amount, amount)]
            return self.choose("true condition", choices)
        choices = [Equals(key, amount + 1), AtLeast(key, amount + 1), InRange(key, amount + 1, U64_MAX)]
        if amount:
            choices += [Equals(key, amount - 1 or None), InRange(key, 0, amount - 1)]
        return self.choose("false condition", choices)

    def _draw_further_conditions(self) -> list[Condition]:
        """Return a condition that is meant to hold, or none. A bundle that waits is decided after its window's end."""
        now_ms = round(1_000 * time.time())
        unused = f"kv/unused/{self._generator.randbytes(4).hex()}"
        heights = HeightWindow(self.height + 1, self.height + HEIGHT_WINDOWS)
        times = TimeWindow(now_ms - RECENT_MS, now_ms + 1_000)
        choices: list[list[Condition]] = [[heights], [times], [Equals(unused, None)], [InRange(unused, 0, 0)], [], []]
        return self.choose("further condition", choices)

    def _draw_closing_windows(self) -> list[Condition]:
        """Return a series of windows, each of which is narrower by one than the previous one.

        The sender cannot know the height or the time of its block. The outcome names the first condition that fails,
        however, so it shows that the last window with that value as its bound has held, and that the next has not.
        """
        heights = range(self.height, self.height + HEIGHT_WINDOWS)
        start_ms = round(1_000 * time.time()) + self.choose("delay", (0, TIME_WINDOWS))
        times = range(start_ms, start_ms + TIME_WINDOWS)
        choices: list[list[Condition]] = [
            [HeightWindow(low, U64_MAX) for low in (*heights, U64_MAX)],
            [HeightWindow(0, high) for high in reversed(heights)],
            [TimeWindow(low_ms, U64_MAX) for low_ms in (*times, U64_MAX)],
            [TimeWindow(0, high_ms) for high_ms in (*reversed(times), 0)],
        ]
        return self.choose("closing windows", choices)
