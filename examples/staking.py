"""Let a fifth validator join a running network, and slash one that votes twice.

The example starts its own devnet with short epochs. A candidate registers its keys, bonds stake and is elected. Then
one of the original validators is restarted as a Byzantine one. The others report its conflicting votes, so it loses its
stake and its seat. Finally another validator is stopped, which leaves a quorum only if the newcomer votes.

Run: `sequencer example staking`, or `python -m examples.staking`.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from sequencer.testing import Devnet, wait_until

EPOCH_SECONDS = 2
MAX_WAIT_SECONDS = 120.0
NEWCOMER, OFFENDER, STOPPED = "val4", "val3", "val0"


def run(devnet: Devnet, log: Callable[[str], object]) -> dict[str, object]:
    """Change the committee twice, and return the result. Raises `TimeoutError` if a change does not happen."""
    log(f"The committee is {', '.join(devnet.get_committee())}. An epoch lasts {EPOCH_SECONDS} s.")
    log(f"\n{NEWCOMER} starts, follows the chain, registers its keys and bonds its stake.")
    devnet.add_validators(NEWCOMER)
    enlarged = [*devnet.validators, NEWCOMER]
    devnet.wait_for_committee(enlarged, MAX_WAIT_SECONDS)
    log(f"  The committee is now {', '.join(devnet.get_committee(NEWCOMER))}.")

    account = get_stakes(devnet)[OFFENDER]["account"]
    log(f"\n{OFFENDER}, with a stake of {int(get_stakes(devnet)[OFFENDER]['bonded']):,}, starts to vote twice.")
    devnet.change_setting(OFFENDER, "devnet.behaviours", ["conflicting_voter"])
    devnet.restart(OFFENDER)
    wait_until(lambda: bool(devnet.call(NEWCOMER, "seq_getEvidence")), MAX_WAIT_SECONDS, "evidence")
    evidence = devnet.call(NEWCOMER, "seq_getEvidence")
    log(f"  Evidence against {evidence[0]['validator']} in epoch {evidence[0]['epoch']}: {evidence[0]['offence']}.")
    honest = [name for name in enlarged if name != OFFENDER]
    devnet.wait_for_committee(honest, MAX_WAIT_SECONDS)
    (stake,) = devnet.call(NEWCOMER, "seq_getStakes", account=account)["stakes"]
    log(f"  Its stake is {stake['bonded']}, and the committee is now {', '.join(devnet.get_committee(NEWCOMER))}.")

    log(f"\n{OFFENDER} and {STOPPED} are stopped, so every quorum needs {NEWCOMER}.")
    devnet.kill(OFFENDER)
    devnet.kill(STOPPED)
    height = devnet.get_height(NEWCOMER) + 5
    devnet.wait_for_height([NEWCOMER], height, MAX_WAIT_SECONDS)
    log(f"  The chain has advanced to height {height}.")

    passed = stake["is_slashed"] and int(stake["bonded"]) + int(stake["unbonding"]) == 0
    passed &= {each["validator"] for each in evidence} == {OFFENDER}
    passed &= all(int(get_stakes(devnet)[name]["bonded"]) > 0 for name in honest)
    log(f"\nOnly the double voter lost its stake. Staking check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "joined": NEWCOMER, "slashed": OFFENDER, "committee": devnet.get_committee(NEWCOMER)}


def get_stakes(devnet: Devnet) -> dict[str, Any]:
    """Return the stakes by the name of their validator."""
    return {stake["name"]: stake for stake in devnet.call(NEWCOMER, "seq_getStakes")["stakes"]}


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    log: Callable[[str], object] = (lambda line: None) if is_json else partial(print, flush=True)
    with Devnet(rollups="alpha", options=["--epoch-seconds", str(EPOCH_SECONDS)], strict=False) as devnet:
        try:
            result = run(devnet, log)
        except TimeoutError as error:
            result = {"passed": False, "error": str(error)}
            log(f"\nStaking check: FAILED, {error}.")
    if is_json:
        print(json.dumps(result))
    return 0 if result["passed"] else 1


if __name__ == "__main__":
    sys.exit(main())
