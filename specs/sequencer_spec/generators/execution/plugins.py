"""Cases for plug-in VMs (A40), in which `alpha` runs `probe` and the external rollup `delta` another plug-in."""

from dataclasses import replace
from typing import Any

from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, DELTA, balance, make_genesis
from sequencer_spec.generators.execution.scenario import READ, WRITE, Scenario, Suite, leg, make_early, op, put
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.genesis import Genesis, Plugin


def make_plugin_genesis(plugin: Plugin | None = None, **options: Any) -> Genesis:
    """Give alpha and delta their plug-ins. `plugin` is what the genesis records about that of alpha."""
    genesis = make_genesis(has_executors=True, **options)
    installed = Plugin("1", has_balances=True)
    changed = {
        ALPHA: replace(genesis.get_rollup(ALPHA), vm="probe", plugin=plugin or installed),
        DELTA: replace(genesis.get_rollup(DELTA), vm="private", plugin=installed),
    }
    return replace(genesis, rollups=tuple(changed.get(rollup.id, rollup) for rollup in genesis.rollups))


PLUGINS = Suite(make_plugin_genesis)
_OPERATION_ERROR = "NO:alpha:VM_ERROR@legs[1].operations[0]"
_LEG_ERROR = "NO:alpha:VM_ERROR@legs[1]"


def _run(scenario: Scenario, *operations: Operation, expect: str = "COMMIT") -> None:
    """Add a bundle whose first leg writes to beta, and whose second runs the operations in the plug-in."""
    scenario.bundle(put(BETA), leg(ALPHA, *operations), expect=expect)


@PLUGINS.case("an operation of a plug-in writes a key", "A40")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("write", "kv/a", 1)))


@PLUGINS.case(
    "a node needs no plug-in of an external rollup, not even to deliver to it", "A40b.2", choice=Choice.OPERATION
)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 5)), put(DELTA))
    scenario.yes(bundle)
    scenario.advance()
    scenario.expected_credits = {1: [5]}


@PLUGINS.case("an unexpected error or an invalid write fails its operation, and later ones do not run", "A40.1")
def _(scenario: Scenario) -> None:
    for operation in (
        op("crash"),
        op("write", "no key", 1),
        op("write", balance(BOB, "gold"), b"1"),
        op("write", "pool/a-b/a", b"1"),
        op("pad", 1_025),  # A value has at most 1,024 bytes.
    ):
        _run(scenario, operation, op("refuse", "LATER"), expect=_OPERATION_ERROR)
    _run(scenario, op("write", "anything", b"1"), op("pad", 1_024))


@PLUGINS.case("an invalid code fails the leg", "A40.1")
def _(scenario: Scenario) -> None:
    for code in ("", "lower", "1ST", "_A", "A-B", "A" * 33):
        _run(scenario, op("refuse", code), expect=_LEG_ERROR)
    longest_code = "A" + "_9" * 15 + "Z"
    _run(scenario, op("refuse", longest_code), expect=f"NO:alpha:{longest_code}@legs[1].operations[0]")


@PLUGINS.case("outputs and growth are checked after all operations have succeeded", "A40.1")
def _(scenario: Scenario) -> None:
    # A leg may have 32 outputs with lowercase names, and may add 320 + 2,048 = 2,368 bytes per operation. Three entries
    # take 36 bytes each beside their values, which leaves 1,024 + 1,024 + 212.
    for operation in (op("output", "a", 33), op("output", "A", 1), op("pad", 1_024, 1_024, 213)):
        _run(scenario, operation, expect=_LEG_ERROR)
        _run(scenario, operation, op("refuse", "LATER"), expect="NO:alpha:LATER@legs[1].operations[1]")
    _run(scenario, op("output", "a", 32))
    _run(scenario, op("pad", 1_024, 1_024, 212))


@PLUGINS.case("only burn and mint change the supply, even if a later operation would restore it", "A40.2")
def _(scenario: Scenario) -> None:
    # Alice has 1,000 usd, and Bob has 100.
    _run(scenario, op("write", balance(BOB), 101), expect=_OPERATION_ERROR)
    _run(scenario, op("write", balance(BOB), 0), expect=_OPERATION_ERROR)
    _run(scenario, op("write", balance(BOB, "gold"), 1), expect=_OPERATION_ERROR)
    _run(scenario, op("write", "pool/a-b/a", 1), expect=_OPERATION_ERROR)
    _run(scenario, op("write", balance(ALICE), 999), op("write", balance(BOB), 101), expect=_OPERATION_ERROR)
    _run(scenario, op("burn", "usd", 5), op("write", balance(ALICE), 995), op("mint", "usd", BOB, 5))


@PLUGINS.case("a leg cannot leave its implied access set, but may declare a larger one", "A40.3")
def _(scenario: Scenario) -> None:
    _run(scenario, op("set", "kv/one", 1), op("follow", "kv/one"))
    _run(scenario, op("follow", "kv/n"), expect="NO:alpha:ACCESS@legs[1].operations[0]")
    scenario.bundle(leg(ALPHA, op("follow", "kv/n"), access={"kv/n": READ, "kv/7": WRITE}))


@PLUGINS.case("a leg whose keys are unknown cannot wait, and any other has a larger deposit", "A26.1 A28c")
def _(scenario: Scenario) -> None:
    holder = scenario.hold("kv/1")
    _run(scenario, op("write", "kv/other", 1), expect="CONTENDED")
    _run(scenario, op("set", "kv/one", 1), op("follow", "kv/one"))
    scenario.advance(restart=True)
    scenario.yes(holder)


@PLUGINS.case("the key of an EVM's coinbase needs room on another VM", "A28d.1", rollup_room=0)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("write", f"a/{bytes(20).hex()}", 1)), expect="STATE_FULL")


@PLUGINS.case("an external plug-in has versions and takes early verdicts", "A49e.1 A9f.2 A9f.4")
def _(scenario: Scenario) -> None:
    scenario.early(make_early(scenario.bundle(put(DELTA), at=1), 0))
    scenario.advance()
    bundle = scenario.bundle(put(DELTA), at=2)
    scenario.early(make_early(bundle, 0), expect="STALE")
    scenario.early(make_early(bundle, 1))
