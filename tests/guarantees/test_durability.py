"""Durability: final blocks and acknowledged transactions survive a power cut of all nodes.

tests/integration/devnet/test_power_cuts.py cuts the power of one validator at each of its syncs.
"""

from sequencer.protocol.items.outcome import Status
from tests.guarantees.network import EMBEDDED, EXTERNAL, User, make_devnet


def test_D2_O5_power_cut_of_all_nodes_loses_no_final_block_and_no_acknowledged_bundle() -> None:
    with make_devnet(validators=4, executors=1) as devnet:
        user = User(devnet)
        final = user.sign_write("kv/final", nonce_key=0)
        user.send(final, "gamma-0")
        height = user.wait_for_receipt(final, "val0").decided_height
        commitment = devnet.get_commitment("val0", height)

        devnet.partition("val0")  # Only its own disk can now keep the bundle that it acknowledges.
        acknowledged = user.sign_write("kv/acknowledged", nonce_key=1)
        assert user.send(acknowledged, "val0") == "accepted"
        for node in devnet.nodes:
            devnet.power_cut(node)
        devnet.heal()

        receipt = user.wait_for_receipt(acknowledged, "val0")
        assert receipt.status is Status.COMMIT
        devnet.wait_for_height(devnet.nodes, receipt.decided_height + 1)
        assert {devnet.get_commitment(node, height) for node in devnet.nodes} == {commitment}
        for key in ("kv/final", "kv/acknowledged"):
            assert user.read(key, EMBEDDED, devnet.validators) == {"1"}
            assert user.read(key, EXTERNAL, devnet.executors) == {"1"}
