"""Print the combined trace hash of two seeds, so that test_determinism.py can compare separate processes.

With `--shuffled`, batches are delivered in the iteration order of a set, which is deliberately nondeterministic.
"""

import argparse
from contextlib import nullcontext
from typing import Any
from unittest.mock import patch

from sequencer.ordering import delivery, total_order
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import Campaign, simulate

SEEDS = 2


def compute_shuffled_order(*arguments: Any) -> tuple[Any, ...]:
    """Return the batches in the order of a set, which depends on PYTHONHASHSEED."""
    batches = {batch.digest.hex(): batch for batch in total_order.compute_batch_order(*arguments)}
    return tuple(batches[name] for name in set(batches))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--shuffled", action="store_true")
    arguments = parser.parse_args()
    shuffle = patch.object(delivery, "compute_batch_order", compute_shuffled_order)
    with shuffle if arguments.shuffled else nullcontext():
        print(simulate(Campaign(0, SEEDS, SimulationOptions())).get_trace_hash())


if __name__ == "__main__":
    main()
