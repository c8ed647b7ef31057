"""Let only val0 see that a view is notarized. It votes to finalize and loses power, and the others nullify the view.

After its restart, val0 must remember that vote, and so must not vote to nullify the same view (V11, R1).
"""

from sequencer.testing import Checker, Devnet, wait_until

OTHERS = ["val1", "val2", "val3"]
WAIT_SECONDS = 30


def main() -> None:
    with Devnet(time="virtual") as devnet, Checker(devnet) as checker:
        view = devnet.call("val0", "seq_status")["view"] + 2

        def list_voters(kind: str) -> set[str]:
            return {message.sender for message in devnet.list_messages(kind, view=view)}

        devnet.hold("notarize", receiver=OTHERS, view=view)
        # Once val0 has the notarization, any of its messages could carry it to the others.
        held = devnet.hold(sender="val0", where=lambda message, receiver: "val0" in list_voters("finalize"))
        held.wait_for_message()
        devnet.power_cut("val0")
        wait_until(lambda: list_voters("nullify") == set(OTHERS), WAIT_SECONDS, "the others to nullify the view")
        checker.heal()

        assert list_voters("finalize") == {"val0"}
        assert list_voters("nullify") == set(OTHERS)


if __name__ == "__main__":
    main()
