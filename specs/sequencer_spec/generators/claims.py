"""Vectors for the claims of an epoch, their sum trees and solvency proofs (claims.md)."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.claims import (
    Claim,
    ClaimKind,
    ClaimProof,
    Sibling,
    SumNode,
    compute_claim_id,
    compute_sum_root,
    encode_asset_entry,
    list_in_tree_order,
)
from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.ethereum import DELEGATION_PREFIX
from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS, assign_claims
from sequencer_spec.execution.vm import State
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.proofs import SINGLE_PATH, add_longer_chains
from sequencer_spec.generators.samples import ALICE, ALPHA, BETA, BOB, EVM, EXTERNAL, TRANSFER, fill, to_wire
from sequencer_spec.generators.variants import list_tamperings, name_positions, put
from sequencer_spec.l1_messages import make_message_key
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.proofs import CertifiedChain, KeyProof, SolvencyProof, verify_file
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.state_tree import TreeProof, compute_state_root
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, ExecutionEntry
from sequencer_spec.types.genesis import Genesis, Plugin, Rollup, RollupKind
from sequencer_spec.types.l1 import L1Config
from sequencer_spec.types.transfer import Transfer

PLUGIN = 8
PAYEE, RECOVERY, WALLET = (bytes([byte]) * 20 for byte in (0xA1, 0xEC, 0xE0))
ALICE_USD = f"balance/usd/{ALICE.hex()}"
BOB_USD = f"balance/usd/{BOB.hex()}"
BOB_ETHER = f"balance/eth/{BOB.hex()}"
BOB_EXIT: State = {f"exit/{BOB.hex()}": PAYEE}
SYSTEM = 0
"""The namespace of the system state."""


def _make_genesis(*further: Rollup, has_l1: bool = False) -> Genesis:
    """Return a network with 100 usd, all on alpha. Only beta lacks a recovery address."""
    base = samples.GENESIS
    rollups = [
        replace(rollup, recovery_address=b"" if rollup.id == BETA else RECOVERY)
        for rollup in (*base.rollups[: samples.DATA], *further)
    ]
    rollups[0] = replace(rollups[0], state=((ALICE_USD, 100),))
    validators = tuple(
        replace(validator, l1_address=bytes([index + 1]) * 20) for index, validator in enumerate(base.validators)
    )
    return replace(base, validators=validators, rollups=tuple(rollups), l1=L1Config(1, PAYEE) if has_l1 else None)


GENESIS = _make_genesis()
_EVM_ROLLUP = samples.EVM_GENESIS.get_rollup(EVM)
_PLUGIN_ROLLUP = Rollup(PLUGIN, "shop", "shop", RollupKind.EMBEDDED, (), plugin=Plugin(version="1", has_balances=True))
_WITH_L1 = _make_genesis(has_l1=True)
_WITH_L1_AND_EVM = _make_genesis(_EVM_ROLLUP, has_l1=True)


def _assign(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    states: dict[int, State] = {namespace: {} for namespace in (0, *(rollup.id for rollup in genesis.rollups))}
    for namespace, state in given["states"].items():
        states[int(namespace)] = {key: from_hex(text) if text[:2] == "0x" else int(text) for key, text in state.items()}
    deliveries = [decode(from_hex(transfer), Transfer) for transfer in given["deliveries"]]
    assignment = assign_claims(genesis, states[0], states, deliveries)
    claims = {asset: [*map(to_wire, list_in_tree_order(claims))] for asset, claims in assignment.claims.items()}
    roots = {"claims_root": to_hex(assignment.root), "index_root": to_hex(compute_state_root(assignment.claim_index))}
    return {"solvent": assignment.is_solvent, "claims": claims, **roots}


def _make_account(wei: int, code: bytes = b"") -> bytes:
    return bytes(8) + wei.to_bytes(32) + keccak(code)


def _case(
    name: str,
    *,
    rules: str,
    states: Mapping[int, State],
    deliveries: Sequence[Transfer] = (),
    genesis: Genesis = GENESIS,
    is_solvent: bool = True,
) -> Case:
    """Return a case of `claims`. `states` are changes to the states at height 0, in which zero deletes a key."""
    initial: dict[int, State] = {SYSTEM: {"reserve/1/usd": 100}, ALPHA: {ALICE_USD: 100}}
    rendered = {}
    for namespace in sorted({*initial, *states}):
        state = initial.get(namespace, {}) | states.get(namespace, {})
        rendered[str(namespace)] = {
            key: to_hex(value) if isinstance(value, bytes) else str(value) for key, value in state.items() if value
        }
    given = {"genesis": to_wire(genesis), "states": rendered, "deliveries": [*map(to_wire, deliveries)]}
    assert _assign(given)["solvent"] == is_solvent, name
    return Case(name, rules, given, is_negative=not is_solvent)


def _deposit(rollup: int, *, gwei: int) -> State:
    """Return the system keys that record a deposit of ether to a rollup."""
    return {"ether_deposited": gwei, f"reserve/{rollup}/eth": gwei}


def _make_evm_state() -> State:
    """Return an EVM state with a balance of 7 gwei, a withdrawal of 5 gwei, and entries that give no claim."""
    return {
        f"a/{WALLET.hex()}": _make_account(7 * GWEI + 999),
        f"a/{PAYEE.hex()}": _make_account(GWEI - 1),
        f"a/{bytes(20).hex()}": _make_account(2 * GWEI),
        f"a/{WITHDRAWALS_ADDRESS.hex()}": _make_account(5 * GWEI, b"\0"),
        f"s/{WITHDRAWALS_ADDRESS.hex()}/{PAYEE.hex():0>64}": (5 * GWEI).to_bytes(5),
        f"s/{WITHDRAWALS_ADDRESS.hex()}/{2**160:064x}": GWEI.to_bytes(4),
        f"s/{WALLET.hex()}/{PAYEE.hex():0>64}": GWEI.to_bytes(4),
    }


def _list_assignments() -> Iterator[Case]:
    yield _case("A balance of the genesis is a claim", rules="S1.1 S1.2 S2.1 S5.1 S5.2 S11.1", states={})
    yield _case(
        "With an L1, ether has an empty tree before any deposit",
        rules="S1.1 S1.2 S4.5 S5.1 S5.2",
        states={},
        genesis=_WITH_L1,
    )
    yield _case(
        "Without an L1, only the assets of the genesis have trees",
        rules="S2b.1 S5.2",
        states={EVM: _make_evm_state()},
        genesis=_make_genesis(_EVM_ROLLUP),
    )
    yield from _list_payee_cases()
    yield from _list_transit_cases()
    yield from _list_vm_cases()
    yield from _list_insolvent_cases()


def _list_payee_cases() -> Iterator[Case]:
    """Yield cases that show to whom a balance is payable."""
    holders: State = {f"balance/eth/{fill(number).hex()}": 1 for number in range(20)}
    yield _case(
        "Ether is payable to the exit address, or else to the recovery address",
        rules="S2.1 S2.2 S4.7 S11.1",
        states={SYSTEM: BOB_EXIT | _deposit(ALPHA, gwei=24), ALPHA: {BOB_ETHER: 4, **holders}},
        genesis=_WITH_L1,
    )
    yield _case(
        "An exit address does not apply to other assets",
        rules="S2.1 S2.2 S4.1",
        states={SYSTEM: BOB_EXIT, ALPHA: {ALICE_USD: 60, BOB_USD: 40}},
        genesis=_WITH_L1,
    )
    yield _case(
        "Without a recovery address, a pool and an unregistered balance have the zero payee",
        rules="S2.3 S3.1",
        states={
            SYSTEM: {"reserve/1/usd": 0, "reserve/2/usd": 100},
            ALPHA: {ALICE_USD: 0},
            BETA: {BOB_USD: 30, "pool/a-usd/usd": 70},
        },
    )


def _list_transit_cases() -> Iterator[Case]:
    """Yield cases with amounts that are on their way to a rollup or to the L1."""
    sent: State = {ALICE_USD: 95}
    admitted: State = {"reserve/1/usd": 95, "in_transit/usd": 5}
    queued: State = admitted | {f"transfer/{BETA}/0": encode(TRANSFER), f"transfer/{BETA}/tail": 1}
    yield _case("A queued transfer belongs to its recipient", rules="S2.1 S2.2", states={SYSTEM: queued, ALPHA: sent})
    yield _case(
        "A transfer whose delivery is pending counts once",
        rules="S2.1",
        states={SYSTEM: admitted, ALPHA: sent},
        deliveries=[TRANSFER],
    )
    deposit = replace(
        TRANSFER, source=SYSTEM, destination=ALPHA, asset="eth", sender=fill(1), amount=9, bundle_id=fill(2)
    )
    yield _case(
        "A pending deposit is in transit",
        rules="S2.1 S2.2 S11.1",
        states={SYSTEM: BOB_EXIT | {"ether_deposited": 9}},
        deliveries=[deposit],
        genesis=_WITH_L1,
    )
    withdrawn = f"withdrawn/{PAYEE.hex()}"
    yield _case(
        "Withdrawals to one payee from a rollup and from the system state have different ids",
        rules="S1.2 S2.1 S4.1",
        states={
            SYSTEM: {"ether_deposited": 12, "reserve/1/eth": 10, withdrawn: 2},
            ALPHA: {withdrawn: 6, BOB_ETHER: 4},
        },
        genesis=_WITH_L1,
    )


def _list_vm_cases() -> Iterator[Case]:
    """Yield cases for EVM rollups, and for rollups whose state gives no claims."""
    yield _case(
        "An EVM rollup leaves contracts, dust, burned fees and the zero address to the remainder",
        rules="S2.1 S2b.1 S3.1",
        states={SYSTEM: _deposit(EVM, gwei=20), EVM: _make_evm_state()},
        genesis=_WITH_L1_AND_EVM,
    )
    delegation = DELEGATION_PREFIX + PAYEE
    delegated: State = {
        f"a/{WALLET.hex()}": _make_account(7 * GWEI, delegation),
        f"c/{keccak(delegation).hex()}/0": delegation,
    }
    yield _case(
        "An EVM account that delegates to a contract keeps its claim",
        rules="S2.1",
        states={SYSTEM: _deposit(EVM, gwei=7), EVM: delegated},
        genesis=_WITH_L1_AND_EVM,
    )
    messages: State = {make_message_key(index, bytes(20), bytes(32)): b"\x01" for index in range(2)}
    yield _case(
        "Each L1 message is a claim without an amount",
        rules="S2.1 B11.3",
        states={SYSTEM: _deposit(EVM, gwei=2), EVM: messages},
        genesis=_WITH_L1_AND_EVM,
    )
    yield _case(
        "The state of an external rollup is ignored",
        rules="S3.1",
        states={
            SYSTEM: {"reserve/1/usd": 92, f"reserve/{EXTERNAL}/usd": 8},
            ALPHA: {ALICE_USD: 92},
            EXTERNAL: {BOB_USD: 8},
        },
    )
    yield _case(
        "The state of a plug-in rollup is ignored",
        rules="S3.1",
        states={
            SYSTEM: {"reserve/1/usd": 92, f"reserve/{PLUGIN}/usd": 8},
            ALPHA: {ALICE_USD: 92},
            PLUGIN: {BOB_USD: 900},
        },
        genesis=_make_genesis(_PLUGIN_ROLLUP),
    )


def _list_insolvent_cases() -> Iterator[Case]:
    """Yield cases in which the system state disagrees with the balances or the supply."""

    def case(name: str, *, system: State, genesis: Genesis = GENESIS) -> Case:
        return _case(name, rules="S6.1", states={SYSTEM: system}, genesis=genesis, is_solvent=False)

    yield case(
        "Balances above a rollup's reserve are insolvent although the total is right", system={"reserve/1/usd": 99}
    )
    yield case("A total above the supply is insolvent", system={"reserve/3/usd": 1})
    yield case("A total below the deposits is insolvent", system={"ether_deposited": 1}, genesis=_WITH_L1)
    less: dict[int, State] = {SYSTEM: {"reserve/1/usd": 99}, ALPHA: {ALICE_USD: 99}}
    yield _case("A total below the supply is insolvent", rules="S6.1", states=less, is_solvent=False)
    yield case("An asset without a supply is insolvent", system={"reserve/3/gold": 1})


def _build_tree(given: Json) -> Json:
    claims = [decode(from_hex(claim), Claim) for claim in given["claims"]]
    root = compute_sum_root(claims)
    proofs = [to_wire(ClaimProof.build(claims, index)) for index in range(len(claims))]
    return {"root": to_hex(root.digest), "total": str(root.sum), "proofs": proofs}


def _list_trees() -> list[Case]:
    claims = []
    for number in range(24):
        payee = PAYEE if number < 16 else fill(number)[:20]
        claims.append(to_wire(Claim(ClaimKind.BALANCE, id=fill(number), payee=payee, amount=2**58 + number)))
    rules_by_count = {0: "S4.5", 1: "S1.1 S4.2", 2: "S4.3", 5: "S4.4", 7: "S4.4", 14: "S4.1", 15: "S4.7", 24: "S4.7"}
    return [
        Case(f"A tree of {count} claims has one path per claim", rules, {"claims": claims[:count]})
        for count, rules in rules_by_count.items()
    ]


@samples.report_validity
def _verify_solvency(given: Json) -> Json:
    proof = verify_file(from_hex(given["file"]), SolvencyProof, samples.read_genesis(given))
    balances = [{"rollup": rollup, "amount": str(proven.claim.amount)} for rollup, proven in proof.balances]
    return {"asset": proof.asset, "account": to_hex(proof.account), "balances": balances}


def _prove(
    claims: Sequence[Claim],
    *,
    shown: Mapping[int, int],
    asset: str = "usd",
    account: bytes = ALICE,
    root: SumNode | None = None,
    deposited: int | bytes = 12,
    deposits_namespace: int = SYSTEM,
    deposits_key: str = "ether_deposited",
    signers: Sequence[int] = (0, 1, 2),
    genesis: Genesis = GENESIS,
) -> SolvencyProof:
    """Return a proof under a commitment that certifies the tree of `claims`, or `root` if that is given.

    `shown` maps each rollup that the proof lists to the index of the claim that it shows for that rollup.
    """
    system: State = {"ether_deposited": deposited, "burned": 12}
    entry = ExecutionEntry(
        deposits_namespace, resolved_height=5, state_root=compute_state_root(system), receipt_root=fill(1)
    )
    other_asset = fill(3) + bytes(16) + b"zinc"
    assets = [encode_asset_entry(asset, root or compute_sum_root(claims)), other_asset]
    commitment = Commitment(
        genesis_hash=genesis.hash,
        epoch=0,
        height=5,
        block_digest=fill(4),
        time_ms=genesis.time_ms,
        parent=fill(5),
        validators_hash=genesis.committee.digest,
        batch_root=fill(6),
        pending_root=fill(7),
        outcome_root=fill(8),
        exec_root=compute_root([encode(entry)]),
        next_validators_hash=fill(9),
        claims_root=compute_root(assets),
    )
    bitmap, signatures = samples.sign_quorum(
        SignatureKind.COMMITMENT, commitment.height, commitment.digest, signers, genesis=genesis
    )
    certificate = CommitmentCertificate(commitment.epoch, commitment.height, commitment.digest, bitmap, signatures)
    deposits = KeyProof(
        namespace=entry.namespace,
        key=deposits_key,
        value=system[deposits_key],
        tree=TreeProof.build(system, deposits_key),
        resolved_height=entry.resolved_height,
        receipt_root=entry.receipt_root,
        entry_path=SINGLE_PATH,
    )
    return SolvencyProof(
        chain=CertifiedChain((commitment,), certificate),
        asset=asset,
        account=account,
        balances=tuple((rollup, ClaimProof.build(claims, index)) for rollup, index in shown.items()),
        asset_path=MerklePath.build(assets, 0),
        deposits=deposits,
    )


def _make_balance(rollup: int, key: str, amount: int) -> Claim:
    return Claim(ClaimKind.BALANCE, compute_claim_id(rollup, key), PAYEE, amount)


ALICE_ON_ALPHA = _make_balance(ALPHA, ALICE_USD, 50)
BOB_ON_ALPHA = _make_balance(ALPHA, BOB_USD, 30)
ALICE_ON_BETA = _make_balance(BETA, ALICE_USD, 20)
USD_CLAIMS = (ALICE_ON_ALPHA, BOB_ON_ALPHA, ALICE_ON_BETA)
ETHER_CLAIMS = (_make_balance(EVM, f"a/{WALLET.hex()}", 5), _make_balance(ALPHA, BOB_ETHER, 7))


def prove_sample() -> SolvencyProof:
    """Return a valid proof that Alice holds all usd."""
    return _prove([_make_balance(ALPHA, ALICE_USD, 100)], shown={ALPHA: 0})


def _prove_ether(claims: Sequence[Claim] = ETHER_CLAIMS, **options: Any) -> SolvencyProof:
    """Show the first claim as the ether of the EVM account `WALLET`. The options are those of `_prove`."""
    return _prove(claims, shown={EVM: 0}, asset="eth", account=WALLET, genesis=_WITH_L1_AND_EVM, **options)


def _add_leaf_examples(examples: Examples) -> None:
    """Add a proof of Alice's balances, and proofs that show a wrong leaf."""
    good = _prove(USD_CLAIMS, shown={ALPHA: 0, BETA: 2})
    on_alpha = good.balances[0]
    examples.accept("A proof of one balance", _prove(USD_CLAIMS, shown={ALPHA: 0}))
    examples.accept("A proof of balances on two rollups", good)
    examples.reject("One account's leaf shown to another", replace(good, account=BOB))
    examples.reject("A leaf attributed to another rollup", _prove(USD_CLAIMS, shown={BETA: 0}))
    examples.reject("A leaf listed twice", replace(good, balances=(on_alpha, on_alpha)))
    withdrawal = replace(ALICE_ON_ALPHA, kind=ClaimKind.WITHDRAWAL)
    examples.reject("A withdrawal shown as a balance", _prove([withdrawal, *USD_CLAIMS[1:]], shown={ALPHA: 0}))
    other_tree = _prove([ALICE_ON_ALPHA, replace(BOB_ON_ALPHA, amount=50), ALICE_ON_BETA], shown={BETA: 2})
    examples.reject("A second leaf from another tree", replace(good, balances=(on_alpha, *other_tree.balances)))


def _add_false_sums(examples: Examples) -> None:
    """Add proofs whose claims do not add up to the supply of 100 usd."""

    def understate(*claims: Claim) -> SolvencyProof:
        return _prove(claims, shown={ALPHA: 0}, root=compute_sum_root(claims)._replace(sum=100))

    bobs_half = replace(BOB_ON_ALPHA, amount=50)
    halves = _prove([ALICE_ON_ALPHA, bobs_half], shown={})
    sibling = Sibling(bobs_half.node.digest, total=40, is_left=False)
    inflated = ClaimProof(replace(ALICE_ON_ALPHA, amount=60), path=(sibling,))
    examples.reject(
        "A larger balance with a sibling whose sum is understated",
        replace(halves, balances=((ALPHA, inflated),)),
        rules="S4.3 S8.1",
    )
    examples.reject(
        "A certified root whose total understates its leaves", understate(ALICE_ON_ALPHA, bobs_half, ALICE_ON_BETA)
    )
    wrapping = understate(ALICE_ON_ALPHA, replace(BOB_ON_ALPHA, amount=U64_MAX), replace(ALICE_ON_BETA, amount=51))
    examples.reject("A sum that equals the supply only modulo 2^64", wrapping, rules="S4.6")
    examples.reject("A certified total below the supply", _prove(USD_CLAIMS[:2], shown={ALPHA: 0}))


def _add_ether_examples(examples: Examples) -> None:
    """Add proofs for an EVM account, and proofs of the deposits, which are the supply of ether."""
    wallet, other = ETHER_CLAIMS
    good = _prove_ether()
    largest = _prove_ether([wallet, replace(other, amount=U64_MAX - wallet.amount)], deposited=U64_MAX)
    examples.accept("A total of 2^64 - 1", largest, rules="S4.6")
    examples.accept("A proof of an EVM account, whose total equals the deposits", good)
    examples.reject("A certified total above the deposits", _prove_ether([*ETHER_CLAIMS, ALICE_ON_ALPHA]))
    examples.reject(
        "Deposits that are read from another key", _prove(USD_CLAIMS, shown={ALPHA: 0}, deposits_key="burned")
    )
    usd = prove_sample()
    uncommitted = replace(usd.deposits, resolved_height=4)
    examples.reject("Deposits that are not under the exec root", replace(usd, deposits=uncommitted))
    wallet_usd = _prove([replace(wallet, amount=100)], shown={EVM: 0}, account=WALLET, genesis=_WITH_L1_AND_EVM)
    examples.reject("An EVM account with an asset other than ether", wallet_usd)
    examples.reject(
        "Deposits that are read from a rollup", _prove(USD_CLAIMS, shown={ALPHA: 0}, deposits_namespace=ALPHA)
    )
    examples.reject("Deposits that are bytes", _prove(USD_CLAIMS, shown={ALPHA: 0}, deposited=b"1"))


def _add_position_examples(examples: Examples) -> None:
    """Put each fault of a commitment or a balance first, in the middle and last."""
    shown = {ALPHA: 0, BETA: 1, EXTERNAL: 2}
    alices = tuple(_make_balance(rollup, ALICE_USD, 10) for rollup in shown)
    claims = alices + (replace(BOB_ON_ALPHA, amount=35),) * 2
    good = _prove(claims, shown=shown)
    examples.accept("A proof of balances on three rollups", good)
    add_longer_chains(examples, prove_sample(), GENESIS)
    # A file need not list every rollup, so it stays valid without one of its balances.
    tampered = list_tamperings("A proof", "S8.1", good, "SolvencyProof.chain")
    examples.extend(invalid=[example for example in tampered if len(example.value.balances) >= len(shown)])
    for index, position in name_positions(3).items():
        subject = f"A proof whose {position} claim"
        with_bob = put(claims, [index], replace(BOB_ON_ALPHA, amount=10))
        examples.reject(f"{subject} is another account's", _prove(with_bob, shown=shown))
        with_withdrawal = put(claims, [index], replace(claims[index], kind=ClaimKind.WITHDRAWAL))
        examples.reject(f"{subject} is a withdrawal", _prove(with_withdrawal, shown=shown))
        rollup, proof = good.balances[index]
        redirected = replace(proof, claim=replace(proof.claim, payee=WALLET))
        balances = put(good.balances, [index], (rollup, redirected))
        examples.reject(f"{subject} has another payee", replace(good, balances=balances))


def _list_solvency_proofs() -> list[Case]:
    examples = Examples(rules="S8.1")
    _add_leaf_examples(examples)
    _add_false_sums(examples)
    _add_ether_examples(examples)
    examples.reject("A tree without a quorum", _prove(USD_CLAIMS, shown={ALPHA: 0}, signers=(0, 1)))
    _add_position_examples(examples)

    alpha = replace(GENESIS.get_rollup(ALPHA), state=((ALICE_USD, 60), ("kv/usd", 5)))
    beta = replace(GENESIS.get_rollup(BETA), state=(("pool/a-usd/usd", 40),))
    pooled = replace(GENESIS, rollups=(alpha, beta))
    continued = samples.make_continuation(pooled)
    examples.accept("A supply from a balance and a pool", _prove(USD_CLAIMS, shown={ALPHA: 0}, genesis=pooled))
    examples.accept("A supply in a continuation", _prove(USD_CLAIMS, shown={ALPHA: 0}, genesis=continued))
    networks = {genesis.hash: genesis for genesis in (GENESIS, _WITH_L1_AND_EVM, pooled, continued)}

    def make_input(file: SolvencyProof) -> Json:
        genesis = networks[file.chain.commitments[-1].genesis_hash]
        return {"genesis": to_wire(genesis), "file": to_wire(file)}

    return examples.to_cases(_verify_solvency, make_input)


HANDLERS = [
    Handler(
        "claims",
        """Compute the claims of a closing block (claims.md, S2 to S6).
        Input: {genesis (encoded), states, deliveries}. `states` maps namespace ids to objects whose values are decimal
        amounts or hex bytes. A missing namespace is empty. `deliveries` are the encoded transfers of the pending ones.
        Output: {solvent, claims (by asset, each encoded as [kind, id, payee, amount], in tree order), claims_root,
        index_root (the state root of the claim index, S11)}.""",
        _assign,
        _list_assignments,
    ),
    Handler(
        "sum_tree",
        """Build a Merkle sum tree over sorted claims (claims.md, S4).
        Input: {claims (encoded)}. Output: {root, total (decimal), proofs (the encoded claim proof of each claim)}.""",
        _build_tree,
        _list_trees,
    ),
    Handler(
        "solvency_proof",
        f"""Verify a solvency proof file (claims.md, S8). Input: {{genesis, file}}, both encoded.
        {samples.KNOWN_EPOCHS}
        Output: {{valid: false}}, or {{valid: true, asset, account, balances: [{{rollup, amount (decimal)}}]}}.""",
        _verify_solvency,
        _list_solvency_proofs,
    ),
]
