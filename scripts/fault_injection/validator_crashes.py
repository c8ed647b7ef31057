"""Kill one validator, then two, and then all four.

In addition to the checker's guarantees, no restarted validator may sign a message that conflicts with an earlier one
(R1, I9). The public API does not show votes, so the scenario compares the nodes' vote logs and wire logs.
"""

from sequencer.testing import Checker, Devnet
from sequencer.testing.chaos.vote_audit import VoteAudit


def main() -> None:
    with Devnet(options=["--set", "validator.record_wire=true"]) as devnet:
        checker = Checker(devnet)
        audit = VoteAudit(checker.workload.genesis)

        def read_vote_logs() -> None:
            for name in devnet.validators:
                audit.read_vote_log(name, devnet.get_home(name))

        with checker:
            for victims in (devnet.validators[:1], devnet.validators[2:], devnet.validators):
                print(f"Killing {', '.join(victims)}.")
                read_vote_logs()  # Nodes delete old files, so the logs are read in every round.
                for name in victims:
                    devnet.kill(name)
                checker.heal()

        for name in devnet.validators:
            audit.read_wire_log(devnet.get_home(name))
        read_vote_logs()  # These come last, so that they include every message received so far.
        assert audit.received, "the wire logs are empty"
        assert not audit.find_equivocations(), audit.find_equivocations()
        assert not audit.find_invalid_signatures(), audit.find_invalid_signatures()
        assert audit.received.keys() <= audit.logged, "a validator sent a message that its vote log lacks"


if __name__ == "__main__":
    main()
