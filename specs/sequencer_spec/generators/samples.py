"""A small network and signed objects on it, from which the vectors of objects.md, messages.md and evm.md are built."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from hashlib import sha256
from typing import Any

from sequencer_spec import pvss
from sequencer_spec.encoding import InvalidError, decode, encode
from sequencer_spec.ethereum import (
    MARKER_ADDRESS,
    Authorization,
    EvmTerms,
    Transaction,
    compute_binding,
    get_address,
    sign_transaction,
)
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.signatures import SCHEME, compute_signing_bytes, encode_signers, get_public_key, sign
from sequencer_spec.types.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    VerdictList,
    compute_attestation_signing_bytes,
)
from sequencer_spec.types.bundle import Bundle, Leg, Operation
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.genesis import (
    PROTOCOL_VERSION,
    Genesis,
    GenesisExecutor,
    GenesisValidator,
    Predecessor,
    Rollup,
    RollupKind,
)
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.transfer import Transfer


def fill(byte: int) -> bytes:
    """Return the byte repeated 32 times."""
    return bytes([byte]) * 32


def get_seed(name: str) -> bytes:
    """Return the secret key of a validator, executor or account."""
    return sha256(name.encode()).digest()


def get_key(name: str) -> bytes:
    """Return the Ed25519 public key of a validator, executor or account."""
    return get_public_key(get_seed(name))


def get_decryption_key(validator: int) -> bytes:
    """Return the secret encryption key of the validator with this index."""
    return get_seed(f"v{validator} encryption")


def get_encryption_key(validator: int) -> bytes:
    """Return the public key of `get_decryption_key`."""
    return pvss.combine((int.from_bytes(get_decryption_key(validator)), pvss.G))


def list_executors(prefix: str, count: int) -> tuple[GenesisExecutor, ...]:
    """Return executors whose names consist of the prefix and a letter."""
    names = [prefix + chr(ord("a") + index) for index in range(count)]
    return tuple(GenesisExecutor(name, get_key(name)) for name in names)


def list_validators(*powers: int) -> tuple[GenesisValidator, ...]:
    """Return the validators v0, v1, … with these powers."""
    return tuple(
        GenesisValidator(f"v{index}", get_key(f"v{index}"), power, "", "", "") for index, power in enumerate(powers)
    )


ALICE = get_key("alice")
BOB = get_key("bob")
CAROL = get_key("carol")
ACCOUNT_SEEDS = {get_key(name): get_seed(name) for name in ("alice", "bob", "carol")}
ALPHA, BETA, EXTERNAL, DATA, EVM, OTHER_EVM, GETH = range(1, 8)
GENESIS = Genesis(
    protocol_version=PROTOCOL_VERSION,
    name="vectors",
    time_ms=1_700_000_000_000,
    scheme=SCHEME,
    validators=list_validators(1, 1, 1, 1),
    rollups=(
        Rollup(ALPHA, "alpha", "transfer", RollupKind.EMBEDDED, ()),
        Rollup(BETA, "beta", "amm", RollupKind.EMBEDDED, ()),
        Rollup(EXTERNAL, "gamma", "transfer", RollupKind.EXTERNAL, (), list_executors("gamma-", 3)),
        Rollup(DATA, "blobs", "data", RollupKind.EMBEDDED, ()),
        Rollup(5, "delta", "key_value", RollupKind.EMBEDDED, ()),
        Rollup(6, "epsilon", "key_value", RollupKind.EMBEDDED, ()),
        Rollup(7, "zeta", "key_value", RollupKind.EXTERNAL, (), list_executors("zeta-", 1)),
    ),
    fee_balances=(),
    parameters=Parameters(),
)
"""A core network."""
EVM_GENESIS = replace(
    GENESIS,
    rollups=(
        *GENESIS.rollups[:DATA],
        Rollup(EVM, "one", "evm", RollupKind.EMBEDDED, (), chain_id=901),
        Rollup(OTHER_EVM, "two", "evm", RollupKind.EMBEDDED, (), chain_id=902),
        GENESIS.rollups[-1],
    ),
)
"""The same network with EVM rollups in place of delta and epsilon."""
GETH_GENESIS = replace(
    GENESIS,
    rollups=(
        *EVM_GENESIS.rollups[:-1],
        Rollup(
            id=GETH,
            name="geth",
            vm="geth",
            kind=RollupKind.EXTERNAL,
            state=(),
            executors=list_executors("geth-", 1),
            chain_id=903,
            gas_per_second=10**7,
        ),
    ),
)
"""The network with EVM rollups, and with a geth rollup in place of zeta."""
SMALL_GENESIS = replace(GENESIS, rollups=GENESIS.rollups[:1])
TRANSFER = Transfer(
    source=ALPHA,
    destination=BETA,
    asset="usd",
    sender=ALICE,
    to=BOB,
    amount=5,
    bundle_id=fill(0x33),
    leg=0,
    operation=0,
)


KNOWN_EPOCHS = (
    "The genesis defines the committees of epochs 0 and 1 (E1), so only a later epoch is unknown and invalid."
)
"""Part of the description of each handler that verifies a file."""


def make_continuation(genesis: Genesis, epoch: int = 0, height: int = 2, is_closing: bool = False) -> Genesis:
    """Return a genesis with the same fields that continues an arbitrary block at the genesis time."""
    last = Commitment(
        genesis_hash=genesis.hash,
        epoch=epoch,
        height=height,
        block_digest=fill(1),
        time_ms=genesis.time_ms,
        parent=fill(2),
        validators_hash=fill(3),
        batch_root=fill(4),
        pending_root=fill(5),
        outcome_root=fill(6),
        exec_root=fill(7),
        next_validators_hash=fill(8),
        claims_root=fill(1 if is_closing else 0),
    )
    retired = genesis.committee.validators[:1]
    predecessor = Predecessor(
        commitment=last,
        committees=(retired, retired),
        first_founder_id=20,
        network_id=genesis.hash,
        first_time_ms=5,
        first_parameters=genesis.parameters,
        is_recovery=True,
    )
    return replace(genesis, predecessor=predecessor)


def add_encryption(genesis: Genesis) -> Genesis:
    """Return the genesis with an encryption key for each validator."""
    validators = tuple(
        replace(validator, encryption_key=get_encryption_key(index))
        for index, validator in enumerate(genesis.validators)
    )
    return replace(genesis, validators=validators)


def make_leg(rollup: int = ALPHA, *operations: Operation, **changes: Any) -> Leg:
    """Return a leg of Alice, which transfers 5 usd to Bob unless operations are given."""
    return replace(Leg(rollup, ALICE, (), operations or (Operation("transfer", ("usd", BOB, 5)),), None), **changes)


def make_bundle(*legs: Leg, **changes: Any) -> Bundle:
    """Return a bundle that Alice pays for."""
    bundle = Bundle(
        network_id=GENESIS.network_id,
        payer=ALICE,
        nonce_key=0,
        sequence=0,
        valid_from=1,
        valid_until=2**32 - 1,
        deps=(),
        legs=legs or (make_leg(),),
    )
    return replace(bundle, **changes)


def sign_bundle(bundle: Bundle) -> SignedBundle:
    """Return the bundle with the signatures of all its signers."""
    return SignedBundle(bundle, tuple(sign(ACCOUNT_SEEDS[signer], bundle.signing_bytes) for signer in bundle.signers))


def sign_digest(
    signer: int, kind: int, number: int, digest: bytes, epoch: int = 0, genesis: Genesis = GENESIS
) -> bytes:
    """Return a validator's protocol signature."""
    return sign(get_seed(f"v{signer}"), compute_signing_bytes(genesis.hash, epoch, kind, number, digest))


def sign_quorum(
    kind: int, number: int, digest: bytes, signers: Iterable[int] = (0, 1, 3), **options: Any
) -> tuple[bytes, tuple[bytes, ...]]:
    """Return the bitmap and the signatures of a certificate. The options are those of `sign_digest`."""
    return encode_signers(signers), tuple(sign_digest(signer, kind, number, digest, **options) for signer in signers)


def make_list(*verdicts: BundleVerdict) -> VerdictList:
    """Return the first revision of a list on block 1."""
    return VerdictList(verdicts[0].rollup, height=1, group=0, revision=0, verdicts=verdicts)


def certify(attestation: Attestation, signers: tuple[int, ...] = (0, 2)) -> ExecutorCertificate:
    """Return a certificate by executors of the rollup gamma."""
    message = compute_attestation_signing_bytes(GENESIS.hash, attestation)
    seeds = [get_seed("gamma-" + chr(ord("a") + signer)) for signer in signers]
    return ExecutorCertificate(attestation, signers, tuple(sign(seed, message) for seed in seeds))


def make_transaction(sender: str = "alice", **changes: Any) -> Transaction:
    """Return an unsigned ether transfer on chain 901."""
    transfer = Transaction(chain_id=901, gas=50_000, to=b"\xbb" * 20, value=7, sender=get_address(get_seed(sender)))
    return replace(transfer, **changes)


def authorize(
    authority: str = "bob", nonce: int = 0, address: bytes = b"\xcc" * 20, chain_id: int = 901
) -> Authorization:
    """Return a signed authorization (EIP-7702)."""
    return Authorization(chain_id, address, nonce).sign(get_seed(authority))


def make_delegation(*authorizations: Authorization, **changes: Any) -> Transaction:
    """Return an unsigned transfer of type 4."""
    return make_transaction(**{"type": 4, "gas": 200_000, "authorizations": authorizations, **changes})


def sign_as_sender(transaction: Transaction) -> Transaction:
    """Sign a result of `make_transaction`."""
    seeds = {get_address(seed): seed for seed in ACCOUNT_SEEDS.values()}
    return sign_transaction(transaction, seeds[transaction.sender])


def bind(terms: EvmTerms, *legs: Transaction, network_id: bytes = EVM_GENESIS.network_id) -> list[Transaction]:
    """Add the marker to each leg and sign it (A30)."""
    marker = (MARKER_ADDRESS, (compute_binding(network_id, terms, legs),))
    return [sign_as_sender(replace(leg, access_list=(*leg.access_list, marker))) for leg in legs]


def to_wire(value: object) -> str:
    """Return the JSON form of a wire object. Bytes count as already encoded."""
    return to_hex(value if isinstance(value, bytes) else encode(value))


def read_genesis(given: Json) -> Genesis:
    """Return the `genesis` of an input."""
    genesis: Genesis = decode(from_hex(given["genesis"]), Genesis)
    return genesis


def report_validity(describe: Callable[[Json], Json]) -> Callable[[Json], Json]:
    """Return a handler that adds "valid" to the output of `describe`, which raises `InvalidError` for invalid input."""

    def run(given: Json) -> Json:
        try:
            return {"valid": True, **describe(given)}
        except InvalidError:
            return {"valid": False}

    return run


def forge_certificate(certificate: Any) -> Any:
    """Return a certificate whose last signature is a copy of its first."""
    return replace(certificate, signatures=(*certificate.signatures[:-1], certificate.signatures[0]))
