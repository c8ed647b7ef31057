"""On random logs, the fees, outcomes and verified streams of data rollups equal those of the reference interpreter."""

from collections import Counter
from dataclasses import replace
from random import Random

from sequencer.protocol.items.attestation import BundleVerdict
from sequencer.protocol.items.bundle import Bundle, HeightWindow, Leg, NonceIs
from sequencer.protocol.items.outcome import Status
from sequencer.testing.simulation.reference import ReferenceInterpreter, translate_back
from sequencer_spec.draws.logs.oracle import VerdictOracle
from tests.support.core.data_rollups import DATA_GENESIS, FEED, NEWS, DataHarness, data_leg
from tests.support.core.execution import ACCOUNTS, ALICE, ALPHA, BALANCE, BOB, make_leg, transfer
from tests.support.core.external_rollups import DELTA, Item, write_leg

GENESIS = replace(DATA_GENESIS, parameters=replace(DATA_GENESIS.parameters, timeout_ticks=12))
"""Each block is a tick, so the first bundles can time out in block 18."""


def draw_data_leg(random: Random) -> Leg:
    entries = [random.randbytes(random.choice((1, 512, 7_000))) for _ in range(random.randrange(4))]
    leg = data_leg(*entries, rollup=random.choice((FEED, FEED, NEWS)))
    variants = (
        replace(leg, signer=BOB),
        replace(leg, access=None),
        replace(leg, conditions=(HeightWindow(0, 10),)),
        replace(leg, access=None, conditions=(NonceIs(ALICE, random.randrange(2)),)),
    )
    return random.choice((leg, leg, *variants))


def draw_bundle(random: Random, chain: DataHarness, earlier: list[Bundle]) -> Bundle:
    legs = [draw_data_leg(random) for _ in range(random.randint(1, 3))]
    if random.random() < 0.3:
        legs.append(make_leg(random.choice((ALPHA, DELTA)), transfer(BOB, random.choice((1, BALANCE + 1)))))
    if random.random() < 0.3:
        legs.append(write_leg(DELTA, random.choice("abc")))
    random.shuffle(legs)
    deps = (earlier[-1].id,) if earlier and random.random() < 0.2 else ()
    return chain.bundle(*legs, payer=random.choice(ACCOUNTS), deps=deps)


def run_log(seed: int) -> Counter[str]:
    """Compare the engine with the reference after every block, and count the situations that occurred."""
    random = Random(seed)
    chain = DataHarness(genesis=GENESIS)
    reference = ReferenceInterpreter(GENESIS)
    verdict_chance = random.choice((0.05, 0.5, 1))
    bundles: list[Bundle] = []
    seen: Counter[str] = Counter()
    for height in range(1, 21):
        verdicts = [translate_back(verdict, BundleVerdict) for verdict in VerdictOracle(reference).walk()]
        items: list[Item] = [verdict for verdict in verdicts if random.random() < verdict_chance]
        for _ in range(random.randrange(4)):
            bundles.append(draw_bundle(random, chain, bundles))
            items += [bundles[-1], random.choice(bundles[-4:])]
        random.shuffle(items)
        block = chain.run(*items)
        assert block.results == reference.apply(block.header, [chain.make_item(item) for item in items]), seed
        assert {
            payer: chain.engine.state.system.get_fee_balance(payer) for payer in ACCOUNTS
        } == reference.fee_balances, seed
        for rollup in (FEED, NEWS):
            publications = chain.verify(chain.prove(rollup), rollup)
            stream = [(rollup, each.signer, entry) for each in publications for entry in each.entries]
            assert stream == [each for each in reference.published if each[0] == rollup], seed
        seen.update(result.reason for result in block.results if result.status is Status.INADMISSIBLE)
        for decision in block.decisions:
            seen[
                ("late " if decision.ordered_height < height else "") + (decision.reason or "COMMIT").split(":")[0]
            ] += 1
        chain.sequences = dict(reference.sequences)
        if random.random() < 0.1:
            chain.restart()
    return seen


def test_A22_A23_verified_streams_match_the_reference() -> None:
    seen = sum(map(run_log, range(25)), Counter[str]())
    assert {"COMMIT", "NO", "DEP", "SUSPENDED", "late COMMIT", "late NO", "late TIMEOUT"} <= seen.keys()
    assert {"SEQUENCE_USED", "SEQUENCE_GAP", "PENDING_FULL"} <= seen.keys()
