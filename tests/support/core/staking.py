"""Runs staking operations on the engine and on the executable specification, and compares them after every block."""

from collections.abc import Collection
from dataclasses import dataclass, replace
from hashlib import sha256

from sequencer.execution.engine.startup import start_engine
from sequencer.execution.extensions.staking.ledger import Stake, read_stake
from sequencer.execution.extensions.staking.service import Service, read_service
from sequencer.protocol.chain.block import FLAG_CLOSING
from sequencer.protocol.chain.evidence import SIGNATURE_KINDS, EvidenceKind
from sequencer.protocol.chain.genesis import Genesis, GenesisValidator
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.chain.staking import Registration, make_registration
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.bundle import Argument, Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.accusation import Accusation, ConsensusOffence, Offence, SignedHash
from sequencer.protocol.items.item import check_item
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.signing import compute_signing_bytes
from sequencer.testing.simulation.reference import ReferenceInterpreter
from tests.support.core.execution import make_child, make_genesis

UNIT = 1_000_000
EPOCH_MS = 1_000
UNBONDING_MS = 5_000
L1 = L1Config(31_337, b"\7" * 20)


def make_seed(name: str) -> bytes:
    """Return the 32 secret bytes of the key with this name."""
    return sha256(name.encode()).digest()


def make_signer(name: str) -> Ed25519Signer:
    """Return the Ed25519 key with this name."""
    return Ed25519Signer(make_seed(name))


def get_account(owner: int) -> Address:
    """Return the address of the funded account with this number."""
    return make_signer(f"account {owner}").public_key


@dataclass(frozen=True)
class KeyNames:
    """The names from which a validator's keys are derived."""

    consensus: str
    l1: str
    hosts: tuple[str, str, str]

    @classmethod
    def of(cls, name: str) -> KeyNames:
        """Derive the names of all keys from one name."""
        return cls(name, name, (f"{name} votes", f"{name} data", f"{name} open"))

    def register(self, network_id: bytes, owner: int, name: str = "", address: str = "") -> Registration:
        """Return the registration of these keys for an account, by default under the name `v<owner>`."""
        keys = PrivateKeys(make_signer(self.consensus), make_seed(self.l1), make_seed(f"{self.l1} decryption"))
        hosts = [make_signer(host) for host in self.hosts]
        return make_registration(network_id, get_account(owner), name or f"v{owner}", keys, hosts, address)


def make_staking_genesis(
    powers: tuple[int, ...] = (1, 1, 1, 1), accounts: int = 10, l1: L1Config | None = None, jail_min_views: int = 4
) -> Genesis:
    """Return a genesis in which account i owns the validator "v<i>", whose keys are `KeyNames.of("v<i>")`."""
    validators = []
    for index, power in enumerate(powers):
        registration = KeyNames.of(f"v{index}").register(bytes(32), index)
        votes, data, open_host = registration.peer_ids
        validator = GenesisValidator(
            name=registration.name,
            public_key=registration.public_key,
            power=power,
            votes=votes,
            data=data,
            open=open_host,
            account=get_account(index),
            l1_address=get_address(make_seed(f"v{index}")),
            encryption_key=registration.encryption_key,
        )
        validators.append(validator)
    genesis = make_genesis([get_account(owner) for owner in range(accounts)], fee_balance=10_000 * UNIT)
    parameters = Parameters(
        epoch_ms=EPOCH_MS, unbonding_ms=UNBONDING_MS, stake_unit=UNIT, jail_min_views=jail_min_views
    )
    rollups = genesis.rollups[2:]
    genesis = replace(genesis, validators=tuple(validators), rollups=rollups, parameters=parameters)
    return replace(genesis, l1=l1, allowed_validators=None)


def make_offence(genesis: Genesis, key: str, epoch: int, kind: int = 1) -> ConsensusOffence:
    """Return a real equivocation by the consensus key with this name."""
    signer = make_signer(key)
    halves = []
    for signature_kind, digest in zip(SIGNATURE_KINDS[EvidenceKind(kind)], (bytes(32), b"\1" * 32), strict=True):
        message = compute_signing_bytes(genesis.network_id, epoch, signature_kind, 7, digest)
        halves.append(SignedHash(digest, signer.sign(message)))
    return ConsensusOffence(signer.public_key, kind, epoch, 7, *halves)


class StakingChain:
    """Each operation runs in its own block and returns its revert code or rejection, which is empty on success."""

    def __init__(self, genesis: Genesis | None = None) -> None:
        self.genesis = genesis or make_staking_genesis()
        self.engine = start_engine(self.genesis)
        self.reference = ReferenceInterpreter(self.genesis)
        self._supply = self._sum_supply()

    @property
    def epoch(self) -> int:
        """The epoch of the next block."""
        header = self.engine.state.header
        return header.epoch + 1 if header.is_closing else header.epoch

    def _sum_supply(self) -> int:
        """Return the sum of deposited, burned and staked tokens, after checking that the stakes add up."""
        state = dict(self.engine.state.latest.get_state(SYSTEM_NAMESPACE).get_entries())
        accounts = [bytes.fromhex(key.removeprefix("stake/")) for key in state if key.startswith("stake/")]
        stakes = [read_stake(state.get, account) for account in accounts]
        assert state.get("staked", 0) == sum(stake.bonded + stake.unbonding for stake in stakes)
        return sum(int(value) for key, value in state.items() if key.split("/")[0] in ("deposit", "burned", "staked"))

    def execute(
        self, *items: bytes, step_ms: int = 1, is_closing: bool = False, offline: Collection[str] = ()
    ) -> list[str]:
        """Execute a block. It skips the next views if validators with the names in `offline` lead them."""
        engine = self.engine
        committee = engine.state.committees.get_committee(self.epoch)
        header = make_child(engine.state.header.get_base(committee.size), step_ms)
        while committee.validators[committee.get_leader(header.view)].name in offline:
            header = replace(header, view=header.view + 1)
        if is_closing:
            header = replace(header, flags=FLAG_CLOSING)
        checked = [(item, check_item(item, self.genesis.item_rules, verify_ed25519)) for item in items]
        engine.begin(header, checked)
        while not engine.step(256):
            pass
        results = engine.finish().results
        assert results == self.reference.apply(header, checked)
        assert dict(engine.state.latest.get_state(SYSTEM_NAMESPACE).get_entries()) == self.reference.system_state
        assert self._sum_supply() == self._supply
        return [result.reason.removeprefix("NO:system:").partition("@")[0] for result in results]

    def make_item(self, owner: int, name: str, *arguments: Argument) -> bytes:
        """Return a signed system item."""
        account = get_account(owner)
        leg = Leg(SYSTEM_NAMESPACE, account, (), (Operation(name, arguments),), None)
        sequence = self.engine.admission.get_sequence(account, 0)
        bundle = Bundle(
            network_id=self.genesis.network_id,
            payer=account,
            nonce_key=0,
            sequence=sequence,
            valid_from=0,
            valid_until=2**40,
            deps=(),
            legs=(leg,),
        )
        return SignedBundle(bundle, (make_signer(f"account {owner}").sign(bundle.signing_bytes),)).item_bytes

    def run(self, owner: int, name: str, *arguments: Argument) -> str:
        """Execute one system operation of an account."""
        return self.execute(self.make_item(owner, name, *arguments))[0]

    def set_keys(self, owner: int, keys: KeyNames, name: str = "", address: str = "") -> str:
        """Register validator keys for an account."""
        return self.run(owner, "set_keys", encode(keys.register(self.genesis.network_id, owner, name, address)))

    def join(self, owner: int, units: int = 1) -> None:
        """Make an account a candidate by bonding `units` of stake and registering its keys."""
        assert self.run(owner, "bond", units * UNIT) == ""
        assert self.set_keys(owner, KeyNames.of(f"v{owner}")) == ""

    def accuse(self, offence: Offence, accuser: int = 9) -> str:
        """Order an unsigned accusation."""
        return self.execute(Accusation(get_account(accuser), offence).item_bytes)[0]

    def close_epochs(self, count: int = 1, epoch_ms: int = EPOCH_MS) -> dict[str, int]:
        """End `count` epochs, and return the powers by name in the committee that the last one elected."""
        for _ in range(count):
            self.execute(step_ms=epoch_ms, is_closing=True)
        return {
            validator.name: validator.power
            for validator in self.engine.state.committees.get_committee(self.epoch + 1).validators
        }

    def serve_epochs(self, count: int = 1, offline: Collection[str] = (), blocks: int = 12) -> dict[str, int]:
        """Like `close_epochs`, but with so many blocks per epoch that each validator with a fair share leads."""
        for _ in range(count):
            for _ in range(blocks - 1):
                self.execute(offline=offline)
            self.execute(step_ms=EPOCH_MS, is_closing=True, offline=offline)
        return self.close_epochs(0)

    def get_service(self, owner: int) -> Service:
        """Return the record that decides whether an account's validator is jailed."""
        return read_service(self.engine.state.system.get, get_account(owner))

    def get_stake(self, owner: int) -> Stake:
        """Return an account's bonded and unbonding stake."""
        return read_stake(self.engine.state.system.get, get_account(owner))

    def get_balance(self, owner: int) -> int:
        """Return an account's fee balance."""
        return self.engine.state.system.get_fee_balance(get_account(owner))
