"""Vectors for forked rollups (A56)."""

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
_REMOTE = "22" * 20
_SLOT = "00" * 32


@samples.report_validity
def _run(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    evms = {rollup.id: make_evm_rollup(rollup, genesis) for rollup in genesis.rollups if rollup.chain_id}
    heads = [to_hex(evm.head_hash) for evm in evms.values()]
    reads = []
    for number, key, *written in given["steps"]:
        values = given["upstreams"][str(number)]
        if written:
            write_key(evms[number], key, from_hex(written[0]))
        value = read_key(evms[number], {name: text and from_hex(text) for name, text in values.items()}, key)
        reads.append(None if value is None else to_hex(value))
    return {"heads": heads, "reads": reads, "roots": [to_hex(compute_state_root(evm.state)) for evm in evms.values()]}


def _fork(*pins: object, first: int = EVM) -> Genesis:
    account = f"a/{_LOCAL}", Account(1).to_bytes()
    rollups = [samples.GENESIS.get_rollup(rollup_id) for rollup_id in (first, OTHER_EVM)]
    for index, pin in enumerate(pins):
        rollups[index] = replace(
            rollups[index], state=(account, ("pin", encode(pin)), (f"s/{_REMOTE}/{'01' * 32}", b"\1"))
        )
    return replace(samples.GENESIS, validators=samples.list_validators(1), rollups=tuple(rollups), is_development=True)


def _list_cases() -> list[Case]:
    pin = Pin(
        1, 500, fill(1), 1_000, gas_limit=30_000, gas_used=21_000, base_fee=7, coinbase=b"\3" * 20, prev_randao=fill(4)
    )
    later = pin._replace(chain_id=10, number=2**53, hash=fill(2), timestamp=2**40)
    accounts = [key for address in (_LOCAL, _REMOTE) for key in (f"a/{address}", f"s/{address}/{_SLOT}")]
    keys = [*accounts, "h/3", f"c/{_SLOT}/0", "settings"]
    absent = f"c/{_SLOT}/1"
    slow = f"a/{'33' * 20}"

    def give(genesis: Genesis, *steps: list[object]) -> Json:
        upstreams = {
            str(rollup_id): {
                key: to_hex(Account(rollup_id).to_bytes() if key[0] == "a" else fill(rollup_id)) for key in keys
            }
            | {slow: None}
            for rollup_id in (EVM, OTHER_EVM)
            if steps
        }
        return {"genesis": to_wire(genesis), "upstreams": upstreams, "steps": steps}

    both = _fork(pin, later)
    valid = [
        ("A fork beside an ordinary rollup, which takes its time,", "4 5", give(_fork(pin))),
        ("A fork that reads only covered keys upstream", "2", give(both, *([OTHER_EVM, k] for k in (*keys, absent)))),
        ("A fork with tombstones for covered keys", "3", give(both, *([EVM, key, "0x"] for key in accounts))),
        ("A fork that overwrites a slot", "2", give(both, [EVM, accounts[3], "0x07"], [OTHER_EVM, accounts[3]])),
        ("A fork that waits for a value", "6", give(both, [EVM, slow])),
        ("A malformed pin outside a development network", "1", give(replace(_fork(1), is_development=False))),
        ("A malformed pin on a built-in rollup", "1", give(_fork(1, first=samples.ALPHA))),
    ]
    invalid = [
        ("A pin of too high a block", "1", give(_fork(pin._replace(number=2**53 + 1)))),
        ("A pin of too late a time", "1", give(_fork(pin._replace(timestamp=2**40 + 1)))),
        ("A pin with too low a gas limit", "1", give(_fork(pin._replace(gas_limit=4_999)))),
        ("A pin with too high a base fee", "1", give(_fork(pin._replace(base_fee=2**63)))),
        ("A pin that ends after its timestamp", "1", give(_fork(pin[:4]))),
        ("A pin with an L1", "1", give(add_l1(both))),
        ("A pin with a predecessor", "1", give(samples.make_continuation(both))),
    ]
    return samples.expand_rules("A56", samples.list_validity_cases(_run, lambda given: given, valid, invalid))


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
