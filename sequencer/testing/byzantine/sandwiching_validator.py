"""A validator that sandwiches swaps on the `amm` VM, and tries to do the same to encrypted ones (O3, H7).

It buys as much as the victim's minimum output allows, lets the victim trade at the worse price, and sells. It trades
from the account of its consensus key, which someone must fund. It reads submissions, gossip and its peers' batches, and
attacks the plaintext of an encrypted bundle as soon as its own key and the shares that it has received reveal it.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import cycle

from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.crypto.pvss import SHARE_BYTES, Ciphertext
from sequencer.protocol.host.effects import StoreExecution
from sequencer.protocol.host.events import ItemsGossiped, ItemsSubmitted, MessageReceived
from sequencer.protocol.host.peer_messages import DecryptionShares
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.bundle import Bundle, Condition, Equals, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.encrypted_bundle import compute_label, get_declared_gas, unpad
from sequencer.protocol.primitives import Digest, RollupId, ValidatorIndex
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import BoundedDict, Effect, Event
from sequencer.vm.builtin.amm import compute_amount_out, make_reserve_key

MAX_CIPHERTEXTS_TRIED = 16
"""Every received share is tried on this many of the newest ciphertexts."""
VALID_SECONDS = 1_000


@dataclass(frozen=True, slots=True)
class Sandwich:
    """Two trades around a victim's swap.

    The attacker spends `spent` on `bought`, and later sells that for `spent + profit`.
    """

    spent: int
    bought: int
    profit: int


def plan_sandwich(reserve_in: int, reserve_out: int, amount_in: int, min_out: int, funds: int) -> Sandwich | None:
    """Return the largest sandwich that `funds` pay for and that lets the victim's swap commit, if it is profitable."""

    def trade(spent: int) -> tuple[int, int]:
        """Return what the attacker and then the victim receive."""
        bought = compute_amount_out(reserve_in, reserve_out, spent)
        return bought, compute_amount_out(reserve_in + spent, reserve_out - bought, amount_in)

    too_much = bisect_left(range(min(funds, 1 << 62) + 1), True, key=lambda spent: trade(spent)[1] < max(min_out, 1))
    spent = max(too_much - 1, 0)
    bought, received = trade(spent)
    proceeds = compute_amount_out(reserve_out - bought - received, reserve_in + spent + amount_in, bought)
    if proceeds > spent:
        return Sandwich(spent, bought, proceeds - spent)
    return None


@dataclass(slots=True)
class _Target:
    """A ciphertext and the shares of it that the attacker has, by index."""

    ciphertext: Ciphertext
    shares: dict[int, bytes]

    def decrypt(self) -> bytes | None:
        """Return the plaintext, or None if the known shares do not reveal it.

        Fewer shares than the threshold suffice if the sender chose a weak polynomial.
        """
        padded = self.ciphertext.decrypt(self.shares) if self.shares else None
        return None if padded is None else unpad(padded)


class SandwichingValidator(Behaviour):
    """Puts its purchase, the victim's bundle and its sale into its own lane. It fires once for each attempt."""

    name = "sandwiching_validator"
    is_simulated = False  # A sandwich violates no invariant.

    def on_epoch(self) -> None:
        self._seen: dict[Digest, None] = BoundedDict()
        self._targets: dict[Digest, _Target] = {}
        self._next_sequence = 0

    def on_event(self, event: Event) -> bool:
        match event:
            case ItemsSubmitted(_, items) | ItemsGossiped(items):
                # A plaintext that it can already read must not be overtaken by its encrypted bundle (H8).
                return not self._read(items)
            case MessageReceived(_, Batch() as batch):
                self._read(decode_payload(batch.payload))
            case MessageReceived(peer, DecryptionShares(_, _, shares)) if peer in self.peers:
                self._add_shares(self.committee.indices[peer], shares)
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, StoreExecution):  # Block sync also reveals plaintexts.
            self._read(effect.block.plaintexts)
        return (effect,)

    @property
    def _replica(self) -> Replica:
        assert self.node.replica is not None
        return self.node.replica

    def _read(self, items: Iterable[bytes]) -> bool:
        """Attack the new swaps among the items. Return whether one of those attacked was encrypted."""
        has_decrypted = False
        for item in items:
            signed = self.node.config.check_item(item, self.node.config.genesis.item_rules)
            if not isinstance(signed, SignedBundle) or signed.id in self._seen:
                continue
            self._seen[signed.id] = None
            if not signed.bundle.is_encrypted:
                self._attack(signed)
            elif (target := self._make_target(signed.bundle)) is not None:
                self._targets[signed.id] = target
                has_decrypted |= self._try_decrypting(signed.id)
                if len(self._targets) > MAX_CIPHERTEXTS_TRIED:
                    del self._targets[next(iter(self._targets))]
        return has_decrypted

    def _make_target(self, bundle: Bundle) -> _Target | None:
        """Compute this validator's shares without waiting for the bundle to be ordered.

        Return None if the validator can hold no shares, or if no ciphertext is valid for its committee.
        """
        allocation = allocate_shares(self.committee)
        _, keys = self._replica.config.find_member(self.committee)
        if allocation is None or keys is None or keys.decryption_key is None:
            return None
        label = compute_label(bundle, get_declared_gas(bundle))
        for entry in bundle.legs[0].entries:
            if (ciphertext := Ciphertext.verify(entry, label, allocation.recipients)) is not None:
                own = {
                    share_index: ciphertext.create_share(share_index, keys.decryption_key)
                    for share_index in allocation.indices[self.index]
                }
                return _Target(ciphertext, own)
        return None

    def _add_shares(self, validator: ValidatorIndex, shares: bytes) -> None:
        """Match shares to ciphertexts by their proofs, so that it does not matter whether their block is final."""
        if (allocation := allocate_shares(self.committee)) is None:
            return
        for index, start in zip(cycle(allocation.indices[validator]), range(0, len(shares), SHARE_BYTES)):
            share = shares[start : start + SHARE_BYTES]
            for bundle_id, target in reversed(self._targets.items()):
                if index not in target.shares and target.ciphertext.is_valid_share(index, share):
                    target.shares[index] = share
                    self._try_decrypting(bundle_id)
                    break

    def _try_decrypting(self, bundle_id: Digest) -> bool:
        """Return whether the plaintext has become readable and was attacked."""
        if (plaintext := self._targets[bundle_id].decrypt()) is None:
            return False
        del self._targets[bundle_id]
        sequence = self._next_sequence
        self._read((plaintext,))
        return self._next_sequence != sequence

    def _attack(self, victim: SignedBundle) -> None:
        assert self.signer is not None
        account = self.signer.public_key
        for rollup, asset_in, asset_out, amount_in, min_out in _list_swaps(victim.bundle):
            keys = make_reserve_key(asset_in, asset_out), make_reserve_key(asset_out, asset_in)
            reserves = [self._get_amount(rollup, key) for key in keys]
            if victim.bundle.payer == account or not all(reserves):
                continue
            funds = self._get_amount(rollup, make_balance_key(asset_in, account))
            if (plan := plan_sandwich(reserves[0], reserves[1], amount_in, min_out, funds)) is None:
                continue
            # The conditions make the purchase abort if it comes too late, so that a failed attack costs only fees.
            unchanged = tuple(map(Equals, keys, reserves, strict=True))
            buy = self._sign_swap(rollup, (asset_in, asset_out, plan.spent, plan.bought), conditions=unchanged)
            sell = self._sign_swap(rollup, (asset_out, asset_in, plan.bought, 1), deps=(buy.id,))
            for item in (buy, victim, sell):  # The mempool would refuse to replay a plaintext.
                self._replica.add_to_lane(item, self.now)
            self.record_fired()
            return

    def _get_amount(self, rollup: RollupId, key: str) -> int:
        engine = self._replica.engine
        value = engine.state.latest.get_state(rollup).get(key) if rollup in engine.state.latest.local_rollups else None
        return value if isinstance(value, int) else 0

    def _sign_swap(
        self,
        rollup: RollupId,
        arguments: tuple[str, str, int, int],
        conditions: tuple[Condition, ...] = (),
        deps: tuple[Digest, ...] = (),
    ) -> SignedBundle:
        assert self.signer is not None
        account = self.signer.public_key
        network_id = self.node.config.genesis.network_id
        sequence = max(self._next_sequence, self._replica.get_pending_sequence(account, 0))
        self._next_sequence = sequence + 1
        leg = Leg(rollup, account, conditions, (Operation("swap", arguments),), None)
        bundle = Bundle(
            network_id=network_id,
            payer=account,
            nonce_key=0,
            sequence=sequence,
            valid_from=0,
            valid_until=self._replica.engine.state.time_ms // 1_000 + VALID_SECONDS,
            deps=deps,
            legs=(leg,),
        )
        return SignedBundle(bundle, (self.signer.sign(bundle.signing_bytes),))


def _list_swaps(bundle: Bundle) -> Iterator[tuple[RollupId, str, str, int, int]]:
    """Yield the rollup and the arguments of each swap whose arguments are constants."""
    for leg in bundle.legs:
        for operation in leg.operations:
            match operation:
                case Operation("swap", (str(asset_in), str(asset_out), int(amount_in), int(min_out))):
                    yield leg.rollup, asset_in, asset_out, amount_in, min_out
                case _:
                    pass
