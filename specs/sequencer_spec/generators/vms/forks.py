"""Vectors for forked rollups (A56)."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from sequencer_spec.encoding import encode
from sequencer_spec.execution.evm.forks import read_key, write_key
from sequencer_spec.execution.evm.rollup import Account, make_evm_rollup
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.inbox import add_l1
from sequencer_spec.generators.samples import EVM, OTHER_EVM, fill, to_wire
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.genesis import Genesis, Pin

_LOCAL = "11" * 20
"""An address whose account is in the genesis state."""
_REMOTE = "22" * 20
"""An address whose account only the upstream has."""
_ZERO_WORD = "00" * 32
_REMOTE_SLOT_KEY = f"s/{_REMOTE}/{_ZERO_WORD}"
_ACCOUNT_AND_SLOT_KEYS = (f"a/{_LOCAL}", f"s/{_LOCAL}/{_ZERO_WORD}", f"a/{_REMOTE}", _REMOTE_SLOT_KEY)
_UPSTREAM_KEYS = (*_ACCOUNT_AND_SLOT_KEYS, "h/3", f"c/{_ZERO_WORD}/0", "settings")
_ABSENT_KEY = f"c/{_ZERO_WORD}/1"
_AWAITED_KEY = f"a/{'33' * 20}"

_PIN = Pin(
    chain_id=1,
    number=500,
    hash=fill(1),
    timestamp=1_000,
    gas_limit=30_000,
    gas_used=21_000,
    base_fee=7,
    coinbase=b"\3" * 20,
    prev_randao=fill(4),
)
_LATEST_PIN = _PIN._replace(chain_id=10, number=2**53, hash=fill(2), timestamp=2**40)
_MALFORMED_PIN = 1


@samples.report_validity
def _run(given: Json) -> Json:
    """Start the EVM rollups of the genesis, and apply the steps to them."""
    genesis = samples.read_genesis(given)
    evms = {rollup.id: make_evm_rollup(rollup, genesis) for rollup in genesis.rollups if rollup.chain_id}
    heads = [to_hex(evm.head_hash) for evm in evms.values()]
    reads = []
    for rollup_id, key, *written in given["steps"]:
        if written:
            write_key(evms[rollup_id], key, from_hex(written[0]))
        upstream = _read_upstream(given["upstreams"][str(rollup_id)])
        value = read_key(evms[rollup_id], upstream, key)
        reads.append(None if value is None else to_hex(value))
    return {"heads": heads, "reads": reads, "roots": [to_hex(compute_state_root(evm.state)) for evm in evms.values()]}


def _read_upstream(values: Json) -> dict[str, bytes | None]:
    return {key: None if value is None else from_hex(value) for key, value in values.items()}


def _make_upstream(rollup_id: int) -> Json:
    """Return values that show from which rollup's upstream they come."""
    account = Account(nonce=rollup_id).to_bytes()
    values = {key: to_hex(account if key.startswith("a/") else fill(rollup_id)) for key in _UPSTREAM_KEYS}
    return values | {_AWAITED_KEY: None}


def _fork(*pins: object, first: int = EVM) -> Genesis:
    """Return a development network of two rollups, which get the pins in order."""
    rollups = [samples.GETH_GENESIS.get_rollup(rollup_id) for rollup_id in (first, OTHER_EVM)]
    for index, pin in enumerate(pins):
        state = {f"a/{_LOCAL}": Account(nonce=1).to_bytes(), "pin": encode(pin), f"s/{_REMOTE}/{'01' * 32}": b"\1"}
        rollups[index] = replace(rollups[index], state=tuple(state.items()))
    return replace(samples.GENESIS, validators=samples.list_validators(1), rollups=tuple(rollups), is_development=True)


def _read(rollup_id: int, key: str) -> Json:
    return [rollup_id, key]


def _write(rollup_id: int, key: str, value: bytes) -> Json:
    return [rollup_id, key, to_hex(value)]


def _accept(subject: str, *, rules: str, genesis: Genesis, steps: Sequence[Json] = ()) -> Case:
    upstreams = {}
    if steps:
        upstreams = {str(rollup_id): _make_upstream(rollup_id) for rollup_id in (EVM, OTHER_EVM)}
    given = {"genesis": to_wire(genesis), "upstreams": upstreams, "steps": steps}
    assert _run(given)["valid"], subject
    return Case(f"{subject} is valid", rules, given)


def _refuse(subject: str, genesis: Genesis) -> Case:
    given = {"genesis": to_wire(genesis), "upstreams": {}, "steps": []}
    assert not _run(given)["valid"], subject
    return Case(f"{subject} is invalid", "A56.1", given, is_negative=True)


def _list_cases() -> Iterator[Case]:
    two_forks = _fork(_PIN, _LATEST_PIN)
    yield _accept("A fork beside an ordinary rollup, which takes its time,", rules="A56.4 A56.5", genesis=_fork(_PIN))
    yield _accept(
        "A fork that reads only covered keys upstream",
        rules="A56.2",
        genesis=two_forks,
        steps=[_read(OTHER_EVM, key) for key in (*_UPSTREAM_KEYS, _ABSENT_KEY)],
    )
    yield _accept(
        "A fork with tombstones for covered keys",
        rules="A56.3",
        genesis=two_forks,
        steps=[_write(EVM, key, b"") for key in _ACCOUNT_AND_SLOT_KEYS],
    )
    yield _accept(
        "A fork that overwrites a slot",
        rules="A56.2",
        genesis=two_forks,
        steps=[_write(EVM, _REMOTE_SLOT_KEY, b"\7"), _read(OTHER_EVM, _REMOTE_SLOT_KEY)],
    )
    yield _accept("A fork that waits for a value", rules="A56.6", genesis=two_forks, steps=[_read(EVM, _AWAITED_KEY)])
    yield _accept(
        "A malformed pin outside a development network",
        rules="A56.1",
        genesis=replace(_fork(_MALFORMED_PIN), is_development=False),
    )
    yield _accept(
        "A malformed pin on a built-in rollup", rules="A56.1", genesis=_fork(_MALFORMED_PIN, first=samples.ALPHA)
    )

    yield _refuse("A pin of too high a block", _fork(_PIN._replace(number=2**53 + 1)))
    yield _refuse("A pin of too late a time", _fork(_PIN._replace(timestamp=2**40 + 1)))
    yield _refuse("A pin with too low a gas limit", _fork(_PIN._replace(gas_limit=4_999)))
    yield _refuse("A pin with too high a base fee", _fork(_PIN._replace(base_fee=2**63)))
    yield _refuse("A pin that ends after its timestamp", _fork(_PIN[:4]))
    yield _refuse("A pin with an L1", add_l1(two_forks))
    yield _refuse("A pin with a predecessor", samples.make_continuation(two_forks))


HANDLERS = [
    Handler(
        "evm_forks",
        """Start a network with forked rollups, and access their states (A56).
        Input: {genesis (encoded), upstreams, steps}. upstreams has each rollup's values by its id and their keys. A key
        that is not listed is absent, and null stands for a value that has not arrived. The step [rollup, key] reads a
        key, and [rollup, key, value] writes it first.
        Output: {valid: false} for an invalid genesis, or {valid: true, heads (the hash of each EVM rollup's first
        block), reads (empty for an absent key, or null if the node must wait), roots (their final state roots)}.""",
        _run,
        _list_cases,
    )
]
