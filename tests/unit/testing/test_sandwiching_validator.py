"""The sandwiching validator attacks whatever it can read, so its failure against encrypted swaps is meaningful."""

from dataclasses import replace

import pytest
from msgspec import structs

from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.crypto.pvss import Ciphertext
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.host.effects import PersistBatch
from sequencer.protocol.host.events import Event, ItemsSubmitted, MessageReceived, TimerFired
from sequencer.protocol.host.peer_messages import DecryptionShares
from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.encrypted_bundle import compute_label
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Instant
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine.core import ByzantineCore
from sequencer.testing.byzantine.sandwiching_validator import SandwichingValidator, plan_sandwich
from sequencer.vm.builtin.amm import compute_amount_out
from tests.support.core.encryption import DecryptingHarness, add_encryption_keys, get_decryption_key
from tests.support.core.execution import ALICE, BALANCE, BETA, RESERVE, VALIDATORS, make_genesis, make_leg

ATTACKER = VALIDATORS[0]
AMOUNT = 20_000
QUOTE = compute_amount_out(RESERVE, RESERVE, AMOUNT)
MIN_OUT = QUOTE * 99 // 100


class Scene:
    """Validator 0 attacks a swap by Alice. The harness executes whatever order a test chooses."""

    def __init__(self, power: int = 1) -> None:
        genesis = add_encryption_keys(make_genesis((ALICE, ATTACKER.public_key)))
        first, *others = genesis.validators
        self.genesis = replace(genesis, validators=(structs.replace(first, power=power), *others))
        self.harness = DecryptingHarness(self.genesis)
        self.swap = self.harness.make_bundle(make_leg(BETA, Operation("swap", ("USD", "ETH", AMOUNT, MIN_OUT))))
        self.encrypted = self.harness.encrypt(self.swap)
        keys = PrivateKeys(ATTACKER, decryption_key=get_decryption_key(0))
        config = ReplicaConfig(
            self.genesis,
            (keys,),
            verify_ed25519,
            is_rollback_checked=False,
            cached_check=lambda item, _: self._check(item),
        )
        self.core = ByzantineCore(Replica(config), [SandwichingValidator], frozenset())
        self.core.start(Instant(0, self.genesis.time_ms))

    def _check(self, item: bytes) -> SignedBundle:
        checked = check_item(item, self.genesis.item_rules, lambda *_: True)
        assert isinstance(checked, SignedBundle)
        return checked

    def handle(self, event: Event) -> list[tuple[bytes, SignedBundle]]:
        """Return the items that the attacker puts into its lane. The mempool's own checks never complete."""
        now = Instant(1, self.genesis.time_ms + 1)
        effects = self.core.handle(event, now) + self.core.replica.handle(TimerFired(), now)
        batches = [each.batch for each in effects if isinstance(each, PersistBatch)]
        return [(item, self._check(item)) for batch in batches for item in decode_payload(batch.payload)]

    def leak_share(self, validator: int) -> list[tuple[bytes, SignedBundle]]:
        entry = self.encrypted.legs[0].entries[0]
        label = compute_label(self.encrypted, 0)
        ciphertext = Ciphertext.verify(entry, label, self.harness.recipients)
        assert ciphertext is not None
        shares = ciphertext.create_share(validator, get_decryption_key(validator))
        return self.handle(MessageReceived(validator, DecryptionShares(0, 1, shares)))

    def get_gains(self) -> tuple[int, int]:
        """Return the attacker's profit and the victim's output."""
        balances = [(ATTACKER.public_key, "USD"), (ATTACKER.public_key, "ETH"), (ALICE, "ETH")]
        usd, eth, received = (int(self.harness.get_balance(BETA, *each) or 0) - BALANCE for each in balances)
        assert eth == 0
        return usd, received


@pytest.mark.parametrize(("power", "is_encrypted"), [(1, False), (100, True)])
def test_swap_that_the_attacker_can_read_by_itself_is_sandwiched(power: int, is_encrypted: bool) -> None:
    scene = Scene(power)
    item, _ = scene.harness.check(scene.encrypted if is_encrypted else scene.swap)

    scene.harness.execute_items(scene.handle(ItemsSubmitted(1, (item,))))

    profit, received = scene.get_gains()
    assert profit > 0
    assert received == MIN_OUT


@pytest.mark.parametrize("is_ordered", [False, True])
def test_H7_threshold_of_shares_is_profitable_only_before_the_encrypted_bundle_is_ordered(is_ordered: bool) -> None:
    scene = Scene()
    encrypted = scene.harness.check(scene.encrypted)
    assert scene.handle(ItemsSubmitted(1, (encrypted[0],))) == scene.leak_share(1) == []

    attack = scene.leak_share(2)
    if is_ordered:
        scene.harness.execute_items([encrypted])
    statuses = [result.status for result in scene.harness.execute_items(attack).results]

    profit, received = scene.get_gains()
    if is_ordered:
        assert (statuses, profit, received) == ([Status.ABORT, Status.INADMISSIBLE, Status.ABORT], 0, QUOTE)
    else:
        assert (statuses, profit > 0, received) == ([Status.COMMIT] * 3, True, MIN_OUT)


@pytest.mark.parametrize(
    ("amount", "min_out", "funds"),
    [(AMOUNT, QUOTE, BALANCE), (AMOUNT, QUOTE + 1, BALANCE), (AMOUNT, 1, 0), (10, 1, BALANCE)],
)
def test_swap_without_slack_or_worth_less_than_the_pool_fees_is_left_alone(
    amount: int, min_out: int, funds: int
) -> None:
    assert plan_sandwich(RESERVE, RESERVE, amount, min_out, funds) is None
