"""Each of the five guarantees holds on whole nodes while a rollup's executors are dead, paused, slow or lying.

A fault affects all executors of the rollup. Only the test of atomicity has an honest majority beside the liar, because
that guarantee assumes one.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum

import pytest

from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import VerifiedReceipt
from sequencer.testing import Devnet, wait_until
from tests.guarantees.network import EMBEDDED, EXTERNAL, MAX_SECONDS, User, make_devnet

SHORTEST_TIMEOUT = ("--param", "timeout_ticks=12")
SLOW_MILLISECONDS = 110
"""The time that a slow executor needs for each unit of work. It can barely follow an idle chain."""


class Fault(Enum):
    DEAD = "dead"
    PAUSED = "paused"
    SLOW = "slow"
    LYING = "lying"


pytestmark = pytest.mark.parametrize("fault", Fault, ids=lambda fault: fault.value)


@contextmanager
def run_with_fault(fault: Fault, *, validators: int, executors: int = 1) -> Iterator[tuple[Devnet, User]]:
    """Run a network in which the first executor inverts its verdicts, or all executors have another fault."""
    byzantine = {"gamma-0": "false_attestations"} if fault is Fault.LYING else None
    with make_devnet(
        validators=validators, executors=executors, byzantine=byzantine, options=SHORTEST_TIMEOUT
    ) as devnet:
        user = User(devnet)
        devnet.wait_for_height(devnet.nodes, 1)
        for executor in devnet.executors:
            match fault:
                case Fault.DEAD:
                    devnet.kill(executor)
                case Fault.PAUSED:
                    devnet.pause(executor)
                case Fault.SLOW:
                    devnet.cpu_cost(executor, milliseconds=SLOW_MILLISECONDS)
                case Fault.LYING:
                    pass
        yield devnet, user


def decide(user: User, bundles: list[SignedBundle]) -> list[VerifiedReceipt]:
    """Send the bundles together, and return their verified outcomes."""
    for bundle in bundles:
        assert user.send(bundle, "val0") == "accepted"
    return [user.wait_for_receipt(bundle, "val0") for bundle in bundles]


def heal_and_catch_up(devnet: Devnet, fault: Fault) -> list[str]:
    """End the fault, and return the honest nodes once they have all blocks so far."""
    devnet.heal()
    honest = [node for node in devnet.nodes if fault is not Fault.LYING or node != "gamma-0"]
    devnet.wait_for_height(honest, devnet.get_height("val0") + 2)
    return honest


def test_agreement_honest_nodes_have_the_same_block_at_every_height(fault: Fault) -> None:
    with run_with_fault(fault, validators=2) as (devnet, user):
        valid = user.sign_write("kv/shared", nonce_key=0)
        failing = user.sign_write("kv/shared", nonce_key=1, failing_rollup=EXTERNAL)
        last_height = max(receipt.decided_height for receipt in decide(user, [valid, failing]))

        honest = heal_and_catch_up(devnet, fault)
        for height in range(1, last_height + 1):
            assert len({devnet.get_commitment(node, height) for node in honest}) == 1


def test_atomicity_both_rollups_apply_exactly_the_committed_bundles(fault: Fault) -> None:
    with run_with_fault(fault, validators=1, executors=3) as (devnet, user):
        valid = user.sign_write("kv/valid", nonce_key=0)
        failing = user.sign_write("kv/failing", nonce_key=1, failing_rollup=EXTERNAL)
        valid_receipt, failing_receipt = decide(user, [valid, failing])
        should_commit = fault in (Fault.SLOW, Fault.LYING)
        assert valid_receipt.status is (Status.COMMIT if should_commit else Status.ABORT)
        assert failing_receipt.status is Status.ABORT

        for node in heal_and_catch_up(devnet, fault):
            rollup = EXTERNAL if node in devnet.executors else EMBEDDED
            assert user.read("kv/valid", rollup, [node]) == {"1" if should_commit else None}
            assert user.read("kv/failing", rollup, [node]) == {None}


def test_conservation_only_gold_that_the_rollup_holds_can_leave_it(fault: Fault) -> None:
    with run_with_fault(fault, validators=1) as (_, user):
        gold_before = user.read_gold(EMBEDDED, "val0")
        overdraft, covered = decide(user, [user.sign_move(10**18, nonce_key=0), user.sign_move(5, nonce_key=1)])

        assert overdraft.status is Status.ABORT
        if fault is Fault.LYING:
            assert overdraft.reason == f"RESERVE:{EXTERNAL}"
        moved = 5 if covered.status is Status.COMMIT else 0
        assert user.read_gold(EMBEDDED, "val0") == gold_before + moved


def test_isolation_other_rollup_commits_on_free_keys_at_once_and_on_held_keys_afterwards(fault: Fault) -> None:
    with run_with_fault(fault, validators=1) as (_, user):
        holder = user.sign_write("kv/held", nonce_key=0)
        user.send(holder, "val0")
        ordered = ("pending", "committed", "aborted")
        wait_until(lambda: user.get_status(holder, "val0") in ordered, MAX_SECONDS, "the bundle to be ordered")

        unrelated = user.sign_write("kv/free", nonce_key=1, rollups=[EMBEDDED])
        blocked = user.sign_write("kv/held", nonce_key=2, rollups=[EMBEDDED])
        unrelated_receipt, blocked_receipt = decide(user, [unrelated, blocked])
        assert unrelated_receipt.status is blocked_receipt.status is Status.COMMIT
        assert unrelated_receipt.decided_height == unrelated_receipt.height


def test_durability_power_cut_keeps_a_final_block_and_an_acknowledged_bundle(fault: Fault) -> None:
    with run_with_fault(fault, validators=1) as (devnet, user):
        (final,) = decide(user, [user.sign_write("kv/final", nonce_key=0, rollups=[EMBEDDED])])
        commitment = devnet.get_commitment("val0", final.decided_height)
        acknowledged = user.sign_write("kv/acknowledged", nonce_key=1)
        assert user.send(acknowledged, "val0") == "accepted"

        devnet.power_cut("val0")
        devnet.restart("val0")
        is_committed = user.wait_for_receipt(acknowledged, "val0").status is Status.COMMIT

        for node in heal_and_catch_up(devnet, fault):
            assert devnet.get_commitment(node, final.decided_height) == commitment
            assert user.read("kv/final", EMBEDDED, [node]) == {"1"}
            assert user.read("kv/acknowledged", EMBEDDED, [node]) == {"1" if is_committed else None}
