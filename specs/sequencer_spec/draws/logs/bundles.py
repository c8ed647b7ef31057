"""Draw bundles on the built-in VMs and on client rollups."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import ASSETS, KEYS, PAYEES, USERS, Feature
from sequencer_spec.encoding import U64_MAX
from sequencer_spec.execution.access import read_access
from sequencer_spec.execution.vm import BALANCE_VMS, OPERATIONS
from sequencer_spec.generators.execution.network import balance
from sequencer_spec.generators.execution.scenario import READ, WRITE, fail, leg, op
from sequencer_spec.types.bundle import (
    Argument,
    AtLeast,
    Bundle,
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
from sequencer_spec.types.genesis import CLIENT_VM, Rollup, Security
from sequencer_spec.wrappers import MAX_WRAPPER_GAS, compute_entry_gas

_OUTPUTS = {
    "add": "value",
    "read": "value",
    "transfer": "amount",
    "send": "amount",
    "read_balance": "balance",
    "swap": "out",
}


def add_bundle(log: Log) -> None:
    """Add a bundle with any legs."""
    log.add_bundle(draw_bundle(log))


def add_burst(log: Log) -> None:
    """Add many bundles with the same legs, which wait for each other and fill limits."""
    legs = draw_legs(log)
    payers = log.rng.sample(USERS, log.rng.randint(1, 3))
    for _ in log.rng.parts(log.rng.integer(2, 14)):
        log.add_bundle(draw_terms(log, log.make_bundle(log.rng.choice(payers), legs)))


def add_external_queue(log: Log) -> None:
    """Add bundles that write one key on the same external rollups, so that they form a queue (A25)."""
    external = [rollup for rollup in list_builtin(log) if rollup.executors and rollup.vm != "data"]
    legs = [leg(rollup.id, op("set", KEYS[0], 1)) for rollup in log.rng.shuffled(external)[:2]]
    for _ in log.rng.parts(log.rng.randint(3, 6) if legs else 0):
        log.add_bundle(draw_terms(log, log.make_bundle(log.rng.choice(USERS), legs)))


def add_sends(log: Log) -> None:
    """Add a bundle that sends small amounts to several rollups."""
    rng = log.rng
    source = rng.choice([rollup for rollup in log.state.amended_genesis.rollups if rollup.vm in BALANCE_VMS])
    author = LegAuthor(log, source, [])
    count = 1 if source.is_secured else rng.integer(1, 64 if rng.chance(0.1) else 6)
    sends = [
        op("send", author.draw_destination(), author.asset, rng.choice(USERS), rng.randint(1, 9))
        for _ in rng.parts(count)
    ]
    log.add_bundle(draw_terms(log, log.make_bundle(author.signer, [leg(source.id, *sends, signer=author.signer)])))


def add_data_flow(log: Log) -> None:
    """Add a bundle in which several legs produce amounts, and a last one stores or spends them in another order."""
    rng = log.rng
    rollups = [rollup for rollup in list_builtin(log) if rollup.vm != "data"]
    sources = rng.choices([rollup for rollup in rollups if not rollup.is_secured], k=rng.randint(2, 3))
    legs = [leg(source.id, op("add", f"kv/sum{rng.randrange(3)}", rng.integer(0, 50))) for source in sources]
    target = rng.choice(rollups)
    author = LegAuthor(log, target, [])
    references = rng.shuffled([OutputReference(index, "value") for index in range(len(legs))])
    operations = [op("set", key, reference) for key, reference in zip(KEYS, references, strict=False)]
    if target.vm in BALANCE_VMS:
        operations[0] = op("send", author.draw_destination(), author.asset, rng.choice(USERS), references[0])
    if target.security is Security.VALIDITY:
        del operations[1:]
    legs.append(leg(target.id, *operations, signer=author.signer))
    log.add_bundle(draw_terms(log, log.make_bundle(rng.choice(USERS), legs)))


def add_overdraft(log: Log) -> None:
    """Add a bundle that takes about the whole reserve of an external rollup, whose executors will certify it."""
    rng = log.rng
    holders = [rollup for rollup in list_builtin(log) if rollup.vm in BALANCE_VMS]
    legs = []
    for source in rng.shuffled(rng.subset([rollup for rollup in holders if rollup.executors], 0.6)):
        author = LegAuthor(log, source, [])
        total = rng.near(log.state.reserves.amounts[source.id, author.asset])
        burned = 0 if source.is_secured else rng.choice((0, total // 2))
        send = op("send", author.draw_destination(), author.asset, author.signer, total - burned)
        legs.append(leg(source.id, send, signer=author.signer))
        if burned:
            legs.append(leg(source.id, op("burn", author.asset, burned), signer=author.signer))
            legs.append(leg(rng.choice(holders).id, op("mint", author.asset, author.signer, burned)))
    if legs:
        bundle = draw_terms(log, log.make_bundle(rng.choice(USERS), legs))
        log.overdrafts.add(bundle.id)
        log.add_bundle(bundle)


def add_send_flood(log: Log) -> None:
    """Add bundles whose sends approach the limits on transfers in flight. They wait, and then abort."""
    rng = log.rng
    rollups = list_builtin(log)
    external = [rollup for rollup in rollups if rollup.executors]
    if not external:
        return
    source = rng.choice([rollup for rollup in rollups if rollup.vm in BALANCE_VMS and not rollup.executors])
    author = LegAuthor(log, source, [])
    send = op("send", author.draw_destination(), author.asset, author.signer, 1)
    for _ in rng.parts(rng.randint(3, 4)):
        legs = [leg(source.id, *[send] * count, signer=author.signer) for count in (64, 64, 64, 63, rng.near(1))]
        log.add_bundle(draw_terms(log, log.make_bundle(author.signer, [*legs, fail(external[0].id)])))


def add_large_write(log: Log) -> None:
    """Add a bundle that writes or deletes many keys, which moves the prices of state and keys."""
    rng = log.rng
    rollup = rng.choice([rollup for rollup in list_builtin(log) if rollup.vm != "data"])
    first = rng.integer(0, 40)
    value = b"\1" * rng.choice((0, rng.integer(1, 1_024), 1_024))
    writes = [op("set", f"kv/{first + index}", value) for index in rng.parts(rng.integer(2, 24))]
    legs = [*draw_legs(log)[:1], leg(rollup.id, *writes)]
    log.add_bundle(draw_terms(log, log.make_bundle(rng.choice(USERS), legs)))


def list_builtin(log: Log) -> list[Rollup]:
    """Return the rollups that run neither Ethereum transactions nor a client."""
    return [rollup for rollup in log.state.amended_genesis.rollups if not rollup.chain_id and rollup.vm != CLIENT_VM]


def draw_bundle(log: Log) -> Bundle:
    """Return a bundle with any legs."""
    return draw_terms(log, log.make_bundle(log.rng.choice(USERS), draw_legs(log)))


def draw_legs(log: Log) -> list[Leg]:
    """Return at least one leg. Later legs may use the outputs of earlier ones, and mint what those burn."""
    rng = log.rng
    rollups = [rollup for rollup in log.state.amended_genesis.rollups if not rollup.chain_id]
    legs = [LegAuthor(log, rng.choice(rollups), []).draw_leg()]
    for _ in rng.parts(rng.choice((0, 0, 1, 1, 1, 2, 4))):
        legs.append(LegAuthor(log, rng.choice(rollups), legs).draw_leg())
    if rng.option(0.15):
        holders = [rollup for rollup in rollups if rollup.vm in BALANCE_VMS]
        source = rng.choice([rollup for rollup in holders if not rollup.is_secured or rng.chance(0.2)])
        author = LegAuthor(log, source, legs)
        amount = author.draw_amount(author.asset)
        mint = op("mint", author.asset, rng.choice(USERS), 1 if log.errs() else amount)
        burning = leg(source.id, op("burn", author.asset, amount), signer=author.signer)
        legs += rng.shuffled([burning, leg(rng.choice(holders).id, mint)])
    return legs


def draw_terms(log: Log, bundle: Bundle) -> Bundle:
    """Give a bundle its flags, dependencies and the access sets that it needs."""
    rng = log.rng
    external = log.state.rollups.external
    is_external = not external.isdisjoint(bundle.rollups)
    is_escape = len(bundle.rollups) == 1 and bundle.rollups[0] in log.state.secured and rng.chance(0.5)
    is_plain = len(bundle.legs) == 1 and bundle.legs[0].client_gas > 0 and rng.chance(0.5)
    if is_plain and not log.errs():
        bundle = replace(bundle, legs=(replace(bundle.legs[0], signer=bundle.payer),))
    no_verdict = is_escape or is_plain
    bundle = replace(bundle, no_verdict=not no_verdict if log.errs() else no_verdict)
    if rng.option(0.15):
        known = [entry.item_id for entry in log.state.undecided]
        known += list(log.state.committed)[-3:]
        known += log.bundle_ids[-2:]
        count = min(len(known), rng.randint(1, 3))
        bundle = replace(bundle, deps=tuple(rng.sample(known, count)))
    bundle = replace(bundle, no_wait=rng.option(0.08))
    if any(part.gas for part in bundle.legs):
        return bundle  # The transactions of a wrapper have signed its other legs.
    if Feature.MARKERS in log.features:
        bundle = _add_markers(log, bundle)
    legs = []
    for part in bundle.legs:
        is_required = is_external and part.rollup not in external and not log.errs()
        legs.append(declare_access(log, bundle, part) if is_required or rng.chance(0.6) else part)
    return replace(bundle, legs=tuple(legs))


def _add_markers(log: Log, bundle: Bundle) -> Bundle:
    """Return the bundle with a write of one new key at the start of each leg whose rollup can store it."""
    marker = op("set", f"kv/mark/{len(log.bundle_ids)}", 1)
    markable = {rollup.id for rollup in list_builtin(log) if rollup.vm != "data"} - log.state.proven.keys()
    legs = [
        replace(part, operations=(marker, *part.operations)) if part.rollup in markable else part
        for part in bundle.legs
    ]
    return replace(bundle, legs=tuple(legs))


def declare_access(log: Log, bundle: Bundle, part: Leg) -> Leg:
    """Return the leg with an access set, which may have a surplus key or lack a permission."""
    if part.client_gas:
        return replace(part, access=()) if log.errs() else part
    table = replace(log.state.rollups, external=frozenset(), secured=frozenset())
    implied = read_access(replace(bundle, legs=(part,)), table)[part.rollup] or {}
    access = {key: WRITE if implied[key] else READ for key in sorted(implied)}
    if log.rng.chance(0.2):
        access.setdefault(log.rng.choice(KEYS), log.rng.choice((READ, WRITE)))
    if access and log.errs():
        key = log.rng.choice(list(access))
        if access.pop(key) is WRITE:
            access[key] = READ
    return replace(part, access=tuple(sorted(access.items())))


class LegAuthor:
    """Draws the content of one leg from the current state of its rollup, so that most legs succeed."""

    def __init__(self, log: Log, rollup: Rollup, earlier: Sequence[Leg]) -> None:
        self._log = log
        self._rng = log.rng
        self._rollup = rollup
        self._state = log.state.get_state(rollup.id, None)
        self._references: list[OutputReference] = []
        for index, part in enumerate(earlier):
            for operation in part.operations:
                if operation.name in _OUTPUTS:
                    self._references.append(OutputReference(index, _OUTPUTS[operation.name]))
        holdings = self._rng.shuffled([(user, asset) for user in USERS for asset in ASSETS])
        # Take the first pair with a balance, if there is one.
        self.signer, self.asset = max(holdings, key=lambda holding: balance(*holding) in self._state)

    def draw_leg(self) -> Leg:
        """Return a leg whose conditions, operations and entries usually suit the rollup's VM."""
        rng = self._rng
        rollup = self._rollup
        if rollup.vm == CLIENT_VM:
            return self._draw_client_leg()
        if rollup.vm == "data":
            entries = [rng.randbytes(rng.integer(1, 3_000)) for _ in rng.parts(rng.integer(0, 4))]
            return leg(rollup.id, signer=self.signer, entries=entries)
        withdrawals = ["withdraw"] * 3 if Feature.INBOX in self._log.features and self.asset == "eth" else []
        if rollup.security is Security.VALIDITY and not self._log.errs():
            payment = self._draw_operation(rng.choice(["transfer", "send", *withdrawals]))
            return leg(rollup.id, payment, signer=self.signer)
        names = [name for name in OPERATIONS[rollup.vm] if name not in ("burn", "mint", "withdraw")]
        names += ["set", "add", *withdrawals]
        if rollup.vm in BALANCE_VMS:
            names += ["transfer", "send"] * 2
        if self._log.errs():
            names = list(OPERATIONS["amm"])
        conditions = [self._draw_condition() for _ in rng.parts(rng.choice((0, 0, 0, 0, 1, 2)))]
        operations = [self._draw_operation(rng.choice(names)) for _ in rng.parts(rng.choice((1, 1, 1, 2, 3)))]
        return leg(rollup.id, *conditions, *operations, signer=self.signer)

    def _draw_client_leg(self) -> Leg:
        rng = self._rng
        entries = [rng.randbytes(rng.integer(1, 7_000)) for _ in rng.parts(rng.randint(1, 3))]
        least = sum(map(compute_entry_gas, entries))
        if rng.chance(0.2):
            gas = rng.near(rng.choice((least, MAX_WRAPPER_GAS)))
        else:
            gas = rng.integer(least, 4_000_000)
        conditions = [self._draw_condition()] if self._log.errs() else []
        return leg(self._rollup.id, *conditions, op("execute", gas), signer=self.signer, entries=entries)

    def draw_amount(self, asset: str) -> Argument:
        """Return an amount that the signer can usually afford, or the output of an earlier leg."""
        if self._references and self._rng.chance(0.3):
            return self._rng.choice(self._references)
        held = self._read(balance(self.signer, asset))
        return self._rng.near(held) if self._rng.chance(0.1) else self._rng.integer(1, held // 3 + 1)

    def draw_destination(self) -> int:
        """Return the destination of a `send`, which is usually another rollup with balances."""
        vms = self._log.state.rollups.vms
        others = [rollup for rollup, vm in vms.items() if vm in BALANCE_VMS and rollup != self._rollup.id]
        if not others or self._log.errs():
            return self._rng.choice([0, *self._log.state.directory.rollups])
        return self._rng.choice(others)

    def _read(self, key: str) -> int:
        value = self._state.get(key, 0)
        return value if isinstance(value, int) else 0

    def _draw_bounds(self, value: int) -> tuple[int, int]:
        """Return a lower and an upper bound, which usually include the value."""
        slacks = (-1, 0, 0, 0, 1, 1, 1_000, U64_MAX)
        low = value - self._rng.choice(slacks)
        high = value + self._rng.choice(slacks)
        return min(max(low, 0), U64_MAX), min(max(high, 0), U64_MAX)

    def _draw_condition(self) -> Condition:
        rng = self._rng
        block = self._log.state.block
        key = rng.choice((*KEYS, balance(self.signer, self.asset)))
        account = rng.choice(USERS) if self._log.errs() else self.signer
        conditions: list[Condition] = [
            Equals(key, self._state.get(key) if rng.chance(0.8) else rng.choice((None, 1, b"\1"))),
            AtLeast(key, self._draw_bounds(self._read(key))[0]),
            InRange(key, *self._draw_bounds(self._read(key))),
            NonceIs(account, self._read(f"nonce/{account.hex()}") + (1 if rng.chance(0.2) else 0)),
            HeightWindow(*self._draw_bounds(block.height)),
            TimeWindow(*self._draw_bounds(block.time_ms)),
        ]
        return rng.choice(conditions)

    def _draw_operation(self, name: str) -> Operation:
        rng = self._rng
        key = rng.choice(KEYS)
        recipient = rng.randbytes(32) if rng.chance(0.15) else rng.choice(USERS)
        amount = self.draw_amount(self.asset)
        other_asset = "Gold" if self.asset == "usd" else "usd"
        terms = [rng.integer(0, U64_MAX) for _ in range(rng.randint(1, 3))]
        low, high = self._draw_bounds(sum(terms))
        number = rng.choice(self._references) if self._references and rng.chance(0.6) else terms[0]
        by_name: dict[str, list[Argument]] = {
            "set": [key, rng.randbytes(rng.integer(0, 1_024)) if rng.chance(0.25) else number],
            "delete": [key],
            "add": [key, min(U64_MAX, rng.near(U64_MAX - self._read(key))) if rng.chance(0.1) else number],
            "read": [rng.choice((key, balance(recipient, self.asset)))],
            "require_at_least": [low, *terms],
            "require_at_most": [high, number, *terms[1:]],
            "require_equal": [number, number if rng.chance(0.8) else low],
            "transfer": [self.asset, recipient, amount],
            "burn": [self.asset, amount],
            "mint": [self.asset, recipient, amount],
            "read_balance": [self.asset, recipient],
            "send": [self.draw_destination(), self.asset, recipient, amount],
            "withdraw": [rng.choice(PAYEES), rng.near(1_000_000) if rng.chance(0.3) else amount],
            "swap": [self.asset, other_asset, amount, rng.integer(0, 8)],
            "add_liquidity": [self.asset, other_asset, amount, self.draw_amount(other_asset)],
        }
        arguments = by_name[name]
        if self._log.errs() and rng.chance(0.3):
            arguments = rng.choice((arguments[:1], arguments[:-1], [*arguments, 1]))
        elif self._log.errs():
            wrong: list[Argument] = [0, U64_MAX, "", "kv/", "usd", b"", bytes(20), OutputReference(0, "value")]
            arguments[rng.randrange(len(arguments))] = rng.choice(wrong)
        return op(name, *arguments)
