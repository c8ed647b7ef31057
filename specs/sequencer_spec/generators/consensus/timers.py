"""Cases for timeouts (T1-T6). By default the view timeout is 300 ms and `idle_ms` is 500."""

from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE, NULLIFY
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.types.block import FinalizedBlock


def list_cases() -> list[Case]:
    """Return the cases of `timer_steps`."""
    suite = Suite()
    for add_cases in (_add_deadlines, _add_growth, _add_inactivity, _add_backoff, _add_starts, _add_activity):
        add_cases(suite)
    return suite.list_cases()


def _add_deadlines(suite: Suite) -> None:
    s = suite.case("An idle view is nullified after idle_ms and three view timeouts", "T2 V11.1 V11.2 F3.1")
    s.expect_after(1400, "nullify")

    s = suite.case("The timeouts follow the genesis", "T1.1 T2", view_timeout_base_ms=100, idle_ms=70)
    s.expect_after(370, "nullify")

    s = suite.case("A supported tip starts the proposal timeout", "T2")
    s.push(batch := s.batch(s.b)).wait(100).announce([s.b, s.c], batch).expect_after(900, "nullify")

    s = suite.negative("A tip that is not supported does not start the timers", "T2")
    s.push(batch := s.batch(s.b)).announce([s.b], batch).expect_after(1400, "nullify")

    s = suite.case("A proposal starts the certificate timeout of five view timeouts", "T3 V11.1")
    s.wait(100).propose(s.block(1)).expect_after(1500, "nullify")

    s = suite.negative("A late proposal does not move the start of the timers", "T3")
    s.wait(1399).propose(s.block(1)).expect("notarize").expect_after(601, "nullify")

    s = suite.case("A pending proposal also cancels the proposal timeout", "T2 T3")
    s.propose(s.block(1, None, s.batch(s.b))).expect_after(1500, "nullify")

    s = suite.case("The timers of an early proposal start on entry into its view", "T3")
    s.propose(s.block(2)).wait(200).certify(NULLIFY, 1).expect_after(1500, "nullify")

    s = suite.case("A nullify vote is resent every five view timeouts", "V11.3 T4 F3.1")
    s.certify(NULLIFY, 1).wait(1400).expect_after(1500, "nullify").expect_after(1500, "nullify")

    s = suite.negative("A nullify vote is not resent after its view has ended", "V11.3")
    s.wait(1400).wait(1000).certify(NULLIFY, 1).wait(1000).expect("certificate")

    s = suite.negative("A jump of the wall clock does not fire a timer", "G5.4")
    s.step({"wall_offset": 3_600_000}).expect().expect_after(1400, "nullify")


def _add_growth(suite: Suite) -> None:
    for size, view, timeout_ms in (
        (4, 4, 300),
        (4, 5, 450),
        (4, 7, 675),
        (4, 9, 1012),
        (4, 21, 2000),
        (7, 5, 300),
        (7, 6, 450),
    ):
        name = f"With {size} validators and no finalization, the timeout of view {view} is {timeout_ms} ms"
        s = suite.case(name, "T1.1", leads=view + 1, powers=(1,) * size)
        s.certify(NULLIFY, view - 1).expect_after(timeout_ms // 2, "certificate")
        s.expect_after(500 + 3 * timeout_ms - timeout_ms // 2, "nullify").expect_after(5 * timeout_ms, "nullify")

    s = suite.case("A finalization that lowers the timeout restarts the timers", "T1.2", leads=2)
    s.certify(NOTARIZE, block := s.block(4)).wait(400).certify(FINALIZE, block).expect_after(1400, "nullify")

    s = suite.negative("A finalization that leaves the timeout unchanged does not restart the timers", "T1.2")
    s.certify(NOTARIZE, block := s.block(1)).wait(400).certify(FINALIZE, block).expect_after(1000, "nullify")


def _add_inactivity(suite: Suite) -> None:
    s = suite.case("A leader that was silent for four views is skipped at once", "T5")
    for _ in range(4):
        s.fail_view(s.b, s.c)
    s.expect("certificate nullify", view=5)

    s = suite.negative("A leader that voted four views ago is not skipped", "T5")
    s.vote([s.a], NOTARIZE, s.block(1))
    for _ in range(4):
        s.fail_view(s.b, s.c)
    s.expect("certificate", view=5).expect_after(500 + 3 * 450, "nullify")

    s = suite.negative("A leader that was silent since the start three views ago is not skipped", "T5", leads=3)
    for _ in range(3):
        s.fail_view(s.a, s.b)
    s.expect("certificate", view=4).expect_after(1400, "nullify")


def _add_backoff(suite: Suite) -> None:
    def finalize_after(s: Scenario, latency_ms: int) -> None:
        s.head = s.block(s.result["view"])
        s.propose(s.head).wait(latency_ms).certify(FINALIZE, s.head)

    for failed, latency_ms, timeout_ms in ((2, 601, 450), (2, 600, 300), (1, 700, 300)):
        name = f"After {failed} nullified views and a latency of {latency_ms} ms, the timeout is {timeout_ms} ms"
        s = suite.case(name.replace("1 nullified views", "one nullified view"), "T6 T1.1", timeout_ms == 300, leads=1)
        for _ in range(failed):
            s.fail_view()
        finalize_after(s, latency_ms)
        s.expect_after(500 + 3 * timeout_ms, "nullify")

    s = suite.case("The backoff falls once the median latency is covered", "T6", leads=2)
    s.fail_view().fail_view()
    for latency_ms, timeout_ms in ((700, 450), (10, 450)):
        finalize_after(s, latency_ms)
        s.expect_after(timeout_ms // 2, "certificate")
    finalize_after(s, 10)
    s.wait(500).expect("proposal notarize").expect_after(1500, "nullify")

    s = suite.case("A latency runs from the notarization if no proposal arrived", "T6", leads=1)
    s.fail_view().fail_view().certify(NOTARIZE, block := s.block(3)).wait(601).certify(FINALIZE, block)
    s.certify(NULLIFY, 5).expect_after(225, "certificate")

    s = suite.negative("A latency is unknown if a later view ended first", "T6", leads=1)
    s.fail_view().fail_view().certify(NOTARIZE, block := s.block(3)).certify(NULLIFY, 4).wait(601).certify(
        FINALIZE, block
    )
    s.certify(NULLIFY, 5).expect_after(150, "certificate")

    s = suite.negative("A nullify vote counts towards one finalization only", "T6", leads=1)
    s.fail_view().wait(1400).commit().fail_view()
    finalize_after(s, 700)
    s.certify(NULLIFY, 5).expect_after(150, "certificate")


def _add_starts(suite: Suite) -> None:
    s = suite.case("The leader's own proposal starts its certificate timeout", "T3", leads=1)
    s.push(s.batch(s.a)).expect_after(1500, "nullify")

    s = suite.negative("A supported tip that the notarized parent includes does not start the timers", "T2")
    s.push(batch := s.batch(s.b)).announce(s.others, batch).propose(block := s.block(1, None, batch))
    s.certify(NOTARIZE, block).expect_after(1400, "nullify")

    s = suite.negative(
        "A supported tip does not start the timers while commitments are uncertified",
        "T2",
        max_uncertified_commitments=1,
    )
    s.commit(time_ms=s.root.time_ms + 200).push(batch := s.batch(s.b)).announce(s.others, batch).expect_after(
        1400, "nullify"
    )

    s = suite.negative("A delivered batch whose finalization was lost does not start the timers", "T2 R1")
    batch = s.batch(s.b)
    s.boot(blocks=[FinalizedBlock(s.block(1, None, batch), None, (batch,))]).expect_after(1400, "nullify")

    def shorten_after(s: Scenario, delay_ms: int) -> Scenario:
        """Lower the timeout of view 5 from 450 to 300 ms."""
        return s.certify(NOTARIZE, block := s.block(4)).wait(delay_ms).certify(FINALIZE, block)

    s = suite.case("A lower timeout restarts a certificate timeout that is running", "T1.2", leads=2)
    shorten_after(s.propose(s.block(5, s.block(4))), 400).expect_after(1500, "nullify")

    for outcome, delay_ms, remaining_ms, message in (
        ("brings the forwarding of the entry certificate forward", 10, 150, "certificate"),
        ("does not postpone the forwarding of the entry certificate", 200, 25, "certificate"),
        ("brings a resend forward", 1_900, 1_500, "nullify"),
        ("does not postpone a resend", 4_000, 100, "nullify"),
    ):
        s = suite.case(f"A lower timeout {outcome}", "T1.2", "not" in outcome, leads=2)
        shorten_after(s, delay_ms).expect_after(remaining_ms, message)


def _add_activity(suite: Suite) -> None:
    def skip(s: Scenario, *views: int) -> Scenario:
        """Deliver nullifications that neither the validator nor the leader of the views 1, 8 and 15 has signed."""
        for view in views:
            s.receive(s.b, s.certificate(NULLIFY, view, s.others[1:]))
        return s

    seven = (1,) * 7
    s = suite.negative("A leader whose only message was a proposal is not skipped", "T5", powers=seven)
    skip(s.propose(s.block(1)), *range(1, 8)).expect(view=8)

    s = suite.case("A leader whose only message was a forged vote is skipped", "T5", powers=seven)
    skip(s.vote([s.a], NOTARIZE, s.block(1), signature=bytes(64)), *range(1, 8)).expect("nullify")

    s = suite.negative("An inactive leader whose proposal has arrived is not skipped", "T5", powers=seven)
    skip(s.propose(s.block(15)), *range(1, 8), 14).expect(view=15)

    s = suite.negative("A certificate keeps a leader active for longer than its earlier vote", "T5", powers=seven)
    skip(s.vote([s.a], NOTARIZE, s.block(1)), *range(1, 7)).certify(NULLIFY, 7)
    skip(s, 14).expect(view=15)

    s = suite.negative("A validator that was silent does not skip its own view", "T5", leads=1)
    s.certify(NULLIFY, 1, 2, 3, 4).expect(view=5)
