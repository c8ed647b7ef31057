"""Cases for the executor of a geth rollup: its verdicts, block hashes and audit (A38)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.generators.execution.scenario import fail, leg, op, put
from sequencer_spec.generators.replication.rollups import OTHER, OWN, RollupScenario
from sequencer_spec.generators.replication.scenario import Rows
from sequencer_spec.generators.samples import bind, fill, make_transaction, sign_as_sender
from sequencer_spec.types.attestation import BundleVerdict, RootAttestation, Verdict
from sequencer_spec.types.bundle import TimeWindow
from sequencer_spec.types.primitives import Digest

CHAIN_ID = 902
VALID_UNTIL = 1_800_001_000


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_simulate, _seal, _recover, _lose_blocks, _forget_results, _limit_results, _build_many):
        yield from group()


def _start(observe: str, **options: Any) -> RollupScenario:
    return RollupScenario(
        observe, {"vm": "geth", "state": (), "chain_id": CHAIN_ID, "gas_per_second": 2**22}, **options
    )


def _wrap(s: RollupScenario, nonce: int, data: bytes = b"", sender: str = "alice", **options: Any) -> Digest:
    """Add a bundle of one transaction, which reverts if its data has been used."""
    unsigned = make_transaction(sender, chain_id=CHAIN_ID, nonce=nonce, data=data)
    (signed,) = bind(EvmTerms(VALID_UNTIL), unsigned, network_id=s.genesis.network_id)
    return s.add(
        leg(OWN, TimeWindow(0, 1_000 * VALID_UNTIL + 999), op("transact", signed.gas), entries=[signed.raw]), **options
    )


def _wrap_plain(s: RollupScenario, nonce: int, data: bytes = b"") -> Digest:
    signed = sign_as_sender(make_transaction(chain_id=CHAIN_ID, nonce=nonce, data=data))
    return s.add(leg(OWN, op("transact", signed.gas), entries=[signed.raw]), within=0)


def _add_plain(s: RollupScenario, nonce: int, data: bytes = b"") -> RollupScenario:
    _wrap_plain(s, nonce, data)
    return s


def _simulate() -> Rows:
    s = _add_plain(_start("verdict"), 0, b"a")
    reverted = _wrap(s, 1, b"a")
    refused = _wrap(s, 2)
    first = _wrap(s, 1, b"b")
    second = _wrap(_add_plain(_add_plain(s, 2, b"a"), 9), 3, b"c")
    third = _wrap(s, 0, b"c", "bob")
    s.block().expect_verdicts(first, second, no=[reverted, refused, third])
    s.block(s.predict(reverted)).restart().expect_verdicts(first, second, no=[refused, third])
    yield "A simulation has the plain transactions and the bundles that get a YES", "A38.7 A14.1", s

    s = _start("verdict")
    dep = s.add(fail(OTHER))
    first = _wrap(s, 0)
    second = _wrap(s, 1, b"a", deps=(dep,))
    third = _wrap(s, 1, b"a")
    s.block().expect_verdicts(first, second, no=[third]).gossip(s.predict(dep, OTHER)).expect_verdicts(third)
    s.step(client="slow").restart().gossip(s.predict(dep, OTHER)).step(client="ready").expect_verdicts(
        first, second, third
    )
    yield "A bundle that is predicted to abort gets a verdict, but later ones do not see it", "A38 A14.6", s

    first = _wrap(s := _start("verdict"), 0)
    second = _wrap(s.block(), 1)
    s.block().expect_verdicts().block(s.predict(first)).expect_verdicts(second)
    third = _wrap(s, 2)
    yes = s.predict(second)
    s.step(client="slow").block(yes).block().expect_verdicts().step(client="ready").expect_verdicts(third)
    yield "A verdict waits until a block has taken the bundle and the client has built its parent", "A38.2", s

    s = _start("verdict")
    s.add(put(OTHER), within=6)
    _wrap(s, 0, within=6)
    s.block().skip(4)
    first = _wrap(s, 0)
    second = _wrap(_add_plain(s, 1), 2)
    s.idle(2).expect_verdicts(first, second)
    yield "The bundles that were pending at a suspension get their verdicts", "A38.2 A14.1", s

    s = _add_plain(_start("verdict roots"), 0).idle(2).step(client="failed")
    _wrap(s, 1)
    s.block().expect_published().step(client="failed").step(client="ready").expect_published("roots 3", "verdict")
    yield "An executor signs nothing from an error of its client until that works again", "A38.2", s

    _wrap(s := _start("verdict", key="other-a", executes=OTHER), 0, within=6)
    _wrap(s.skip(4), 1)
    s.add(put(OTHER), deps=(_wrap_plain(s, 2),))
    s.add(put(OTHER))
    yield "A plain wrapper on a suspended rollup is still predicted to commit", "A14.1", s.idle(3).expect_verdicts()


def _seal() -> Rows:
    s = _add_plain(_add_plain(_start("roots"), 0, b"a"), 1, b"a")
    first = _wrap(s, 2, b"a")
    second = _wrap(s, 2)
    s.block().block(s.predict(first), s.predict(second)).expect_published("roots 2")
    _add_plain(s, 3).block().block(_get_roots(s)).expect_published("roots 4").block(_get_roots(s))
    _add_plain(s, 4).block().step(client="slow")
    _add_plain(s, 5).block().expect_published().step(restart=True).block().expect_published()
    s.step(client="ready").expect_published("roots 8")
    yield "Roots carry the hash of the last sealed block, and wait until the client has built it", "A38.3 A13.8", s

    s = _start("roots")
    s.network.block_interval_ms = 250
    bundle = _wrap(s, 0)
    s.block().block(s.predict(bundle)).expect_published().idle(2).expect_published("roots 4")
    yield "A decision makes no roots due until its block is sealed", "A13.8", s

    s = _start("roots")
    s.network.block_interval_ms = 250
    bundle = _wrap(s, 0)
    s.skip(8).block(s.predict(bundle)).expect_published("roots 9")
    yield "Sealing a block makes roots due in the middle of a second", "A13.8", s

    s = _add_plain(_start("roots"), 0).block().step(client="slow").block().expect_published()
    yield (
        "Roots are signed as soon as their block is built",
        "A38.3",
        s.step(client="ready").expect_published("roots 2"),
    )

    for name, nonce in (("reverts", 1), ("is refused", 2)):
        first = _wrap(s := _add_plain(_start("roots verdict"), 0, b"a"), nonce, b"a")
        _wrap(s.block(), 0, sender="bob")
        s.block(replace(s.predict(first), verdict=Verdict.YES, reason="")).block().expect_published()
        s.step(restart=True).block().expect_published().is_negative = True
        yield f"A committed bundle that {name} freezes the rollup", "A38.5 A12.2", s

    s = _add_plain(_start("roots"), 0).idle(2)
    s.block(replace(_get_roots(s), receipt_root=fill(9)), b"item").expect_published().is_negative = True
    yield "Another certified hash freezes the rollup", "A38.6", s

    first = _wrap(s := _start("verdict"), 0)
    second = _wrap(s.block(), 1)
    s.block(s.predict(first)).step(restart="without_blocks").deliver(s.network.blocks[0]).expect_verdicts()
    yield (
        "A client that is ahead of the node gives no verdict",
        "A38.2",
        s.deliver(s.network.blocks[1]).expect_verdicts(second),
    )

    s = _start("roots").step(client="slow")
    for _ in range(2):
        s.deliver(*(_add_plain(s, 0).extend() for _ in range(17)), observe=[])
    s.step(client="ready", observe=[]).block().expect_published("roots 35")
    yield "A client that lacks 33 blocks builds them all", "A38.3", s


def _get_roots(s: RollupScenario) -> RootAttestation:
    return replace(make_root_attestation(s.state, OWN), receipt_root=s.node.client_chain.hashes[-1])


def _recover() -> Rows:
    s = _add_plain(_start("verdict"), 0).idle(2)
    s.block(_get_roots(s)).extend()
    first = _wrap(s.install_snapshot(), 1)
    yield (
        "After a snapshot, an executor keeps a geth rollup whose blocks are certified",
        "A49",
        s.block().expect_verdicts(first),
    )
    for name, executed in (("a missed item", 0), ("an uncertified block", 1)):
        s = _add_plain(_start(""), 0).idle(executed)
        for _ in range(3 - executed):
            s.extend()
        yield (
            f"After {name}, an executor needs the state of the snapshot's height",
            "A49.2",
            s.install_snapshot().expect(needs_state=[3, None]),
        )


def _lose_blocks() -> Rows:
    first = _wrap(s := _add_plain(_start("roots"), 0, b"a"), 1, b"a")
    s.block().block(replace(s.predict(first), verdict=Verdict.YES, reason="")).step(restart="without_blocks")
    s.deliver(*s.network.blocks, observe=[]).block().expect_published().is_negative = True
    yield "A false YES freezes the rollup again after the node has lost its blocks", "A38.5 A12.2", s


def _forget_results() -> Rows:
    s = _start("verdict exceeded", max_pending_items_per_rollup=2)
    for nonce in range(17):
        bundle = _wrap(s, nonce)
        s.block().expect_verdicts(bundle).block(s.predict(bundle))
    yield "An executor forgets its results and votes on decided bundles", "I11.1", s


def _limit_results() -> Rows:
    s = _start("exceeded", max_pending_items_per_rollup=24)
    deps = [s.add(fail(OTHER)) for _ in range(12)]
    for number in range(24):
        _wrap(s, 0, bytes([number]), deps=tuple(deps[number : number + 1]))
    s.block()
    known: list[BundleVerdict] = []
    for dep in deps:
        known.append(s.predict(dep, OTHER, *known))
        s.gossip(s.make_list(*known)).block()
    yield "The results of simulations stay bounded while the predictions change 12 times", "I11.1", s


def _build_many() -> Rows:
    s = _start("roots")
    for _ in range(8):
        s.deliver(*(_add_plain(s, 0).extend() for _ in range(32)), observe=[]).block(_get_roots(s))
    yield (
        "An executor still signs roots after its client's block 256",
        "A38.3",
        s.block(b"item").expect_published("roots"),
    )
