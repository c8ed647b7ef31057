"""Draw voting powers, and sets of signers that are close to a quorum."""

from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.encoding import U32_MAX
from sequencer_spec.types.committee import Committee


def draw_powers(rng: Sampler, count: int, highest: int = U32_MAX) -> list[int]:
    """Return powers that are equal, almost equal or very different."""
    high = rng.choice((1, 3, 10, rng.integer(1, highest), highest))
    low = rng.choice((1, 1, (high + 1) // 2, max(1, high - 2)))
    powers = [rng.integer(low, high)]  # The first power is not a part, so that shrinking leaves a validator.
    for _ in rng.parts(count - 1):
        powers.append(rng.integer(low, high))
    return powers


def draw_signers(rng: Sampler, committee: Committee, failure_rate: float) -> list[int]:
    """Return the sorted indices of a quorum, which lacks one necessary signer with the probability `failure_rate`."""
    signers: list[int] = []
    for index in rng.shuffled(range(committee.size)):
        if not committee.is_quorum(signers):
            signers.append(index)
    if rng.chance(failure_rate):
        signers.pop()
    return sorted(signers)
