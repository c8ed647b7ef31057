"""Let a fifth validator join a running network, and slash one that votes twice.

The example starts its own devnet with short epochs. A candidate registers its keys, bonds stake and is elected. Then
one of the original validators is restarted as a Byzantine one. The others report its conflicting votes, so it loses its
stake and its seat. Finally another validator is stopped, which leaves a quorum only if the newcomer votes.

Run: `sequencer example staking`, or `python -m examples.staking`.
"""

import sys
from typing import Any

from examples.reporting import Log, make_log, report_result
from sequencer.testing import Devnet, wait_until

EPOCH_SECONDS = 2
MAX_WAIT_SECONDS = 120.0
NEWCOMER = "val4"
OFFENDER = "val3"
STOPPED = "val0"
BLOCKS_AFTER_STOP = 5


def add_newcomer(devnet: Devnet, log: Log) -> list[str]:
    """Start a fifth validator, wait until it is elected, and return the new committee."""
    log(f"\n{NEWCOMER} starts, follows the chain, registers its keys and bonds its stake.")
    devnet.add_validators(NEWCOMER)
    committee = [*devnet.validators, NEWCOMER]
    devnet.wait_for_committee(committee, MAX_WAIT_SECONDS)
    log(f"  The committee is now {', '.join(devnet.get_committee(NEWCOMER))}.")
    return committee


def slash_offender(devnet: Devnet, honest: list[str], log: Log) -> bool:
    """Let the offender vote twice until it loses its seat. Return whether it alone is accused, and has no stake."""
    initial_stake = get_stakes(devnet)[OFFENDER]
    log(f"\n{OFFENDER}, with a stake of {int(initial_stake['bonded']):,}, starts to vote twice.")
    devnet.change_setting(OFFENDER, "devnet.behaviours", ["conflicting_voter"])
    devnet.restart(OFFENDER)

    wait_until(lambda: bool(devnet.call(NEWCOMER, "seq_getEvidence")), MAX_WAIT_SECONDS, "evidence")
    evidence = devnet.call(NEWCOMER, "seq_getEvidence")
    first_entry = evidence[0]
    log(f"  Evidence against {first_entry['validator']} in epoch {first_entry['epoch']}: {first_entry['offence']}.")

    devnet.wait_for_committee(honest, MAX_WAIT_SECONDS)
    (stake,) = devnet.call(NEWCOMER, "seq_getStakes", account=initial_stake["account"])["stakes"]
    log(f"  Its stake is {stake['bonded']}, and the committee is now {', '.join(devnet.get_committee(NEWCOMER))}.")

    accused = {entry["validator"] for entry in evidence}
    remaining_stake = int(stake["bonded"]) + int(stake["unbonding"])
    return accused == {OFFENDER} and bool(stake["is_slashed"]) and remaining_stake == 0


def stop_two_validators(devnet: Devnet, log: Log) -> None:
    """Stop the offender and an honest validator, and wait for blocks that need the newcomer's votes."""
    log(f"\n{OFFENDER} and {STOPPED} are stopped, so every quorum needs {NEWCOMER}.")
    devnet.kill(OFFENDER)
    devnet.kill(STOPPED)
    height = devnet.get_height(NEWCOMER) + BLOCKS_AFTER_STOP
    devnet.wait_for_height([NEWCOMER], height, MAX_WAIT_SECONDS)
    log(f"  The chain has advanced to height {height}.")


def run(devnet: Devnet, log: Log) -> dict[str, object]:
    """Change the committee twice, and return the result. Raise `TimeoutError` if a change does not happen."""
    log(f"The committee is {', '.join(devnet.get_committee())}. An epoch lasts {EPOCH_SECONDS} s.")
    committee = add_newcomer(devnet, log)
    honest = [name for name in committee if name != OFFENDER]
    is_slashed = slash_offender(devnet, honest, log)
    stop_two_validators(devnet, log)

    stakes = get_stakes(devnet)
    passed = is_slashed and all(int(stakes[name]["bonded"]) > 0 for name in honest)
    log(f"\nOnly the double voter lost its stake. Staking check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "joined": NEWCOMER, "slashed": OFFENDER, "committee": devnet.get_committee(NEWCOMER)}


def get_stakes(devnet: Devnet) -> dict[str, Any]:
    """Return the stakes by the name of their validator."""
    return {stake["name"]: stake for stake in devnet.call(NEWCOMER, "seq_getStakes")["stakes"]}


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    log = make_log(is_json)
    with Devnet(rollups="alpha", options=["--epoch-seconds", str(EPOCH_SECONDS)], strict=False) as devnet:
        try:
            result = run(devnet, log)
        except TimeoutError as error:
            result = {"passed": False, "error": str(error)}
            log(f"\nStaking check: FAILED, {error}.")
    return report_result(result, is_json)


if __name__ == "__main__":
    sys.exit(main())
