"""Byzantine validators as whole nodes."""

from itertools import count
from pathlib import Path

from sequencer.api.encoding import to_hex
from sequencer.api.keys import read_key
from sequencer.protocol.chain.genesis import Genesis
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.testing import Devnet, wait_until

CORRECT = ("val0", "val1", "val2")
UNPUNISHED = ("equivocating_leader", "selective_finalizer", "conflicting_voter", "false_have", "flooding_peer")
"""Behaviours that send no provably invalid message, so that the validator stays connected."""
OPTIONS = ("--param", "idle_ms=200")
MAX_SECONDS = 60


def get_fired(devnet: Devnet, name: str) -> set[str]:
    metrics = devnet.get_metrics(name)
    return {key.split('"')[1] for key, count in metrics.items() if key.startswith("sequencer_byzantine_") and count}


def get_offences(devnet: Devnet, name: str) -> set[tuple[str, str]]:
    return {(entry["rule"], entry["validator"]) for entry in devnet.call(name, "seq_getEvidence")}


def send_bundle(devnet: Devnet, name: str, sequence: int) -> None:
    payer = Account(read_key(Path(devnet.ready["accounts"][0]["key_file"])))
    builder = BundleBuilder(Genesis.from_bytes(Path(devnet.ready["genesis"]).read_bytes()))
    builder = builder.add_leg("alpha", payer, [operation("set", "kv/key", b"value")])
    signed = sign_bundle(builder.build(payer, sequence, 0, valid_until=2**40), [payer])
    devnet.call(
        name, "seq_sendTransactions", max_seconds=MAX_SECONDS, transactions=[{"item": to_hex(signed.item_bytes)}]
    )


def test_correct_validators_agree_and_hold_evidence_while_six_behaviours_fire() -> None:
    behaviours = (*UNPUNISHED, "withholding_lane")
    with Devnet(
        rollups="alpha", byzantine={"val3": ",".join(behaviours)}, options=OPTIONS, time="virtual", seed=1
    ) as devnet:
        sequences = count()

        def have_all_fired() -> bool:
            send_bundle(devnet, "val3", next(sequences))  # Two of the behaviours act on batches.
            return get_fired(devnet, "val3") == set(behaviours)

        wait_until(have_all_fired, MAX_SECONDS, "every behaviour to fire")
        equivocations = {("X1", "val3"), ("X4", "val3")}  # Two votes and two proposals in one view.
        wait_until(
            lambda: all(equivocations <= get_offences(devnet, name) for name in CORRECT), MAX_SECONDS, "evidence"
        )
        height = max(map(devnet.get_height, CORRECT)) + 4
        devnet.wait_for_height(CORRECT, height)
        assert len({devnet.get_commitment(name, height) for name in CORRECT}) == 1
        assert {offender for name in CORRECT for _, offender in get_offences(devnet, name)} == {"val3"}


def test_two_colluding_validators_in_four_fork_the_chain() -> None:
    byzantine = dict.fromkeys(("val2", "val3"), "equivocating_leader,echoing_voter")
    # The first of the two to lead can already fork the chain, so the other one need not equivocate.
    with Devnet(byzantine=byzantine, rollups="alpha", time="virtual", seed=1, strict=False) as devnet:
        # A validator may exit soon after it notices the fork, so its log is more reliable than its status.
        logs = [devnet.get_home(name) / "events.jsonl" for name in ("val0", "val1")]
        signs = ("a quorum certified a different commitment", "does not descend from the head", "certifies two blocks")
        wait_until(lambda: any(sign in log.read_text() for log in logs for sign in signs), MAX_SECONDS, "a fork")
