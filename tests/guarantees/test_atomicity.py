"""Atomicity: all legs of a bundle execute or none does, and a bundle executes at most once."""

from sequencer.protocol.items.outcome import Status
from tests.guarantees.network import EMBEDDED, EXTERNAL, User, make_devnet


def test_A8_legs_on_an_embedded_and_an_external_rollup_execute_together_or_not_at_all_and_once() -> None:
    with make_devnet(validators=2, executors=3) as devnet:
        user = User(devnet)
        valid = user.sign_write("kv/valid", nonce_key=0)
        failing = {
            rollup: user.sign_write(f"kv/fails-on-{rollup}", nonce_key=nonce_key, failing_rollup=rollup)
            for nonce_key, rollup in enumerate((EMBEDDED, EXTERNAL), start=1)
        }
        # Each validator orders its own copy of the valid bundle, and an executor gossips the failing ones.
        for validator in devnet.validators:
            assert user.send(valid, validator) == "accepted"
        for bundle in failing.values():
            user.send(bundle, "gamma-0")

        assert user.wait_for_receipt(valid, "val0").status is Status.COMMIT
        for rollup, bundle in failing.items():
            receipt = user.wait_for_receipt(bundle, "val0")
            assert receipt.status is Status.ABORT
            assert receipt.reason.startswith(f"NO:{rollup}:")
        for node in devnet.nodes:
            user.send(valid, node)
        devnet.wait_for_height(devnet.nodes, devnet.get_height("val0") + 3)

        for rollup, nodes in ((EMBEDDED, devnet.validators), (EXTERNAL, devnet.executors)):
            assert user.read("kv/valid", rollup, nodes) == {"1"}
            assert user.read(f"kv/fails-on-{EMBEDDED}", rollup, nodes) == {None}
            assert user.read(f"kv/fails-on-{EXTERNAL}", rollup, nodes) == {None}
