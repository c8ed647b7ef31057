"""Vectors for the claims of an epoch, their sum trees and solvency proofs (solvency.md)."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.claims import (
    Claim,
    ClaimKind,
    ClaimProof,
    Sibling,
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
from sequencer_spec.generators.proofs import list_chain_rows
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


def _make_genesis(has_l1: bool = True) -> Genesis:
    """Return a network with 100 usd, all on alpha. Only beta lacks a recovery address."""
    base = samples.GENESIS
    plugin = Rollup(PLUGIN, "shop", "shop", RollupKind.EMBEDDED, (), plugin=Plugin("1", True))
    rollups = [
        replace(rollup, recovery_address=b"" if rollup.id == BETA else RECOVERY) for rollup in (*base.rollups, plugin)
    ]
    rollups[0] = replace(rollups[0], state=((ALICE_USD, 100),))
    validators = tuple(
        replace(validator, l1_address=bytes([i + 1]) * 20) for i, validator in enumerate(base.validators)
    )
    return replace(base, validators=validators, rollups=tuple(rollups), l1=L1Config(1, PAYEE) if has_l1 else None)


GENESIS = _make_genesis()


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


def _list_assignments() -> list[Case]:
    def case(
        name: str,
        rules: str,
        states: Mapping[int, State],
        *deliveries: Transfer,
        has_l1: bool = True,
        is_solvent: bool = True,
    ) -> Case:
        """`states` are changes to the state at height 0, in which zero deletes a key."""
        initial: dict[int, State] = {0: {"reserve/1/usd": 100}, ALPHA: {ALICE_USD: 100}}
        rendered = {
            str(namespace): {
                key: to_hex(value) if isinstance(value, bytes) else str(value)
                for key, value in (initial.get(namespace, {}) | states.get(namespace, {})).items()
                if value
            }
            for namespace in sorted({*initial, *states})
        }
        given = {
            "genesis": to_wire(_make_genesis(has_l1)),
            "states": rendered,
            "deliveries": [*map(to_wire, deliveries)],
        }
        assert _assign(given)["solvent"] == is_solvent, name
        return Case(name, rules, given, not is_solvent)

    def deposit(rollup: int, gwei: int) -> State:
        return {"ether_deposited": gwei, f"reserve/{rollup}/eth": gwei}

    exits: State = {f"exit/{BOB.hex()}": PAYEE}
    sent: State = {ALICE_USD: 95}
    admitted: State = exits | {"reserve/1/usd": 95, "in_transit/usd": 5}
    queued: State = admitted | {f"transfer/{BETA}/0": encode(TRANSFER), f"transfer/{BETA}/tail": 1}
    withdrawn = f"withdrawn/{PAYEE.hex()}"
    ether = f"balance/eth/{BOB.hex()}"
    evm: State = {
        f"a/{WALLET.hex()}": _make_account(7 * GWEI + 999),
        f"a/{PAYEE.hex()}": _make_account(GWEI - 1),
        f"a/{bytes(20).hex()}": _make_account(2 * GWEI),
        f"a/{WITHDRAWALS_ADDRESS.hex()}": _make_account(5 * GWEI, b"\0"),
        f"s/{WITHDRAWALS_ADDRESS.hex()}/{PAYEE.hex():0>64}": (5 * GWEI).to_bytes(5),
        f"s/{WITHDRAWALS_ADDRESS.hex()}/{2**160:064x}": GWEI.to_bytes(4),
        f"s/{WALLET.hex()}/{PAYEE.hex():0>64}": GWEI.to_bytes(4),
    }
    delegation = DELEGATION_PREFIX + PAYEE
    delegated: State = {
        f"a/{WALLET.hex()}": _make_account(7 * GWEI, delegation),
        f"c/{keccak(delegation).hex()}/0": delegation,
    }
    holders: State = {f"balance/eth/{fill(i).hex()}": 1 for i in range(20)}
    pending_deposit = Transfer(0, ALPHA, "eth", fill(1), BOB, 9, fill(2), 0, 0)
    return [
        case("With an L1, ether has an empty tree before any deposit", "S1.1 S1.2 S4.5 S5.1 S5.2", {}),
        case("Without an L1, only the assets of the genesis have trees", "S2.2 S5.2", {EVM: evm}, has_l1=False),
        case(
            "Ether is payable to the exit address, or else to the recovery address",
            "S2.1 S2.3 S4.7 S11.1",
            {0: exits | deposit(ALPHA, 24), ALPHA: {ether: 4, **holders}},
        ),
        case(
            "An exit address does not apply to other assets",
            "S2.1 S2.3 S4.1",
            {0: exits, ALPHA: {ALICE_USD: 60, BOB_USD: 40}},
        ),
        case(
            "Without a recovery address, a pool and an unregistered balance have the zero payee",
            "S2.4 S3.1",
            {
                0: {"reserve/1/usd": 0, "reserve/2/usd": 100},
                ALPHA: {ALICE_USD: 0},
                BETA: {BOB_USD: 30, "pool/a-usd/usd": 70},
            },
        ),
        case("A queued transfer belongs to its recipient", "S2.1 S2.3", {0: queued, ALPHA: sent}),
        case("A transfer whose delivery is pending counts once", "S2.1", {0: admitted, ALPHA: sent}, TRANSFER),
        case(
            "A pending deposit is in transit", "S2.1 S2.3 S11.1", {0: exits | {"ether_deposited": 9}}, pending_deposit
        ),
        case(
            "Withdrawals to one payee from a rollup and from the system state have different ids",
            "S1.2 S2.1 S4.1",
            {0: {"ether_deposited": 12, "reserve/1/eth": 10, withdrawn: 2}, ALPHA: {withdrawn: 6, ether: 4}},
        ),
        case(
            "An EVM rollup leaves contracts, dust, burned fees and the zero address to the remainder",
            "S2.1 S2.2 S3.1",
            {0: deposit(EVM, 20), EVM: evm},
        ),
        case(
            "An EVM account that delegates to a contract keeps its claim", "S2.1", {0: deposit(EVM, 7), EVM: delegated}
        ),
        case(
            "Each L1 message is a claim without an amount",
            "S2.1 B11.3",
            {0: deposit(EVM, 2), EVM: {make_message_key(index, bytes(20), bytes(32)): b"\x01" for index in range(2)}},
        ),
        case("The state of an external rollup is ignored", "S3.1", {0: deposit(EXTERNAL, 8), EXTERNAL: {ether: 8}}),
        case("The state of a plug-in rollup is ignored", "S3.1", {0: deposit(PLUGIN, 8), PLUGIN: {ether: 900}}),
        case(
            "Balances above a rollup's reserve are insolvent although the total is right",
            "S6.1",
            {0: {"reserve/1/usd": 99}},
            is_solvent=False,
        ),
        case("A total above the supply is insolvent", "S6.1", {0: {"reserve/3/usd": 1}}, is_solvent=False),
        case("A total below the deposits is insolvent", "S6.1", {0: {"ether_deposited": 1}}, is_solvent=False),
        case("An asset without a supply is insolvent", "S6.1", {0: {"reserve/3/gold": 1}}, is_solvent=False),
    ]


def _build_tree(given: Json) -> Json:
    claims = [decode(from_hex(claim), Claim) for claim in given["claims"]]
    root = compute_sum_root(claims)
    proofs = [to_wire(ClaimProof.build(claims, i)) for i in range(len(claims))]
    return {"root": to_hex(root.digest), "total": str(root.sum), "proofs": proofs}


def _list_trees() -> list[Case]:
    claims = [
        to_wire(Claim(ClaimKind.BALANCE, fill(i), PAYEE if i < 16 else fill(i)[:20], 2**58 + i)) for i in range(24)
    ]
    counts = {0: "S4.5", 1: "S1.1 S4.2", 2: "S4.3", 5: "S4.4", 7: "S4.4", 14: "S4.1", 15: "S4.7", 24: "S4.7"}
    return [
        Case(f"A tree of {count} claims has one path per claim", rules, {"claims": claims[:count]})
        for count, rules in counts.items()
    ]


@samples.report_validity
def _verify_solvency(given: Json) -> Json:
    proof = verify_file(from_hex(given["file"]), SolvencyProof, samples.read_genesis(given))
    balances = [{"rollup": rollup, "amount": str(proven.claim.amount)} for rollup, proven in proof.balances]
    return {"asset": proof.asset, "account": to_hex(proof.account), "balances": balances}


def _prove(asset: str, account: bytes, claims: list[Claim], *indices: tuple[int, int], **options: Any) -> SolvencyProof:
    """Return the proof of the claims at these (rollup, index) pairs, under a commitment that certifies the tree."""
    system: State = {"ether_deposited": options.get("deposited", 12), "burned": 12}
    entry = ExecutionEntry(options.get("namespace", 0), 5, compute_state_root(system), fill(1))
    assets = [encode_asset_entry(asset, options.get("root", compute_sum_root(claims))), fill(3) + bytes(16) + b"zinc"]
    genesis = options.get("genesis", GENESIS)
    names = (genesis.hash, 0, 5, fill(4), genesis.time_ms, fill(5), genesis.committee.digest)
    commitment = Commitment(
        *names, fill(6), fill(7), fill(8), compute_root([encode(entry)]), fill(9), compute_root(assets)
    )
    signatures = samples.sign_quorum(
        SignatureKind.COMMITMENT, 5, commitment.digest, options.get("signers", (0, 1, 2)), genesis=genesis
    )
    chain = CertifiedChain((commitment,), CommitmentCertificate(0, 5, commitment.digest, *signatures))
    key = options.get("key", "ether_deposited")
    path = MerklePath(0, 1, ())
    deposits = KeyProof(entry.namespace, key, system[key], TreeProof.build(system, key), 5, fill(1), path)
    balances = tuple((rollup, ClaimProof.build(claims, index)) for rollup, index in indices)
    return SolvencyProof(chain, asset, account, balances, MerklePath.build(assets, 0), deposits)


def prove_sample() -> SolvencyProof:
    """Return a valid proof that Alice holds all usd."""
    return _prove("usd", ALICE, [Claim(ClaimKind.BALANCE, compute_claim_id(ALPHA, ALICE_USD), PAYEE, 100)], (ALPHA, 0))


def _list_solvency_proofs() -> list[Case]:
    def balance(rollup: int, key: str, amount: int) -> Claim:
        return Claim(ClaimKind.BALANCE, compute_claim_id(rollup, key), PAYEE, amount)

    def with_path(proof: SolvencyProof, claim: Claim, *path: Sibling) -> SolvencyProof:
        return replace(proof, balances=((ALPHA, ClaimProof(claim, path)),))

    usd = [balance(ALPHA, ALICE_USD, 50), balance(ALPHA, BOB_USD, 30), balance(BETA, ALICE_USD, 20)]
    eth = [balance(EVM, f"a/{WALLET.hex()}", 5), balance(ALPHA, f"balance/eth/{BOB.hex()}", 7)]
    good = _prove("usd", ALICE, usd, (ALPHA, 0), (BETA, 2))
    pair = [usd[0], replace(usd[1], amount=50)]
    wrapping = [usd[0], replace(usd[1], amount=U64_MAX), replace(usd[2], amount=51)]
    ether = _prove("eth", WALLET, eth, (EVM, 0))
    valid = [
        ("A proof of balances on two rollups", "S8.1", good),
        (
            "A total of 2^64 - 1",
            "S4.6",
            _prove("eth", WALLET, [eth[0], replace(eth[1], amount=U64_MAX - 5)], (EVM, 0), deposited=U64_MAX),
        ),
        ("A proof of an EVM account, whose total equals the deposits", "S8.1", ether),
    ]
    invalid = [
        ("One account's leaf shown to another", "S8.1", replace(good, account=BOB)),
        ("A leaf attributed to another rollup", "S8.1", _prove("usd", ALICE, usd, (BETA, 0))),
        ("A leaf listed twice", "S8.1", _prove("usd", ALICE, usd, (ALPHA, 0), (ALPHA, 0))),
        (
            "A withdrawal shown as a balance",
            "S8.1",
            _prove("usd", ALICE, [replace(usd[0], kind=ClaimKind.WITHDRAWAL), *usd[1:]], (ALPHA, 0)),
        ),
        (
            "A second leaf from another tree",
            "S8.1",
            replace(good, balances=(good.balances[0], (BETA, ClaimProof.build([*pair, usd[2]], 2)))),
        ),
        (
            "A larger balance with a sibling whose sum is understated",
            "S4.3 S8.1",
            with_path(_prove("usd", ALICE, pair), replace(usd[0], amount=60), Sibling(pair[1].node.digest, 40, False)),
        ),
        (
            "A certified root whose total understates its leaves",
            "S8.1",
            _prove("usd", ALICE, [*pair, usd[2]], (ALPHA, 0), root=compute_sum_root([*pair, usd[2]])._replace(sum=100)),
        ),
        (
            "A sum that equals the supply only modulo 2^64",
            "S4.6",
            _prove("usd", ALICE, wrapping, (ALPHA, 0), root=compute_sum_root(wrapping)._replace(sum=100)),
        ),
        ("A certified total below the supply", "S8.1", _prove("usd", ALICE, usd[:2], (ALPHA, 0))),
        ("A certified total above the deposits", "S8.1", _prove("eth", WALLET, [*eth, usd[0]], (EVM, 0))),
        ("Deposits that are read from another key", "S8.1", _prove("eth", WALLET, eth, (EVM, 0), key="burned")),
        (
            "Deposits that are not under the exec root",
            "S8.1",
            replace(ether, deposits=replace(ether.deposits, resolved_height=4)),
        ),
        (
            "An EVM account with an asset other than ether",
            "S8.1",
            _prove("usd", WALLET, [replace(eth[0], amount=100)], (EVM, 0)),
        ),
        ("Deposits that are read from a rollup", "S8.1", _prove("eth", WALLET, eth, (EVM, 0), namespace=ALPHA)),
        ("Deposits that are bytes", "S8.1", _prove("usd", ALICE, usd, (ALPHA, 0), deposited=b"1")),
        ("A tree without a quorum", "S8.1", _prove("usd", ALICE, usd, (ALPHA, 0), signers=(0, 1))),
    ]
    rollups = (ALPHA, BETA, EXTERNAL)
    spread = [*(balance(rollup, ALICE_USD, 10) for rollup in rollups), *[replace(usd[1], amount=35)] * 2]
    three = _prove("usd", ALICE, spread, *((rollup, i) for i, rollup in enumerate(rollups)))
    linked, unlinked = list_chain_rows(ether, GENESIS)
    valid += [("A proof of balances on three rollups", "S8.1", three), *linked]
    # A file need not list every rollup, so it stays valid without one of its balances.
    tampered = list_tamperings("A proof", "S8.1", three, "SolvencyProof.chain")
    invalid += [*unlinked, *(row for row in tampered if len(row[2].balances) >= len(rollups))]
    for i, position in name_positions(3).items():
        for text, claim in (
            ("another account's", usd[1]),
            ("a withdrawal", replace(spread[i], kind=ClaimKind.WITHDRAWAL)),
        ):
            claims = list(put(tuple(spread), [i], replace(claim, amount=10)))
            proof = _prove("usd", ALICE, claims, *((rollup, index) for index, rollup in enumerate(rollups)))
            invalid.append((f"A proof whose {position} claim is {text}", "S8.1", proof))
        other_payee = put(three.balances, [i, 1, 0], replace(spread[i], payee=WALLET))
        invalid.append(
            (f"A proof whose {position} claim has another payee", "S8.1", replace(three, balances=other_payee))
        )

    def give(file: SolvencyProof) -> Json:
        return {"genesis": to_wire(networks[file.chain.commitments[-1].genesis_hash]), "file": to_wire(file)}

    alpha, beta = (replace(rollup, state=()) for rollup in GENESIS.rollups[:2])
    pooled = (replace(alpha, state=((ALICE_USD, 60), ("kv/usd", 5))), replace(beta, state=(("pool/a-usd/usd", 40),)))
    networks = {GENESIS.hash: GENESIS}
    for subject, genesis in (
        ("A supply from a balance and a pool", replace(GENESIS, rollups=pooled)),
        ("A supply in a continuation", samples.make_continuation(replace(GENESIS, rollups=pooled))),
    ):
        networks[genesis.hash] = genesis
        valid.append((subject, "S8.1", _prove("usd", ALICE, usd, (ALPHA, 0), genesis=genesis)))
    return samples.list_validity_cases(_verify_solvency, give, valid, invalid)


HANDLERS = [
    Handler(
        "claims",
        """Compute the claims of a closing block (solvency.md, S2 to S6).
        Input: {genesis (encoded), states, deliveries}. `states` maps namespace ids to objects whose values are decimal
        amounts or hex bytes. A missing namespace is empty. `deliveries` are the encoded transfers of the pending ones.
        Output: {solvent, claims (by asset, each encoded as [kind, id, payee, amount], in tree order), claims_root,
        index_root (the state root of the claim index, S11)}.""",
        _assign,
        _list_assignments,
    ),
    Handler(
        "sum_tree",
        """Build a Merkle sum tree over sorted claims (solvency.md, S4).
        Input: {claims (encoded)}. Output: {root, total (decimal), proofs (the encoded claim proof of each claim)}.""",
        _build_tree,
        _list_trees,
    ),
    Handler(
        "solvency_proof",
        f"""Verify a solvency proof file (solvency.md, S8). Input: {{genesis, file}}, both encoded.
        {samples.KNOWN_EPOCHS}
        Output: {{valid: false}}, or {{valid: true, asset, account, balances: [{{rollup, amount (decimal)}}]}}.""",
        _verify_solvency,
        _list_solvency_proofs,
    ),
]
