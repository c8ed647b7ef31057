"""A log under construction, which the specification executes as it grows."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.draws.logs.network import USER_NAMES, Feature, draw_genesis
from sequencer_spec.draws.logs.programs import run_code
from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.encoding import U32_MAX, U64_MAX
from sequencer_spec.execution.block import end_block
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.execution.evm.transactions import CodeResult
from sequencer_spec.generators.case import Json, to_hex
from sequencer_spec.generators.code_results import record_results, render_results
from sequencer_spec.generators.encrypted_bundles import record_shares
from sequencer_spec.generators.execution.run import Chain
from sequencer_spec.generators.execution.scenario import leg
from sequencer_spec.generators.samples import get_key, get_seed, to_wire
from sequencer_spec.signatures import sign
from sequencer_spec.types.attestation import VerdictList
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.bundle import Bundle, Leg, Operation
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Address, Digest, RollupId


class Log:
    """The blocks so far, the state that they produce, and the keys of everyone who acts in them."""

    def __init__(self, rng: Sampler, features: Feature) -> None:
        self.rng = rng
        self.features = features
        self.mistake_rate = rng.choice((0.005, 0.01, 0.02, 0.06))
        self.first_genesis = draw_genesis(rng, features)
        self.genesis = self.first_genesis
        """The genesis of the latest upgrade, which lacks the registered rollups."""
        self.code_results: dict[Digest, CodeResult] = {}
        self.chain = Chain(self.genesis, run_code=record_results(self.code_results, run_code))
        self.state = self.chain.state
        self.blocks: list[Json] = []
        self.headers: list[BlockHeader] = []
        """The header of every block, including the empty ones that `blocks` omits."""
        self.items: list[bytes] = []
        self.bundle_ids: list[Digest] = []
        self.unapplied: list[tuple[bytes, str]] = []
        """The items that have been drawn but are not yet in the block, each with a comment."""
        self.uploads: list[tuple[Address, bytes, int]] = []
        """The account, the content and the number of sent bytes of each unfinished upload."""
        self.system_operations: list[tuple[Address, Operation]] = []
        """The payer and the operation of each call of `add_system_item`."""
        self.silent_rollups: set[RollupId] = set()
        """The external rollups whose executors currently certify no verdicts."""
        self.overdrafts: set[Digest] = set()
        """The bundles on which executors certify YES whatever the result."""
        self.early_lists: list[VerdictList] = []
        """The early lists that executors have signed, which anybody can replay."""
        self.key_names: dict[bytes, str] = {}
        """The name from which each public key derives."""
        self._unapplied_counts: Counter[tuple[Address, int]] = Counter()
        external = [rollup for rollup in self.genesis.rollups if rollup.executors]
        self.executes = rng.choice(external).id if external and Feature.EXECUTOR in features else None
        validators = [validator.name for validator in self.genesis.validators]
        executors = [executor.name for rollup in external for executor in rollup.executors]
        for name in (*USER_NAMES, *validators, *executors):
            self.add_key(name)

    def to_input(self) -> Json:
        """Return the input of a handler."""
        given = {"genesis": to_wire(self.first_genesis), "blocks": self.blocks, **render_results(self.code_results)}
        if self.executes is not None:
            given["executes"] = self.executes
        return given

    def errs(self) -> bool:
        """Decide whether the author of an item makes a mistake at this point."""
        return self.rng.chance(self.mistake_rate)

    def draw_off_by_one(self) -> int:
        """Return the error in a number, which is 1 if its author makes a mistake and otherwise 0."""
        return 1 if self.errs() else 0

    def add_key(self, name: str) -> bytes:
        """Return the public key with this name, and remember how to sign with it."""
        key = get_key(name)
        self.key_names[key] = name
        return key

    def sign(self, key: bytes, message: bytes) -> bytes:
        """Sign for a public key that `add_key` has returned."""
        return sign(get_seed(self.key_names[key]), message)

    def make_bundle(self, payer: Address, legs: Sequence[Leg] = ()) -> Bundle:
        """Return a bundle that usually has the payer's next sequence number and is valid in this block."""
        rng = self.rng
        nonce_key = rng.choice((0, 0, 0, 1, 15))
        sequence = self.state.sequences.get((payer, nonce_key), 0) + self._unapplied_counts[payer, nonce_key]
        self._unapplied_counts[payer, nonce_key] += 1
        bundle = Bundle(
            network_id=self.genesis.network_id,
            payer=payer,
            nonce_key=nonce_key,
            sequence=rng.near(sequence) if self.errs() else sequence,
            valid_from=rng.near(self.state.height) if self.errs() else 1,
            valid_until=rng.near(self.state.block.time_ms // 1_000) if self.errs() else U64_MAX,
            deps=(),
            legs=tuple(legs),
            max_price=rng.choice((1, 2, 3)) if rng.chance(0.25) else rng.integer(1, U32_MAX),
        )
        if Feature.INBOX in self.features and self.errs():
            return replace(bundle, valid_from=U64_MAX)  # Such a bundle can only be forced (B8).
        return bundle

    def sign_bundle(self, bundle: Bundle) -> bytes:
        """Return the item of a bundle, on which later bundles may then depend."""
        self.bundle_ids.append(bundle.id)
        return SignedBundle(bundle, tuple(self.sign(key, bundle.signing_bytes) for key in bundle.signers)).item_bytes

    def add(self, item: bytes, text: str) -> None:
        """Add an item, which takes effect at the next call of `apply`."""
        self.unapplied.append((item, text))

    def add_bundle(self, bundle: Bundle) -> None:
        """Sign a bundle and add it, with a comment that lists its operations."""
        legs = []
        for part in bundle.legs:
            names = " ".join(operation.name for operation in part.operations)
            legs.append(f"[{names}] on {part.rollup}")
        text = f"bundle {to_hex(bundle.id[:4])} of {self.key_names[bundle.payer]}: {', '.join(legs)}"
        self.add(self.sign_bundle(bundle), text)

    def add_system_item(self, payer: Address, operation: Operation, entries: Sequence[bytes] = ()) -> None:
        """Add a bundle with one system operation, which occasionally has an argument too few or too many."""
        self.system_operations.append((payer, operation))
        if self.errs():
            arguments = self.rng.choice((operation.arguments[:-1], (*operation.arguments, 1)))
            operation = replace(operation, arguments=arguments)
        self.add_bundle(self.make_bundle(payer, [leg(SYSTEM_NAMESPACE, operation, signer=payer, entries=entries)]))

    def apply(self) -> None:
        """Put the unapplied items into the open block and execute them.

        Encrypted bundles and controls affect the items before them, so they must be in a block's first call.
        """
        items = [item for item, _ in self.unapplied]
        self.blocks[-1]["items"] += [{"text": text, "bytes": to_hex(item)} for item, text in self.unapplied]
        self.items += items
        self.unapplied = []
        self._unapplied_counts.clear()
        self.chain.apply(items, record_shares(self.blocks[-1], self._release_shares))

    def end_block(self) -> None:
        """End the open block. Its commitment is expensive, and only an upgrade needs it."""
        self.headers.append(self.chain.header)
        if Feature.UPGRADES in self.features:
            self.chain.finish([])
        else:
            end_block(self.state)

    def _release_shares(self, decryption: Decryption) -> list[ValidatorShares]:
        """Return the shares of just enough validators, in any order."""
        if decryption.allocation is None or not decryption.ciphertexts:
            return []
        released = []
        missing = decryption.allocation.recipients.threshold
        for index, validator in self.rng.shuffled(list(enumerate(self.state.committee.validators))):
            count = len(decryption.allocation.list_indices(index))
            if missing > 0 and count > 0:
                secret_key = get_seed(f"{self.key_names[validator.public_key]} encryption")
                released.append(decryption.release(index, secret_key))
                missing -= count
        return released
