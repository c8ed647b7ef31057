"""Build the input of an execution case item by item.

A scenario runs the specification as it goes, because certificates depend on the state. Each item states
the outcome that its author expects, so generation fails if a case does not show what its name says.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import astuple, replace
from fnmatch import fnmatchcase
from itertools import groupby
from typing import Any, NamedTuple, TypeAlias

from sequencer_spec.encoding import encode
from sequencer_spec.execution.access import read_access
from sequencer_spec.execution.block import apply_item, begin_block, end_block, is_early
from sequencer_spec.execution.deadlines import count_ticks_left
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.evm.development import list_mined_items
from sequencer_spec.execution.evm.transactions import CodeResult
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.execution.genesis import make_genesis_state
from sequencer_spec.execution.legs import get_inputs, select_outputs
from sequencer_spec.execution.state import Environment
from sequencer_spec.execution.upgrade import resume
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.generators.case import Case, Json, to_hex
from sequencer_spec.generators.code_results import record_results, render_results
from sequencer_spec.generators.evm_programs import run_program
from sequencer_spec.generators.execution.network import (
    ACCOUNTS,
    ALICE,
    ALPHA,
    DELTA,
    NAMES,
    ZETA,
    make_genesis,
)
from sequencer_spec.generators.execution.run import BLOCK_INTERVAL_MS, Chain, run_until
from sequencer_spec.generators.inbox import certify, force
from sequencer_spec.generators.plugins import PLUGIN_VMS
from sequencer_spec.generators.samples import get_seed, make_list
from sequencer_spec.item_checks import check_forced_item, check_item
from sequencer_spec.signatures import sign
from sequencer_spec.types.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    HeartbeatAttestation,
    LegOutput,
    RootAttestation,
    Verdict,
    compute_assumption,
    compute_attestation_signing_bytes,
    compute_early_assumption,
)
from sequencer_spec.types.bundle import AccessMode, Argument, Bundle, Condition, Leg, Operation, OutputReference
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import DEPOSIT, InboxBody, ListedEntry
from sequencer_spec.types.item import CheckedItem, SignedBundle, compute_item_id
from sequencer_spec.types.outcome import ItemResult, Status
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Digest, Height, RollupId

READ = AccessMode.READ
WRITE = AccessMode.WRITE
DIFFER = "VALUES_DIFFER@legs[0].operations[0]"
"""The reason for the NO on a bundle whose first leg comes from `fail`."""
ref = OutputReference


def op(name: str, *arguments: Argument) -> Operation:
    """Return an operation."""
    return Operation(name, arguments)


def leg(
    rollup: RollupId,
    *steps: Condition | Operation,
    signer: bytes = ALICE,
    access: Mapping[str, AccessMode] | None = None,
    entries: Sequence[bytes] = (),
) -> Leg:
    """Return a leg with these conditions and operations."""
    conditions = tuple(step for step in steps if not isinstance(step, Operation))
    operations = tuple(step for step in steps if isinstance(step, Operation))
    return Leg(
        rollup=rollup,
        signer=signer,
        conditions=conditions,
        operations=operations,
        access=None if access is None else tuple(sorted(access.items())),
        entries=tuple(entries),
    )


def system_leg(name: str, *arguments: Argument, signer: bytes = ALICE, entries: Sequence[bytes] = ()) -> Leg:
    """Return the leg of a system item with this operation."""
    return leg(SYSTEM_NAMESPACE, op(name, *arguments), signer=signer, entries=entries)


def put(rollup: RollupId, key: str = "kv/a", value: Argument = 1) -> Leg:
    """Return a leg that sets one key."""
    return leg(rollup, op("set", key, value))


def fail(rollup: RollupId) -> Leg:
    """Return a leg that touches no key and reverts."""
    return leg(rollup, op("require_equal", 1, 2))


def make_early(
    bundle: Digest, version: Height, rollup: RollupId = DELTA, reason: str = "", outputs: Sequence[LegOutput] = ()
) -> BundleVerdict:
    """Return an early YES, or with a `reason` an early NO."""
    verdict = Verdict.NO if reason else Verdict.YES
    return BundleVerdict(rollup, bundle, verdict, reason, tuple(outputs), compute_early_assumption(version))


class Scenario:
    """A chain under construction, which starts in block 1.

    The methods that add an item return its id. Their `expect` is a glob pattern for the item's last reason, or else
    COMMIT or PENDING, and their `at` is the height of its decision.
    """

    def __init__(self, genesis: Genesis) -> None:
        self.first_genesis = genesis
        self.genesis = genesis
        self.blocks: list[Json] = [{"height": 1, "items": []}]
        self.code_results: dict[Digest, CodeResult] = {}
        """By transaction hash. Those that a case does not state are the results of `evm_programs`."""
        self.state = make_genesis_state(
            genesis, Environment(record_results(self.code_results, run_program), plugins=PLUGIN_VMS)
        )
        self.own_roots: dict[tuple[RollupId, Height], RootAttestation] = {}
        """The roots that the executors of each rollup with a client compute."""
        self.expected_credits: dict[Height, list[int]] | None = None
        """If set, the amounts of all deliveries that commit, by height."""
        self._view = 0
        """The view of the parent of the next block."""
        self._begin_block(1)
        self._items: dict[Digest, tuple[bytes, str]] = {}
        self._entries: dict[Digest, LogEntry] = {}
        self._expected: list[tuple[ItemResult, str, Height | None]] = []
        self._expected_last: list[str] = []
        """The expectations for the block's early certificates and then its mined items, which run at its end."""
        self._outcomes: dict[Digest, tuple[str, Height]] = {}
        self._false_verdicts: set[tuple[Digest, RollupId]] = set()
        self._credits: dict[Height, list[int]] = {}
        self._range: list[tuple[bytes, str]] | None = None
        self._roots: dict[Height, RootAttestation] = {}

    def advance(
        self, blocks: int = 1, restart: bool = False, is_lagging: bool = False, interval_ms: int = BLOCK_INTERVAL_MS
    ) -> None:
        """End the block, and continue in the one that is `blocks` heights later.

        The vector lists only the last of these blocks, so a case advances in several calls to show those between.
        """
        for _ in range(blocks):
            self._end_block()
            height = self.state.height + 1
            self._begin_block(height, is_lagging=is_lagging, interval_ms=interval_ms)
        block: Json = {"height": height}
        if restart:
            block["restart"] = True
        block["items"] = []
        if is_lagging:
            block["is_lagging"] = True
        if interval_ms != BLOCK_INTERVAL_MS:
            block["interval_ms"] = interval_ms
        self.blocks.append(block)

    def advance_to_timeout(self, bundle: Digest) -> None:
        """Add empty blocks, and continue in the one at whose end the bundle times out unless an item decides it."""
        first_new = len(self.blocks)
        entry = self._entries[bundle]
        while self.state.tick % self.genesis.grace_ticks != 0 or count_ticks_left(self.state, entry) > 0:
            self.advance()
            assert entry.is_undecided
        del self.blocks[first_new:-1]

    def advance_without(self, *offline: str, blocks: int = 1) -> None:
        """Add blocks as `advance` does, but skip the views that the named validators lead."""
        for _ in range(blocks):
            self._end_block()
            epochs = self.state.epochs
            skipped = 0
            committee = epochs.committees[epochs.current]
            while committee.validators[committee.get_leader(self._view + 1 + skipped)].name in offline:
                skipped += 1
            self._begin_block(self.state.height + 1, skipped)
            if skipped:
                self.blocks.append({"height": self.state.height, "skipped_views": skipped, "items": []})
        if self.blocks[-1]["height"] < self.state.height:
            self.blocks.append({"height": self.state.height, "items": []})

    def replay(self) -> Chain:
        """Return a chain that has executed the blocks so far, and so has their commitment."""
        chain = Chain(self.first_genesis, run_code=self.state.environment.run_code)
        for block in self.blocks:
            run_until(chain, block)
        return chain

    def upgrade(self, genesis: Genesis) -> None:
        """End the block, and continue in the first one of a continuation."""
        self._end_block()
        resume(self.state, genesis)
        self.genesis = genesis
        self._view = 0
        self._begin_block(self.state.height + 1)
        self.blocks.append({"height": self.state.height, "continuation": to_hex(encode(genesis)), "items": []})

    def list_elected(self) -> dict[str, int]:
        """Return the powers by name in the newest committee."""
        epochs = self.state.epochs
        return {validator.name: validator.power for validator in epochs.committees[epochs.current + 1].validators}

    def _begin_block(
        self, height: Height, skipped_views: int = 0, is_lagging: bool = False, interval_ms: int = BLOCK_INTERVAL_MS
    ) -> None:
        time_ms = max(self.genesis.time_ms, self.state.block.time_ms) + interval_ms
        is_closing = time_ms >= self.state.epochs.closing_time_ms
        view = self._view + 1 + skipped_views
        begin_block(self.state, BlockPosition(height, time_ms, is_closing, view, self._view, is_lagging))
        self._view = 0 if is_closing else view

    def _end_block(self) -> None:
        state = self.state
        height = self.state.height
        results = end_block(state)
        self._expected += [(result, expect, None) for result, expect in zip(results, self._expected_last, strict=False)]
        self._expected_last = []
        self._outcomes |= {decision.item_id: (decision.reason or "COMMIT", height) for decision in state.decisions}
        amounts = [entry.transfer.amount for entry in state.decided if entry.transfer and not entry.is_forced]
        if amounts:
            self._credits[height] = amounts
        for rollup in state.list_rollups_with_clients(state.base):
            self.own_roots[rollup, height] = make_root_attestation(state, rollup)
        if DELTA in state.base:
            self._roots[height] = make_root_attestation(state, DELTA)

    def finish(self, name: str) -> bool:
        """Check the expectations, and return whether some item was refused or aborted."""
        self._end_block()
        for result, expect, at in self._expected:
            outcome = result.reason or result.status.name
            height = None
            if result.status is not Status.INADMISSIBLE:
                outcome, height = self._outcomes.get(result.item_id, (outcome, None))
            is_expected = fnmatchcase(outcome, expect.replace("[", "[[]")) and at in (None, height)
            assert is_expected, f"{name}: expected {expect} at {at}, but got {outcome} at {height}"
        assert self.expected_credits in (None, self._credits), f"{name}: the credits are {self._credits}"
        assert set(self.state.false_verdicts) == self._false_verdicts, f"{name}: other verdicts are false"
        return any(expect not in ("COMMIT", "PENDING") for _, expect, _ in self._expected)

    def add(self, item: bytes, text: str, expect: str = "COMMIT", at: Height | None = None) -> Digest:
        """Add any bytes as an item."""
        if self._range is not None:
            self._range.append((force(item), f"forced {text}"))
            return self._apply(item, check_forced_item(item, self.state.amended_genesis), text, expect, at)
        self.blocks[-1]["items"].append({"text": text, "bytes": to_hex(item)})
        return self._apply(item, check_item(item, self.state.amended_genesis), text, expect, at)

    @contextmanager
    def inbox_range(self, **options: Any) -> Iterator[None]:
        """Add an INBOX item that holds the entries, and forces the items, that are added meanwhile.

        The options are those of `certify_range`.
        """
        entries: list[tuple[bytes, str]] = []
        self._range = entries
        yield
        self._range = None
        item = self.certify_range([entry for entry, _ in entries], **options)
        self.add(item, " | ".join(text for _, text in entries))

    def entry(self, entry: bytes, text: str, expect: str = "COMMIT", at: Height | None = None) -> Digest:
        """Add a deposit, a checkpoint or the freeze to the open range."""
        assert self._range is not None
        listed = ListedEntry(self.state.inbox.count + len(self._range), entry, entry[0] == DEPOSIT)
        self._range.append((entry, text))
        return self._apply(entry, listed, text, expect, at)

    def certify_range(
        self, entries: Sequence[bytes], signers: Sequence[str] = ("v0", "v1", "v3"), **changes: Any
    ) -> bytes:
        """Return an INBOX item, which is the next one unless `changes` alter its body."""
        inbox = self.state.inbox
        body = InboxBody(self.state.epochs.current, inbox.count, inbox.hash, tuple(entries), ())
        return certify(self.genesis.hash, replace(body, **changes), signers)

    def _apply(self, item: bytes, checked: CheckedItem, text: str, expect: str, at: Height | None) -> Digest:
        if is_early(checked):
            self.state.items.append((item, checked))
            self._expected_last.append(expect)
            item_id = compute_item_id(item, checked)
            self._items[item_id] = item, text
            return item_id

        result = apply_item(self.state, item, checked, self._range is not None)
        self._items[result.item_id] = item, text
        self._entries |= {entry.item_id: entry for entry in self.state.entries + self.state.decided}
        self._expected.append((result, expect, at))
        return result.item_id

    def expect_mined(self, *expected: str) -> None:
        """State the outcomes of the items that the block's control names. No other item may follow in this block."""
        assert len(list_mined_items(self.state)) == len(expected)
        self._expected_last += expected

    def repeat(self, item_id: Digest, expect: str = "COMMIT") -> Digest:
        """Add another copy of an item."""
        return self.add(*self._items[item_id], expect)

    def bundle(
        self,
        *legs: Leg,
        payer: bytes = ALICE,
        nonce_key: int = 0,
        sequence: int | None = None,
        window: tuple[int, int] = (1, 9999),
        deps: Sequence[Digest] = (),
        no_wait: bool = False,
        no_verdict: bool = False,
        max_price: int = 100,
        undeclared: Collection[RollupId] = (),
        signers: Sequence[bytes] = (),
        changes: Mapping[str, Any] | None = None,
        expect: str = "COMMIT",
        at: Height | None = None,
    ) -> Digest:
        """Add a bundle, to which `changes` apply after it is signed, and return its id.

        `expect` describes its outcome at the end of the case, which a later verdict or timeout may bring about.

        A bundle that touches an external rollup declares the implied access sets of its legs, unless
        their rollups are `undeclared`.
        """
        registered = self.state.rollups.external - {rollup.id for rollup in self.genesis.rollups}
        is_external = any(DELTA <= part.rollup <= ZETA or part.rollup in registered for part in legs)
        if sequence is None:
            sequence = self.state.sequences.get((payer, nonce_key), 0)
        valid_from, valid_until = window
        bundle = Bundle(
            network_id=self.genesis.network_id,
            payer=payer,
            nonce_key=nonce_key,
            sequence=sequence,
            valid_from=valid_from,
            valid_until=valid_until,
            deps=tuple(deps),
            legs=legs,
            no_wait=no_wait,
            no_verdict=no_verdict,
            max_price=max_price,
        )
        if is_external:
            legs = tuple(part if part.rollup in undeclared else self._declare(bundle, part) for part in legs)
            bundle = replace(bundle, legs=legs)
        signatures = tuple(
            sign(get_seed(ACCOUNTS[signer]), bundle.signing_bytes) for signer in signers or bundle.signers
        )
        bundle = replace(bundle, **changes or {})
        text = _describe_bundle(bundle) + "".join(f"; {field} changed after signing" for field in changes or ())
        if signers:
            text += f"; signed by {', '.join(ACCOUNTS[signer] for signer in signers)}"
        return self.add(SignedBundle(bundle, signatures).item_bytes, text, expect, at)

    def _declare(self, bundle: Bundle, undeclared: Leg) -> Leg:
        all_embedded = replace(self.state.rollups, external=frozenset())
        keys = read_access(replace(bundle, legs=(undeclared,)), all_embedded)[undeclared.rollup] or {}
        return replace(undeclared, access=tuple((key, WRITE if keys[key] else READ) for key in sorted(keys)))

    def hold(self, key: str = "kv/a", **options: Any) -> Digest:
        """Add a bundle that writes the key on alpha and on the external rollup delta."""
        return self.bundle(put(ALPHA, key), put(DELTA, key), **options)

    def suspend(self, *rollups: RollupId) -> None:
        """Let a bundle time out on the rollups, and continue in the block after that."""
        bundle = self.bundle(*map(leg, rollups), expect="TIMEOUT:*")
        self.bundle(leg(ALPHA), deps=[bundle], expect="DEP:*")  # It makes the bundle time out before earlier ones.
        self.advance_to_timeout(bundle)
        self.advance()

    def yes(self, bundle: Digest, rollup: RollupId = DELTA, **options: Any) -> Digest:
        """Certify a YES. The options are those of `no`."""
        return self.no(bundle, rollup, "", **options)

    def no(
        self,
        bundle: Digest,
        rollup: RollupId = DELTA,
        reason: str = DIFFER,
        outputs: Sequence[LegOutput] = (),
        aborted: Collection[Digest] = (),
        inputs: Sequence[LegOutput] | None = None,
        assumption: Digest | None = None,
        is_false: bool = False,
        **options: Any,
    ) -> Digest:
        """Certify a NO, or a YES if `reason` is empty. The further options are those of `certify`.

        The verdict assumes that undecided ancestors commit, except for those listed as `aborted`. `inputs` replaces
        the assumed outputs of other rollups, and `assumption` the whole digest. An input or output consists of a
        leg's index, a name and a value. With `is_false`, the case expects the verdict to be found false.
        """
        answer = f"NO {reason}" if reason else "YES"
        text = f"verdict {answer} on {_shorten(bundle)}"
        if assumption is None:
            assumption = self._assume(self._entries[bundle], rollup, aborted, inputs)
        else:
            text += f", arbitrary assumption {_shorten(assumption)}"
        text += "".join(f", assuming that {_shorten(ancestor)} aborts" for ancestor in aborted)
        if inputs is not None:
            text += f", inputs {inputs}"
        if outputs:
            text += f", outputs {outputs}"
        if is_false:
            text = f"false {text}"
            self._false_verdicts.add((bundle, rollup))
        verdict = Verdict.NO if reason else Verdict.YES
        attestation = make_list(BundleVerdict(rollup, bundle, verdict, reason, tuple(outputs), assumption))
        return self.certify(attestation, text, **options)

    def yes_to_all(self, *bundles: Digest, expect: str = "COMMIT") -> Digest:
        """Certify one list of delta with a YES on each bundle. It assumes that undecided ancestors commit."""
        verdicts = [
            BundleVerdict(DELTA, bundle, Verdict.YES, "", (), self._assume(self._entries[bundle], DELTA, (), None))
            for bundle in bundles
        ]
        return self.certify(make_list(*verdicts), f"YES on {', '.join(map(_shorten, bundles))}", expect=expect)

    def early(self, *verdicts: BundleVerdict, is_false: bool = False, **options: Any) -> Digest:
        """Certify a list of verdicts from `make_early`. `is_false` and the options are those of `no`."""
        versions = {compute_early_assumption(version): version for version in range(self.state.height + 2)}
        texts = []
        for verdict in verdicts:
            version = versions.get(verdict.assumption, "unknown")
            texts.append(f"early {verdict.verdict.name} on {_shorten(verdict.bundle_id)} at version {version}")
            if is_false:
                self._false_verdicts.add((verdict.bundle_id, verdict.rollup))
        return self.certify(replace(make_list(*verdicts), height=0), ", ".join(texts), **options)

    def move_to_front(self) -> None:
        """List the last item first in its block. It must be the only early certificate, so that no outcome changes."""
        items = self.blocks[-1]["items"]
        items.insert(0, items.pop())

    def _assume(
        self, entry: LogEntry, rollup: RollupId, aborted: Collection[Digest], inputs: Sequence[LegOutput] | None
    ) -> Digest:
        links = []
        for ancestor in entry.direct_ancestors[rollup]:
            if ancestor.item_id in aborted or ancestor.status is Status.ABORT:
                links.append((ancestor.item_id, Status.ABORT, self._assume(ancestor, rollup, aborted, ())))
            else:
                links.append((ancestor.item_id, Status.COMMIT, self._assume(ancestor, rollup, aborted, None)))
        if inputs is None:
            inputs = select_outputs(get_inputs(entry.bundle, rollup) if entry.bundle else (), entry.outputs)
        return compute_assumption(links, inputs)

    def heartbeat(self, height: Height, expect: str = "COMMIT") -> Digest:
        """Certify a heartbeat of delta."""
        return self.certify(HeartbeatAttestation(DELTA, height), f"heartbeat at height {height}", expect=expect)

    def roots(self, of_height: Height, expect: str = "COMMIT", **changes: Any) -> Digest:
        """Certify the roots that delta had at a height."""
        text = f"roots of height {of_height}" + "".join(f", false {field}" for field in changes)
        return self.certify(replace(self._roots[of_height], **changes), text, expect=expect)

    def certify(
        self, attestation: Attestation, text: str, signers: Mapping[int, int] | None = None, expect: str = "COMMIT"
    ) -> Digest:
        """Add a certificate. `signers` maps each executor in the bitmap to the one whose key signs in its place."""
        rollup = self.state.amended_genesis.get_rollup(attestation.rollup)
        signers = signers or {index: index for index in range(max(rollup.executor_threshold, 1))}
        message = compute_attestation_signing_bytes(self.genesis.hash, attestation)
        signatures = tuple(sign(get_seed(f"{rollup.name}-{'abcdefgh'[key]}"), message) for key in signers.values())
        names = [str(index) if key == index else f"{index} (with the key of {key})" for index, key in signers.items()]
        item = ExecutorCertificate(attestation, tuple(signers), signatures).item_bytes
        return self.add(item, f"{rollup.name} executors {', '.join(names)}: {text}", expect)


_Build: TypeAlias = Callable[[Scenario], object]


class _CaseDefinition(NamedTuple):
    name: str
    rules: str
    options: dict[str, Any]
    build: _Build


class Suite:
    """The cases of one vector file.

    The options of a case override those of its suite. `make` returns the genesis, `executes` is an external rollup
    that the node executes, and `is_negative` marks a negative case in which no item fails. `choice` is the free
    choice of a regression case. All others go to `make`.
    """

    def __init__(self, make: Callable[..., Genesis] = make_genesis, **options: Any) -> None:
        self._make = make
        self._options = options
        self._cases: list[_CaseDefinition] = []

    def case(self, name: str, rules: str, **options: Any) -> Callable[[_Build], _Build]:
        """Return a decorator that registers the function which builds the case. Several cases can share a function."""

        def register(build: _Build) -> _Build:
            self._cases.append(_CaseDefinition(name, rules, self._options | options, build))
            return build

        return register

    def list_cases(self) -> Iterator[Case]:
        """Build the cases."""
        for definition in self._cases:
            options = dict(definition.options)
            executes = options.pop("executes", None)
            is_negative = options.pop("is_negative", False)
            choice = options.pop("choice", None)
            make = options.pop("make", self._make)
            scenario = Scenario(make(**options))
            definition.build(scenario)
            is_negative |= scenario.finish(definition.name)
            given: Json = {"genesis": to_hex(encode(scenario.first_genesis))}
            text = _describe_options(options)
            if text:
                given["text"] = text
            if executes is not None:
                given["executes"] = executes
            given["blocks"] = scenario.blocks
            given |= render_results(scenario.code_results)
            yield Case(definition.name, definition.rules, given, is_negative, choice=choice)


def _describe_options(options: Mapping[str, Any]) -> str:
    parts = [f"{name} {value}" for name, value in options.items() if name not in ("has_executors", "fee_balances")]
    parts += [f"fee balance of {ACCOUNTS[owner]} {amount}" for owner, amount in options.get("fee_balances", {}).items()]
    return ", ".join(parts)


def _describe_bundle(bundle: Bundle) -> str:
    terms = [f"{ACCOUNTS[bundle.payer]} pays, nonce key {bundle.nonce_key}, sequence {bundle.sequence}"]
    if bundle.valid_until != 9999:
        terms.append(f"valid {bundle.valid_from}..{bundle.valid_until}")
    if bundle.no_verdict:
        terms.append("no_verdict")
    if bundle.no_wait:
        terms.append("no_wait")
    terms += [f"dep {_shorten(dep)}" for dep in bundle.deps]
    return "; ".join([f"bundle {_shorten(bundle.id)}: {', '.join(terms)}", *map(_describe_leg, bundle.legs)])


def _describe_leg(described: Leg) -> str:
    steps = [_describe_call(type(condition).__name__, astuple(condition)) for condition in described.conditions]
    for operation, copies in groupby(described.operations):
        count = len(list(copies))
        call = _describe_call(operation.name, operation.arguments)
        steps.append(f"{count} x {call}" if count > 1 else call)
    if described.entries:
        steps.append(_describe_call("entries", described.entries))
    if described.access is not None:
        steps.append(f"access [{', '.join(f'{mode.name.lower()} {key}' for key, mode in described.access)}]")
    text = f"{ACCOUNTS[described.signer]} on {NAMES.get(described.rollup, described.rollup)}: {', '.join(steps)}"
    for account, name in ACCOUNTS.items():
        text = text.replace(account.hex(), f"<{name}>")
    return text.removesuffix(": ")


def _describe_call(name: str, arguments: Sequence[object]) -> str:
    return f"{name}({', '.join(map(_describe_value, arguments))})"


def _describe_value(value: object) -> str:
    if isinstance(value, OutputReference):
        return f"legs[{value.leg}].{value.name}"
    if isinstance(value, bytes):
        return ACCOUNTS.get(value, to_hex(value) if len(value) <= 16 else f"<{len(value)} bytes>")
    return "nil" if value is None else repr(value)


def _shorten(digest: Digest) -> str:
    return to_hex(digest[:4])
