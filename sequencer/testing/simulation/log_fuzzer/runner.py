"""Run the log of one seed through all checks."""

from collections import Counter

from sequencer.protocol.items.attestation import ExecutorCertificate
from sequencer.testing.simulation.log_fuzzer.checks import LogChecker
from sequencer.testing.simulation.log_fuzzer.log import make_log
from sequencer.testing.simulation.log_fuzzer.nodes import NodeChecker
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer_spec.draws.logs.network import Feature


def check_log(seed: int, features: Feature) -> Counter[str]:
    """Check every block of a random log, and return how often each reason and event occurred.

    Raises:
        InvariantError: A check failed.
    """
    log = make_log(seed, features)
    reference = ReferenceInterpreter(log.genesis)
    invariants = LogChecker(reference, has_honest_executors=Feature.HONEST_EXECUTORS in features)
    nodes = NodeChecker(log.genesis, reference)
    counts: Counter[str] = Counter()
    for block in log.blocks:
        invariants.check_rejections(block.items)
        invariants.begin_block(block.header)
        results = reference.apply(block.header, block.items)
        invariants.check_block(block.items, results)
        nodes.check_block(block, results)
        reasons = [result.reason for result in results] + [decision.reason for decision in reference.decisions]
        for reason in reasons:
            counts.update(reason.partition("@")[0].split(":"))
        counts["commits"] += sum(not decision.reason for decision in reference.decisions)
        counts["deliveries"] += len(results) - len(block.items)
        for (_, checked), result in zip(block.items, results, strict=False):
            if isinstance(checked, ExecutorCertificate) and checked.is_early:
                counts[f"early_{result.reason or 'admitted'}".lower()] += 1
        counts["restarts"] += block.follows_restart
    counts["freezes"] = len(reference.frozen)
    for secured in reference.secured.values():
        counts["final_segments"] += secured.final
        counts["final_voids"] += len(secured.voids)
        counts["frauds"] += secured.frauds
    return counts
