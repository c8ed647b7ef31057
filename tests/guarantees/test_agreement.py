"""Agreement: no two correct nodes have different final blocks at one height."""

import trio

from sequencer.protocol.items.outcome import Status
from sequencer.testing import wait_until
from tests.guarantees.network import EMBEDDED, EXTERNAL, MAX_SECONDS, User, make_devnet
from tests.support.waiting import pass_virtual_time

PARTITION_SECONDS = 10
"""Long enough for each half to give up on the leaders of the other half."""


def test_halves_of_a_partition_with_rival_bundles_finalize_nothing_and_then_agree_on_one() -> None:
    with make_devnet(validators=4, executors=1) as devnet:
        user = User(devnet)
        devnet.wait_for_height(devnet.nodes, 1)
        devnet.partition(["val0", "val1"], ["val2", "val3"])
        # The bundles have the same sequence number, so a chain can hold only one of them.
        rivals = {key: user.sign_write(key, nonce_key=0) for key in ("kv/left", "kv/right")}
        assert user.send(rivals["kv/left"], "val0") == "accepted"
        assert user.send(rivals["kv/right"], "val2") == "accepted"
        height_at_partition = max(map(devnet.get_height, devnet.validators))
        trio.run(pass_virtual_time, PARTITION_SECONDS)
        # A block that a quorum had voted for before the partition may still have become final.
        assert max(map(devnet.get_height, devnet.validators)) <= height_at_partition + 1

        def list_committed() -> list[str]:
            return [key for key, bundle in rivals.items() if user.get_status(bundle, "val0") == "committed"]

        devnet.heal()
        wait_until(lambda: bool(list_committed()), MAX_SECONDS, "one of the bundles")
        (winner,) = list_committed()
        receipt = user.wait_for_receipt(rivals[winner], "val2")
        assert receipt.status is Status.COMMIT
        last_height = receipt.decided_height + 3
        devnet.wait_for_height(devnet.nodes, last_height)

        for height in range(1, last_height + 1):
            assert len({devnet.get_commitment(node, height) for node in devnet.nodes}) == 1
        for key in rivals:
            expected = {"1" if key == winner else None}
            assert user.read(key, EMBEDDED, devnet.validators) == expected
            assert user.read(key, EXTERNAL, devnet.executors) == expected
