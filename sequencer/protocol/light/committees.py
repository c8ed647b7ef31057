"""Verification of the committees for which a client encrypts (H11).

A node that could choose these keys could read the bundle. The current committee comes from the light client, and the
next one must match the `next_validators_hash` of a recent certified commitment.
"""

from dataclasses import dataclass

from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.committee import Committee, Validators, make_committee
from sequencer.protocol.display import readable
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.light.chain import VerifiedBlock, describe_block, verify_chain
from sequencer.protocol.light.client import LightClient


@readable("committees", hidden=["certificate"])
@dataclass(frozen=True, slots=True)
class VerifiedCommittees(VerifiedBlock):
    """The committees that can order a bundle after a recent block."""

    committees: tuple[Committee, ...]
    """The block's committee, unless its epoch is known to have ended, and the next one."""
    refresh_at_ms: int
    """The earliest time at which the block's epoch can end. The next epoch then lasts for at least `epoch_ms` (E3)."""

    def is_current(self, light: LightClient, now_ms: int) -> bool:
        """Return whether a bundle that is encrypted now has at least one whole epoch in which to be ordered."""
        return now_ms < self.refresh_at_ms and light.epoch <= self.certificate.epoch


def verify_committees(
    chain: CertifiedChain, next_validators: Validators, light: LightClient, now_ms: int, max_age_seconds: float
) -> VerifiedCommittees:
    """Verify the response of `seq_getNextCommittee`. Raises like `LightClient.accept`.

    Raises:
        VerificationError: The validators are not the certified ones, or the commitment is out of date.
    """
    genesis = light.genesis
    commitment = verify_chain(chain, genesis, light.verifier, light)
    light.accept(chain.certificate, commitment.time_ms, now_ms)
    epoch = commitment.epoch
    following = make_committee(genesis.hash, epoch + 1, next_validators)
    if following.digest != commitment.next_validators_hash:
        raise VerificationError("next_validators: do not match next_validators_hash", check="committees.next")
    if light.epoch > following.epoch or chain.certificate.epoch != epoch:
        raise VerificationError(f"committees: epoch {epoch} has ended; ask another node", check="committees.epoch")
    block = describe_block(chain)
    try:
        light.check_current(VerifiedBlock(*block), now_ms, max_age_seconds)
    except VerificationError:
        message = f"committees: height {commitment.height} is over {max_age_seconds:g} s old; ask another node"
        raise VerificationError(message, check="committees.age") from None
    if commitment.is_closing or light.epoch > epoch:
        return VerifiedCommittees(*block, (following,), 0)
    start = light.archive.get(epoch - 1)
    start_ms = genesis.time_ms if start is None else start.commitment.time_ms
    return VerifiedCommittees(*block, (light.get_committee(epoch), following), start_ms + genesis.parameters.epoch_ms)
