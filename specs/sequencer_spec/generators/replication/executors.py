"""Cases for an executor: its verdicts, roots and heartbeats, and its recovery after state sync."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.execution.scenario import DIFFER, fail, leg, op, put, ref
from sequencer_spec.generators.replication.rollups import ALPHA, NEW, OPTIMISTIC, OTHER, OWN, STEP_MS, RollupScenario
from sequencer_spec.generators.replication.scenario import Rows, strip_batches
from sequencer_spec.generators.samples import ALICE, BOB, CAROL, fill
from sequencer_spec.peer_messages import Batches, EpochChanges, HeadProof, SyncResponse
from sequencer_spec.types.attestation import HeartbeatAttestation, Verdict
from sequencer_spec.types.batch import decode_payload
from sequencer_spec.types.block import FLAG_SUFFIX, FinalizedBlock
from sequencer_spec.types.bundle import Argument, Leg
from sequencer_spec.types.directory import RollupRequest


def _start_behind(epoch_ms: int = 60_000) -> tuple[RollupScenario, list[FinalizedBlock]]:
    """Return an executor that may lag by 2 blocks, and the 4 blocks that it lacks. The first has a bundle for it."""
    s = RollupScenario("verdict", max_delivery_lag=2, epoch_ms=epoch_ms)
    s.add(put(OWN))
    return s, [s.extend() for _ in range(4)]


def _list_head_proof_cases() -> Rows:
    for name, epoch_ms in (("its epoch", 60_000), ("the next epoch", 3_000), ("a later epoch", 1_000)):
        s, blocks = _start_behind(epoch_ms)
        s.deliver(blocks[0], head=s.prove_head()).expect_published().deliver(blocks[1]).expect_published("verdict")
        yield f"An executor does not attest while a proven head in {name} is too far ahead", "A13.6 A14.9", s

    s, blocks = _start_behind(4_000)
    s.receive(0, EpochChanges((s.network.end_epoch(0),))).deliver(blocks[0]).expect_published()
    yield "An executor does not attest while the end of its epoch is too far ahead", "A13.6 A14.9", s

    s, blocks = _start_behind()
    s.receive(s.node.block_sync.last, SyncResponse((blocks[0],), None, 1, 99), wait=STEP_MS)
    yield "A height that a peer only claims does not silence an executor", "A14.4", s.expect_published("verdict")

    s, blocks = _start_behind(3_000)
    s.deliver(blocks[0], head=replace(s.prove_head(), changes=()))
    yield "A head of an unknown epoch does not silence an executor", "A14.4", s.expect_published("verdict")

    s, blocks = _start_behind()
    suffix = replace(blocks[-1].header, flags=FLAG_SUFFIX)
    s.deliver(blocks[0], head=HeadProof(suffix, s.network.finalize(suffix), ()))
    yield "A finalized suffix block does not silence an executor", "A14.4", s.expect_published("verdict")

    s, blocks = _start_behind()
    proof = s.prove_head()
    forged = replace(proof.finalization, signatures=proof.finalization.signatures[::-1])
    s.deliver(blocks[0], head=replace(proof, finalization=forged))
    yield "A head proof with invalid signatures bans its sender", "R2.5", s.expect(banned=[0])

    s, blocks = _start_behind()
    s.deliver(blocks[0]).step(restart=True, wait=STEP_MS).expect_published()
    s.report_no_blocks().expect_published("verdict")
    yield "A restarted executor attests only after a peer has answered its request for blocks", "A13.6", s


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_predict, _believe, _divide_lists, _revise, _pass_values, _publish, _sign_roots, _recover, _skip):
        yield from group()


def _spend(rollup: int, amount: Argument = 60) -> Leg:
    return leg(rollup, op("transfer", "usd", BOB, amount))


def _read(rollup: int, key: str = "kv/n") -> Leg:
    return leg(rollup, op("read", key))


def _predict() -> Rows:
    for name, own in (("an external", {}), ("a secured", OPTIMISTIC)):
        s = RollupScenario("verdict", own)
        first = s.add(_spend(OWN))
        second = s.add(_spend(OWN, 30), _spend(OWN))
        third = s.add(_spend(OWN, 40))
        s.add(put(OTHER))
        s.block().expect_verdicts(first, third, no=[second]).block(s.predict(first)).expect_verdicts()
        s.restart().expect_verdicts(third, no=[second])
        yield (
            f"Each verdict on {name} rollup sees the writes of the predicted commits alone",
            "A9.3 A9.4 A14.1 A14.4 A14.5",
            s,
        )

    for source in ("votes", "the log"):
        s = RollupScenario("verdict")
        s.add(put(OTHER))
        first = s.add(_spend(OWN), put(OTHER), fail(OTHER))
        second = s.add(_spend(OWN))
        no = s.block().expect_verdicts(first, no=[second]).predict(first, OTHER)
        learn = s.gossip if source == "votes" else s.block
        learn(replace(no, assumption=fill(9))).expect_verdicts(second)
        learn(no).expect_verdicts()
        yield f"A NO from {source} changes later verdicts whatever it assumes", "A14.1 A14.2 A14.6", s

    s = RollupScenario("verdict", key="other-a", executes=OTHER)
    first = s.add(_spend(OTHER), fail(OWN))
    second = s.add(_spend(OTHER))
    one, two = s.sign(s.block().predict(first))
    s.gossip(one, one).block().expect_verdicts().gossip(two).expect_verdicts(second)
    yield "A NO changes no prediction until a threshold has signed it", "A14.1", s

    s = RollupScenario("verdict")
    first = s.add(_spend(ALPHA), put(OTHER), fail(OTHER))
    second = s.add(_spend(ALPHA), _spend(OWN))
    third = s.add(_spend(OWN))
    s.block().expect_verdicts(second, third).gossip(s.predict(first, OTHER)).expect_verdicts(no=[third])
    yield "A predicted NO of an embedded rollup makes a bundle abort", "A14.1 A14.6", s

    s = RollupScenario("verdict")
    first = s.add(fail(OTHER))
    second = s.add(_spend(OWN), deps=(first,))
    third = s.add(_spend(OWN))
    s.block().expect_verdicts(second, no=[third]).gossip(s.predict(first, OTHER)).expect_verdicts(third)
    yield "A bundle is predicted to abort with its dep", "A14.1 A14.6", s

    s = RollupScenario("verdict")
    first = s.add(_spend(OWN, 1))
    second = s.add(_spend(OWN), fail(OTHER))
    third = s.add(_spend(OWN))
    s.block().block(s.predict(second, OTHER)).expect_verdicts(third).restart().expect_verdicts(first, third)
    s.deliver(s.extend(s.predict(first)), merge=True).restart().expect_verdicts(third)
    yield "An aborted ancestor gets no verdict, and stays in later assumptions", "A9.4 A14.6", s

    s = RollupScenario("verdict")
    s.add(put(OTHER, "kv/b"), within=6)
    s.skip(4)
    first = s.add(_spend(OWN), put(OTHER))
    second = s.add(_spend(OWN))
    s.idle(3).expect_verdicts(second).gossip(s.predict(first, OTHER), merge=True).block()
    s.expect_verdicts(no=[second])
    yield "A bundle is predicted to abort only while it awaits the verdict of a suspended rollup", "A14.1 A14.6", s

    s = RollupScenario("verdict", OPTIMISTIC)
    first = s.add(_spend(OWN, 1))
    s.add(_spend(OWN, 100), within=0)
    s.add(_spend(OWN), within=0)
    second = s.add(_spend(OWN))
    yield (
        "An escape gets no verdict, and is predicted to commit even if it is void",
        "A14.1",
        s.block().expect_verdicts(first, no=[second]),
    )

    s = RollupScenario("verdict")
    first = s.add(_spend(OWN), _spend(OTHER))
    s.add(leg(ALPHA, op("send", OWN, "usd", ALICE, 20), op("send", OTHER, "usd", ALICE, 20)), within=0)
    second = s.block().add(_spend(OWN))
    yield "A verdict sees a delivery that waits before it", "A14.1", s.block().expect_verdicts(second)

    s = RollupScenario("verdict")
    chain = [s.add(put(OWN), fail(OTHER)) for _ in range(9)]
    last = s.add(put(OWN))
    s.block()
    s.gossip(s.make_list(*(s.predict(bundle, OTHER) for bundle in chain))).expect_verdicts(*chain[1:], last)
    yield "One list reveals all failures of another rollup", "A14.2 A14.6", s


def _believe() -> Rows:
    s = RollupScenario("verdict")
    parent = s.add(put(OTHER))
    first = s.add(_spend(OWN), put(OTHER))
    second = s.add(_spend(OWN))
    yes = s.block().predict(first, OTHER)
    no = replace(yes, verdict=Verdict.NO, reason=DIFFER, assumption=fill(9))
    s.block(no).expect_verdicts(second)
    s.block(yes).expect_verdicts(no=[second])
    s.gossip(no).expect_verdicts(second)
    s.block(s.predict(parent, OTHER)).expect_verdicts(no=[second])
    yield "A final verdict overrides the held lists, which override the verdict that was stored last", "A14.2", s

    s = RollupScenario("verdict", key="other-a", executes=OTHER)
    first = s.add(_spend(OTHER), fail(OWN))
    second = s.add(_spend(OTHER))
    no = s.block().predict(first)
    s.gossip(*s.sign(no, 0), *s.sign(replace(no, assumption=fill(9)), 1)).expect_verdicts(second)
    yield "Lists agree on a NO although their assumptions differ", "A14.2", s


def _divide_lists() -> Rows:
    s = RollupScenario("list")
    s.pad(126)
    for _ in range(3):
        s.add(put(OWN))
    s.block().expect_published("list 1 0 0", "list 1 2 0")
    s.add(put(OWN))
    s.block().expect_published("list 2 0 0")
    yield "Each run of 128 items in a block has its own list", "A14.4", s

    s = RollupScenario("list")
    for count in (8, 9):
        writes = [op("put", "kv/a", ref(index, "value")) for index in range(count)]
        s.add(*[_read(OWN)] * count, leg(OTHER, *writes))
    s.block().expect_published("list 1 0 0", "list 1 3 0")
    yield "A verdict with more than 8 outputs has its own list", "A14.4", s


def _revise() -> Rows:
    s = RollupScenario("list")
    first = s.add(_spend(OWN), fail(OTHER))
    s.add(_read(OTHER), put(OWN, value=ref(0, "value")))
    s.block().expect_published("list 1 0 0")
    s.block(s.predict(first)).expect_published()
    s.block(s.predict(first, OTHER)).expect_published()
    s.gossip(s.predict(s.state.undecided[0].item_id, OTHER)).expect_published("list 1 0 1")
    yield "Revisions go on counting after all bundles that had a verdict are decided", "A14.6", s

    s = RollupScenario("list")
    s.network.block_interval_ms = 1
    source = _read(OTHER), put(OWN, value=ref(0, "value"))
    first = s.add(*source)
    s.block()
    second = s.add(*source)
    s.block()
    true = [s.predict(first, OTHER), s.predict(second, OTHER)]
    # Two lists of the other rollup take turns, so that neither of them uses up its own allowance.
    for number in range(68):
        s.idle(number % 24 == 23)  # A block renews the budget of walks.
        s.gossip(replace(true[number % 2], outputs=((0, "value", 100 + number),)))
    s.expect_published()
    s.block(*true, s.predict(first, OWN, *true)).expect_published("list 2 0 64")
    yield "Beyond the allowance, only a list with a missing final verdict is signed", "A14.6 A14.8", s


def _pass_values() -> Rows:
    s = RollupScenario("verdict")
    first = s.add(_read(OTHER), _spend(ALPHA, ref(0, "value")), _spend(OWN, ref(1, "amount")))
    s.add(leg(ALPHA, op("send", OWN, "usd", ALICE, 1)), within=0)
    second = s.block().add(_spend(OWN, 94))
    third = s.add(put(OWN))
    s.block().expect_verdicts(third).gossip(s.predict(first, OTHER)).expect_verdicts(first, no=[second])
    yield "A verdict and its descendants wait for inputs that pass through an embedded rollup", "A14.1 A14.4", s

    s = RollupScenario("verdict")
    first = s.add(_read(OTHER), _spend(OWN, ref(0, "value")))
    s.add(leg(ALPHA, op("send", OWN, "usd", ALICE, 1)), within=0)
    second = s.block().add(_spend(OWN, 94))
    s.block().expect_verdicts().gossip(s.predict(first, OTHER)).expect_verdicts(first, second)
    yield "No verdict follows a delivery whose ancestor lacks its inputs", "A14.1", s

    s = RollupScenario("verdict")
    first = s.add(_read(OTHER), fail(OTHER), put(OWN, value=ref(0, "value")))
    second = s.add(put(OWN))
    s.block().expect_verdicts().gossip(s.predict(first, OTHER)).expect_verdicts(second)
    yield "An ancestor that is predicted to abort needs no inputs", "A14.1", s

    s = RollupScenario("verdict")
    first = s.add(_read(OTHER), put(OWN, value=ref(0, "missing")))
    s.block().gossip(s.predict(first, OTHER), merge=True).block().expect_verdicts(no=[first])
    yield "A YES that lacks a referenced output gives a NO", "A14.4 A14.6", s

    s = RollupScenario("verdict")
    first = s.add(fail(OWN), _read(OTHER), put(OWN, value=ref(1, "value")))
    second = s.add(put(OWN))
    s.block().expect_verdicts().gossip(s.predict(first, OTHER)).expect_verdicts(second, no=[first])
    yield "A NO waits for the inputs that its assumption covers", "A9.3 A14.1", s

    s = RollupScenario("verdict")
    s.add(_spend(ALPHA), put(OTHER))
    first = s.add(_spend(ALPHA), _read(OTHER), put(ALPHA, value=ref(1, "value")), _spend(OWN))
    second = s.add(_spend(OWN))
    yield "An embedded rollup's NO does not wait for inputs", "A14.1", s.block().expect_verdicts(first, second)

    s = RollupScenario("verdict")
    first = s.add(_read(OWN), _spend(OWN), put(OTHER, value=ref(0, "value")), fail(OTHER))
    second = s.add(_spend(OWN))
    s.block().expect_verdicts(first, no=[second]).gossip(s.predict(first, OTHER, s.predict(first))).expect_verdicts(
        second
    )
    yield "A YES has the outputs that another rollup's verdict then assumes", "A9.3 A14.1", s

    s = RollupScenario("verdict")
    first = s.add(put(ALPHA, "kv/n", 200), fail(OTHER))
    second = s.add(_read(ALPHA), put(OWN, value=ref(0, "value")), put(OTHER))
    third = s.add(put(OWN))
    s.block().expect_verdicts(second, third).gossip(s.predict(second, OTHER)).block().expect_verdicts()
    s.gossip(s.predict(first, OTHER)).expect_verdicts(second, third)
    yield "Another input changes the assumptions of a bundle and of its descendants", "A14.6", s

    s = RollupScenario("verdict")
    s.add(_read(OTHER), put(ALPHA, "kv/n", ref(0, "value")))
    first = s.add(_read(ALPHA), put(OTHER, value=ref(0, "value")), put(OWN))
    second = s.add(put(OTHER), put(OWN))
    yield (
        "A verdict does not wait for the inputs of other rollups",
        "A14.1 A14.4",
        s.block().expect_verdicts(first, second),
    )

    s = RollupScenario("verdict")
    first = s.add(put(ALPHA, "kv/n", 200), fail(OTHER))
    second = s.add(_read(ALPHA), _spend(OWN), put(OTHER, value=ref(0, "value")), fail(OTHER))
    third = s.add(_spend(OWN))
    no = s.block().predict(first, OTHER)
    s.gossip(no).expect_verdicts().gossip(s.make_list(no, s.predict(second, OTHER, no))).expect_verdicts(third)
    yield "A revision of another rollup adds a NO that follows from its first one", "A14.1 A14.6", s


def _publish() -> Rows:
    s = RollupScenario("verdict")
    first = s.add(put(OWN, "kv/a"))
    second = s.add(put(OWN, "kv/b"), put(OTHER))
    third = s.add(put(OWN, "kv/c"))
    s.block().block(s.predict(second), s.predict(third)).idle(3).expect_verdicts(first, second)
    s.idle(4).expect_verdicts(first, second).block(s.predict(first)).idle(3).expect_verdicts()
    yield "A list is signed again every 4 heights while the log lacks one of its verdicts", "A14.7", s

    s = RollupScenario("verdict")
    s.network.block_interval_ms = s.state.parameters.idle_ms // 4
    first = s.add(put(OWN, "kv/a"))
    s.block().idle(4).expect_verdicts().idle(4).expect_verdicts(first)
    yield "Frequent blocks do not make an executor send a verdict again sooner", "A14.7", s

    s = RollupScenario("verdict roots", max_delivery_lag=2)
    _deliver_to(s).add(put(OWN))
    blocks = [s.extend() for _ in range(4)]
    s.deliver(blocks[0], certified=4).expect_published().deliver(blocks[1]).expect_published("roots 2", "verdict")
    yield "An executor does not attest while a certificate is more than max_delivery_lag ahead", "A13.6 A14.9", s
    yield from _list_head_proof_cases()

    s = _deliver_to(RollupScenario("roots", max_delivery_lag=2))
    s.deliver(*strip_batches([s.extend(b"item") for _ in range(4)]))
    for block in s.network.blocks[:2]:
        s.expect_published().receive(0, Batches(0, block.batches))
    yield (
        "An executor does not attest while more than max_delivery_lag blocks wait",
        "A13.6",
        s.expect_published("roots 2"),
    )

    s = RollupScenario("heartbeat")
    s.add(put(OWN), within=6)
    s.skip(5).idle(3).expect_published("heartbeat 8").idle(2).expect_published("heartbeat 10")
    yield (
        "A heartbeat is signed at each even height of a suspension",
        "A13.5",
        s.block(HeartbeatAttestation(OWN, 8)).block().expect_published(),
    )

    s = RollupScenario("verdict roots")
    first = s.add(fail(OWN))
    s.block().add(put(OWN))
    s.block(replace(s.predict(first), verdict=Verdict.YES, reason="")).expect_published().restart().is_negative = True
    yield "An executor signs nothing after a false YES has committed", "A12.2", s.block().expect_published()

    for key, name in (("own-a", "An old key publishes until"), ("new key", "A new key publishes only after")):
        s = RollupScenario("verdict", key=key, epoch_ms=3_000)
        s.set_key(OWN, "new key")
        first = s.add(put(OWN))
        s.block().expect_verdicts(*[first] * (key == "own-a")).idle(4).expect_verdicts(*[first] * (key != "own-a"))
        yield f"{name} the end of the epoch", "A52.3", s

    s = RollupScenario("verdict", epoch_ms=2_000)
    first = s.add(_spend(OWN), fail(OTHER))
    second = s.add(_spend(OWN))
    s.set_key(OTHER, "new key")
    s.block().gossip(s.predict(first, OTHER)).block().expect_verdicts(no=[second])
    yield "A prediction forgets the votes of a replaced key", "A52.3 A14.6", s

    first = (s := _register()).idle(2).add(put(NEW))
    yield "The executor of a registered rollup votes once that has started", "A14.4", s.block().expect_verdicts(first)

    s = _deliver_to(_register().idle(2), NEW)
    for height in (3, 4):
        s.deliver(s.extend(), observe=["roots"]).expect_published(f"roots {height}")
    yield "The roots of a registered rollup are signed after a change, and again while they are outdated", "A13.8", s

    s = _register()
    bundle = s.add(put(NEW))
    block = s.extend()
    s.deliver(block).block().block(decode_payload(block.batches[0].payload)[-1]).expect_verdicts(no=[bundle])
    yield "An item that is ordered again is checked with the directory of its new epoch", "A50.1", s

    s = RollupScenario("verdict roots", max_delivery_lag=2, snapshot_interval_heights=1)
    bundle = _deliver_to(s).add(fail(OWN))
    block = s.extend()
    false = s.extend(replace(s.predict(bundle), verdict=Verdict.YES, reason=""))
    s.network.grow(2)
    s.deliver(block, certified=4).deliver(false).expect_published().restart().is_negative = True
    yield "An executor that freezes while it catches up does not sign the roots that were due", "A12.2", s


def _deliver_to(s: RollupScenario, rollup: int = OWN) -> RollupScenario:
    """Add a transfer whose delivery changes the rollup in the next block."""
    s.add(leg(ALPHA, op("send", rollup, "usd", BOB, 1)), within=0)
    return s


def _start_with_fast_blocks(**parameters: Any) -> RollupScenario:
    """Return an executor whose chain starts a new second at every fourth height."""
    s = RollupScenario("roots", **parameters)
    s.network.block_interval_ms = 250
    return s


def _sign_roots() -> Rows:
    for outcome, own_leg in (("commits", put(OWN)), ("aborts", fail(OWN))):
        s = _start_with_fast_blocks()
        bundle = s.add(own_leg)
        s.block().expect_published().block(s.predict(bundle)).expect_published("roots 2")
        s.block(make_root_attestation(s.state, OWN)).expect_published().block().expect_published()
        yield f"Roots are signed when a bundle on the rollup {outcome}", "A13.7 A13.8", s

    s = _deliver_to(_start_with_fast_blocks(snapshot_interval_heights=1)).block().expect_published("roots 1")
    s.idle(2).expect_published().block().expect_published("roots 4")
    s.block().step(restart=True, observe=[]).skip(1).block().expect_published().block().expect_published("roots 8")
    yield "Outdated roots are signed at the start of each second, also after a restart", "A13.8", s

    s = _start_with_fast_blocks().block()
    s.block(replace(make_root_attestation(s.state, OWN), state_root=fill(9))).idle(2).expect_published("roots 4")
    yield "Certified roots with another state root are outdated", "A13.8", s

    s = _start_with_fast_blocks()
    s.add(put(OWN))
    _deliver_to(s).block().block(make_root_attestation(s.state, OWN)).idle(2).expect_published("roots 4")
    yield "Certified roots whose resolved height is below the last change are outdated", "A13.8", s

    s = _deliver_to(RollupScenario("roots"), OTHER).block().expect_published()
    s.skip(27).block().expect_published().block().expect_published("roots 30").block().expect_published()
    s.skip(30).block().expect_published("roots 62")
    yield "An idle rollup signs its roots every 32 seconds, whatever other rollups do", "A13.8", s


def _register() -> RollupScenario:
    s = RollupScenario("verdict", key="new-a", executes=NEW, epoch_ms=2_000, registration_fee=1_000)
    s.add(leg(0, op("register", encode(RollupRequest("new", "transfer", seats=(CAROL,))))), within=0)
    s.set_key(NEW, "new-a")
    return s


def _recover() -> Rows:
    for name, is_seen, is_certified in (
        ("keeps its state if it has executed the last change", True, False),
        ("needs the root that was certified at the last change", False, True),
        ("needs offers from the last change on if the certified root is older", False, False),
    ):
        s = RollupScenario("verdict")
        first = s.add(_spend(OWN))
        change = s.block().extend(s.predict(first))
        if is_seen:
            s.deliver(change)
        roots = make_root_attestation(s.state, OWN)
        s.extend(*[roots] * is_certified)
        if not is_seen:
            s.install_snapshot().expect(height=1, needs_state=[2, to_hex(roots.state_root) if is_certified else None])
        (s.install_snapshot() if is_seen else s.wait(11_000).send_state()).expect(height=3)
        second = s.add(_spend(OWN, 30), fail(OTHER))
        third = s.add(_spend(OWN, 30))
        s.block().expect_verdicts(second, no=[third]).gossip(s.predict(second, OTHER)).expect_verdicts(third)
        yield f"After a snapshot, an executor {name}", "A49.2", s

    s = RollupScenario("get_snapshot")
    s.add(leg(ALPHA, op("send", OWN, "usd", BOB, 1)), within=0)
    s.extend()
    s.install_snapshot().step(rollup_state=None).expect(height=0).expect_after(1_000, "get_snapshot to 0 1 2 3")
    yield "An executor that cannot get its rollup's state installs nothing and tries again", "A49.2", s

    s = _register()
    for _ in range(3):
        s.extend()
    s.receive(0, EpochChanges((s.network.end_epoch(0),))).install_snapshot().expect(height=3)
    _deliver_to(s, NEW).add(put(NEW))
    yield (
        "An executor whose rollup has started in the skipped blocks uses its initial state",
        "A49",
        s.deliver(s.extend(), observe=["roots", "verdict"]).expect_published("roots 4", "verdict"),
    )

    s = RollupScenario("").block()
    s.add(leg(ALPHA, op("send", OWN, "usd", BOB, 1)), within=0)
    s.extend()
    s.install_snapshot().respond(0, commitment=s.network.certify_height(1, exec_root=fill(9)))
    yield (
        "An alarm during the download of a rollup prevents the installation",
        "E2.4",
        s.send_state().expect(height=1, alarm=True),
    )

    s = RollupScenario("", {"vm": "evm", "state": (), "chain_id": 902, "gas_per_second": 2**22})
    s.extend()
    yield (
        "After a snapshot, an executor keeps an EVM rollup that has not changed",
        "A49",
        s.install_snapshot().expect(height=1),
    )

    s = RollupScenario("").wait(2_000)
    s.add(leg(ALPHA, op("send", OWN, "usd", BOB, 1)), within=0)
    block = s.extend()
    s.install_snapshot().respond(0, block).expect(height=1).send_state().block().expect(height=2)
    yield "An executor that overtakes a snapshot during the download of its rollup resumes block sync", "A49 R2", s


def _skip() -> Rows:
    for name, own, missed in (
        ("An executor that is less than retain_heights behind", {}, 3),
        ("A watcher that is far behind", OPTIMISTIC, 4),
    ):
        s = RollupScenario("get_snapshot", own, retain_heights=3)
        blocks = [s.extend() for _ in range(missed)]
        s.deliver(blocks[0], head=s.prove_head()).expect().deliver(*blocks[1:]).expect(height=missed)
        yield f"{name} requests no snapshot", "A49", s

    s = RollupScenario("get_snapshot", retain_heights=3)
    blocks = [s.extend() for _ in range(4)]
    s.reveal_history().deliver(blocks[0], head=s.prove_head()).expect("get_snapshot to 0 1 2 3")
    s.send_snapshot().expect(height=4)
    yield "An executor that is far behind takes a snapshot if its rollup has not changed", "A49", s

    s = RollupScenario("get_snapshot", retain_heights=3)
    blocks = [s.extend() for _ in range(2)]
    s.add(leg(ALPHA, op("send", OWN, "usd", BOB, 1)), within=0)
    blocks += [s.extend() for _ in range(4)]
    s.reveal_history().deliver(blocks[0], head=s.prove_head()).expect("get_snapshot to 0 1 2 3")
    s.send_snapshot().expect(height=1)
    s.wait(1_000).deliver(blocks[1]).expect(height=2)
    s.deliver(blocks[2]).expect("get_snapshot to 0 1 2 3", height=3)
    s.send_snapshot().expect(height=6)
    yield "An executor that is far behind replays its rollup's last change before it takes a snapshot", "A49", s
