"""Cases for the executor of an optimistic rollup: its assertions, challenges and bids (W10, W13)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.execution.security.execution import make_true_assertion
from sequencer_spec.generators.execution.scenario import leg, op, put
from sequencer_spec.generators.obligations import containing
from sequencer_spec.generators.replication.rollups import OPTIMISTIC, OWN, RollupScenario
from sequencer_spec.generators.replication.scenario import Rows
from sequencer_spec.generators.samples import fill, get_key, get_seed, make_bundle
from sequencer_spec.signatures import sign
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.steps import Applied
from sequencer_spec.types.uploads import AccountAssertion, Announcement

DEPOSIT = 5_000_000


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_assert, _challenge, _meet_obligations, _postpone, _bid, _skip_steps):
        yield from group()


def _start(observe: str, spare: int = 10**9, **parameters: Any) -> RollupScenario:
    """Return an executor at height 2, which closes a segment of three steps. It has `spare` beyond the deposit."""
    defaults: dict[str, Any] = {
        "funds": {get_key("own-a"): DEPOSIT + spare},
        "upload_deposit": DEPOSIT,
        "challenge_ms": 21_000,
        "executor_bond": 1_000,
    }
    s = RollupScenario(observe, OPTIMISTIC, **defaults | parameters)
    for value in (1, 2, 3):
        s.add(put(OWN, value=value), within=0)
    return s.idle(2)


def _lie(s: RollupScenario, *indices: int, segment: int = 0) -> Assertion:
    true = make_true_assertion(s.state, OWN, segment)
    return replace(
        true, results=tuple(Applied(fill(9)) if i in indices else result for i, result in enumerate(true.results))
    )


def _order_part(s: RollupScenario) -> RollupScenario:
    """Deliver a block with the watcher's next part."""
    assert s.node.attester is not None
    part = s.node.attester.watcher.parts[0]
    return s.block(SignedBundle(part, (sign(get_seed("own-a"), part.signing_bytes),)).item_bytes)


def _upload(s: RollupScenario, content: object) -> None:
    data = encode(content)
    s.add(leg(0, op("upload", len(data), 0), entries=[data]), within=0)


def _assert() -> Rows:
    s = _start("assertion").expect_published("assertion 2").idle(6).expect_published("assertion 8")
    s.add(put(OWN), within=0)
    s.idle(3).block(_lie(s)).expect_published("assertion 12").idle(4).expect_published("assertion 16")
    yield (
        "An assertion is signed once it would be admitted, and again at multiples of 4",
        "W10.4",
        s.block(_lie(s, segment=1)).idle(3).expect_published(),
    )

    s = _start("assertion", challenge_ms=2_000)
    s.add(put(OWN), within=0)
    s.block(_lie(s, 2)).idle(5).expect_published().is_negative = True
    yield "No assertion follows a false root, even a final one", "W10.4", s

    s = _start("upload", challenge_ms=4_000).idle(2).expect_published().block().expect_published("upload 0 * assertion")
    yield (
        "A watcher uploads its assertion once the seats have had their time",
        "W13.4",
        _order_part(s).block().expect_published(),
    )
    s = _start("upload", 3_000_000, challenge_ms=2_000).idle(2).expect_published()
    yield (
        "A watcher keeps the fees of two challenges, and uses them for one",
        "W13.1 W13.4",
        s.block(_lie(s, 0)).expect_published("upload 0 * challenge 0"),
    )

    s = _start("assertion")
    s.add(put(OWN), within=0)
    yield (
        "No assertion follows a false one that has the true last root",
        "W10.4",
        s.block(_lie(s, 0)).block().expect_published(),
    )


def _challenge() -> Rows:
    s = _start("upload").step(restart=True)
    s.block(_lie(s, 1, 2)).expect_published("upload 0 * announcement").idle(8).expect_published(
        "upload 0 * announcement"
    )
    _order_part(s).expect_published("upload 1 * challenge 1").block().expect_published()
    _order_part(s).expect_published("upload 2 * assertion")
    yield (
        "A watcher announces a challenge, reveals it once the log has that, and then asserts",
        "W13.1 W13.2 W13.3 W13.4",
        s,
    )

    s = _start("upload", challenge_ms=20_001)
    _upload(s, Announcement(fill(9)))
    _order_part(s.block(_lie(s, 2)).expect_published("upload 0 * challenge 2")).block().expect_published()
    yield "A challenge is not announced with 20 s left, nor repeated while it is queued", "W13.1", s

    for lag, parts in ((8, ["upload 0 * announcement"]), (9, ["upload 0 * announcement", "upload 1 * challenge 0"])):
        s = _start("upload", max_delivery_lag=2)
        block = s.extend(_lie(s, 0))
        s.network.grow(lag)
        name = f"A watcher that lags by {lag} blocks publishes {len(parts)} of its 2 parts"
        yield name, "W13.1", s.deliver(block, certified=3 + lag).expect_published(*parts)

    s = _start("upload", 3_000_000)
    s.block(_lie(s, 0)).step(restart=True, merge=True).block().expect_published("upload 0 * challenge 0")
    yield "A watcher resumes its challenge after a restart", "W13.2", s

    s = _start("upload", 3_000_000)
    half = leg(0, op("upload", 2_048, 0), signer=get_key("own-a"), entries=[bytes(1_024)])
    part = make_bundle(half, network_id=s.genesis.network_id, payer=half.signer)
    s.block(SignedBundle(part, (sign(get_seed("own-a"), part.signing_bytes),)).item_bytes)
    yield (
        "An abandoned upload lends its deposit to a challenge",
        "W13.1",
        s.block(_lie(s, 0)).expect_published("upload 1 * announcement"),
    )

    s = _start("upload")
    s.extend()
    s.install_snapshot().block(_lie(s, 1)).expect_published("upload 0 * announcement")
    yield "A watcher keeps its steps across a snapshot that skips none", "W13.1 W13.2", s


def _meet_obligations() -> Rows:
    s = _start("upload", challenge_ms=4_000).idle(8)
    s.require("W13.4", published=containing("upload * assertion *"))
    yield "A watcher asserts for seats that stay silent", "W13.4", s

    for subject, rules in (("", "W13.1"), (" after a restart", "W13.1 W13.2")):
        s = _start("upload", challenge_ms=10_000)
        if subject:
            s.step(restart=True)
        s.block(_lie(s, 1, 2)).idle(8).require(rules, published=containing("upload * challenge 1 *"))
        yield f"A watcher challenges the first false result within the window{subject}", rules, s


def _postpone() -> Rows:
    # The reward from so small a bond is less than the fees of the first challenge.
    s = _start("upload", 3_000_000, challenge_ms=302_001)
    s.add(leg(0, op("bond", 1_000)), within=0)
    s.block(_lie(s, 0)).expect_published("upload 0 * announcement")
    _order_part(_order_part(s))
    _upload(s, AccountAssertion(_lie(s, 1)))
    s.block().expect_published().block().expect_published().block().expect_published("upload 2 * announcement")
    yield "A watcher that has not recovered its fees challenges when 300 s remain", "W13.1", s


def _bid() -> Rows:
    s = _start("upload")
    for _ in range(44):
        _upload(s, Announcement(fill(9)))
    s.block(_lie(s, 0)).expect_published("upload 0 32 ")
    yield "A watcher accepts every price at which the window clock runs", "W13.1", s


def _skip_steps() -> Rows:
    s = RollupScenario("verdict", OPTIMISTIC)
    s.add(put(OWN), within=0)
    for _ in range(3):
        s.extend()
    bundle = s.install_snapshot().send_state().add(put(OWN))
    yield "An executor votes after a snapshot that skips unasserted steps", "A49.2", s.block().expect_verdicts(bundle)
