"""The execution client for Solana programs."""

import json
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from itertools import product
from pathlib import Path
from random import Random
from unittest.mock import patch

import msgspec
import pytest
from msgspec.structs import asdict
from solders import compute_budget, system_program, sysvar, token
from solders.account import Account
from solders.address_lookup_table_account import AddressLookupTableAccount
from solders.instruction import AccountMeta, Instruction
from solders.keypair import Keypair
from solders.message import Message, MessageV0
from solders.pubkey import Pubkey
from solders.token.associated import get_associated_token_address
from solders.token.state import TokenAccount
from solders.transaction import VersionedTransaction

from examples.clients import results
from examples.clients.solana import demo
from examples.clients.solana.chain import LOADERS, SolanaChain
from examples.clients.solana.genesis import ABSENT, NATIVE_MINTS, TOKEN_2022, Genesis, read_genesis
from examples.clients.solana.overhead import PRECOMPILES
from examples.clients.solana.owners import describe_own_account
from examples.clients.solana.transactions import LEGACY_MEMO_PROGRAM, MEMO_PROGRAM, encode_sequence
from sequencer.api.execution import ExecutionBlock, ExecutionBundle, ExecutionLeg
from sequencer.sdk.private_rollups import QueryRefusedError, create_secret, seal
from sequencer.testing.conformance.client.samples import BINDING, Samples
from tests.support.client_conformance import check_client

KEY = demo.KEYS["bob"]
BOB = KEY.pubkey()
STRANGER = Keypair.from_seed(b"s" * 32).pubkey()
FEE = 5_000
MAX_ACCOUNT_BYTES = 10 * 2**20
LARGE = Pubkey.create_with_seed(BOB, "seed", STRANGER)
TRANSFER = demo.make_transfer("bob", "alice", 5)
MEMO = Instruction(MEMO_PROGRAM, BINDING.encode(), [])
FIRST = demo.sign_payment("bob", "alice", 5, sequence=0, memo=BINDING)


@pytest.fixture
def chain() -> SolanaChain:
    return SolanaChain(demo.make_genesis())


def sign(*instructions: Instruction, is_legacy: bool = True, key: Keypair = KEY) -> bytes:
    if is_legacy:
        return bytes(
            VersionedTransaction(Message.new_with_blockhash(instructions, key.pubkey(), encode_sequence(0)), [key])
        )
    return bytes(VersionedTransaction(MessageV0.try_compile(key.pubkey(), instructions, [], encode_sequence(0)), [key]))


def forge(transaction: bytes) -> bytes:
    return transaction[:1] + bytes(64) + transaction[65:]


def send_lamports(recipient: Pubkey, lamports: int, sender: Pubkey = BOB) -> Instruction:
    return system_program.transfer({"from_pubkey": sender, "to_pubkey": recipient, "lamports": lamports})


def make_block(chain: SolanaChain, *transactions: bytes, binding: str | None, gas: int = 8_000_000) -> ExecutionBlock:
    head = chain.get_head()
    bundle = ExecutionBundle(bytes(32), binding is None, (ExecutionLeg(0, gas, binding, transactions),))
    return ExecutionBlock(head.number + 1, head.hash, 10**12 + head.number, (bundle,))


def try_bound(chain: SolanaChain, transaction: bytes, binding: str = BINDING, gas: int = 8_000_000) -> str | None:
    (failure,) = chain.try_block(make_block(chain, transaction, binding=binding, gas=gas))
    return None if failure is None else failure.code


def commit_plain(chain: SolanaChain, *transactions: bytes) -> None:
    chain.commit_block(make_block(chain, *transactions, binding=None))


@pytest.mark.release
@pytest.mark.parametrize("is_private", [False, True])
def test_A59_A60_solana_passes_every_check_from_any_directory(
    tmp_path: Path, is_private: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    samples = Samples(
        gas=demo.PAYMENT_GAS,
        first=FIRST,
        second=demo.sign_payment("alice", "bob", demo.INITIAL_BALANCE + 5, sequence=0, memo=BINDING),
        failing=demo.sign_payment("bob", "alice", 10**15, sequence=0, memo=BINDING),
        plain=demo.sign_payment("bob", "alice", 5, sequence=0),
        misbound=demo.sign_payment("bob", "alice", 5, sequence=0, memo=f"see {BINDING}"),
        forged=forge(FIRST),
    )
    command = demo.make_command()
    if is_private:
        public_key = create_secret("secrets")
        entries = {name: seal(value, public_key).entry for name, value in asdict(samples).items() if name != "gas"}
        samples = Samples(gas=samples.gas, **entries)
        accounts = {
            str(address): {"lamports": account.lamports, "owner": str(account.owner), "data": account.data}
            for address, account in demo.make_genesis().accounts.items()
        }
        Path("genesis.json").write_bytes(msgspec.json.encode({"accounts": accounts}))
        command = demo.make_command(Path("genesis.json")) + " --secrets secrets"
    report = check_client(tmp_path, command, samples)
    assert (report["failures"], report["skipped"]) == ([], 0)


def test_private_rollup_shows_an_account_only_to_its_owner(chain: SolanaChain) -> None:
    for address in (BOB, demo.TOKEN_ACCOUNTS["bob"]):
        assert describe_own_account(chain, bytes(BOB), str(address)) == chain.queries["query_account"](str(address))
    for address in (demo.KEYS["alice"].pubkey(), demo.TOKEN_ACCOUNTS["alice"], demo.MINT, STRANGER):
        with pytest.raises(QueryRefusedError):
            describe_own_account(chain, bytes(BOB), str(address))


def test_transaction_fails_without_its_second_signature(chain: SolanaChain) -> None:
    message = Message.new_with_blockhash([demo.make_transfer("alice", "bob", 1), MEMO], BOB, encode_sequence(0))
    signed = bytes(VersionedTransaction(message, [KEY, demo.KEYS["alice"]]))
    assert try_bound(chain, signed) is None
    assert try_bound(chain, signed[:65] + bytes(64) + signed[129:]) == "REVERT"
    assert try_bound(chain, b"\x01" + signed[1:65] + signed[129:]) == "MALFORMED"


def test_forgery_fails_before_any_state_can_affect_its_time(chain: SolanaChain) -> None:
    with patch.object(chain, "get_sequence") as get_sequence, patch.object(chain, "get_account") as get_account:
        assert try_bound(chain, forge(FIRST)) == "REVERT"
    get_sequence.assert_not_called()
    get_account.assert_not_called()


def test_A59_bound_transaction_runs_only_in_its_leg_in_every_encoding(chain: SolanaChain) -> None:
    for program, is_legacy in product((MEMO_PROGRAM, LEGACY_MEMO_PROGRAM), (True, False)):
        bound = sign(TRANSFER, Instruction(program, BINDING.encode(), []), is_legacy=is_legacy)
        twice = sign(TRANSFER, MEMO, Instruction(program, b"sequencer:other", []), is_legacy=is_legacy)
        not_text = sign(TRANSFER, Instruction(program, BINDING.encode() + b"\xff", []), is_legacy=is_legacy)
        malformed = (not_text, bound + b"\0", b"\x81\x00" + bound[1:], bound[:-1])
        assert try_bound(chain, bound) is None
        assert try_bound(chain, bound, "sequencer:other") == try_bound(chain, twice) == "BAD_BINDING"
        assert {try_bound(chain, transaction) for transaction in malformed} == {"MALFORMED"}
        commit_plain(chain, bound, twice, *malformed, bound.replace(b"sequencer:", b"Sequencer:"))
        assert chain.get_account(BOB).lamports == demo.INITIAL_LAMPORTS


def test_lookup_table_repeated_account_and_oversize_are_malformed(chain: SolanaChain) -> None:
    table = AddressLookupTableAccount(STRANGER, list(demo.TOKEN_ACCOUNTS.values()))
    with_table = VersionedTransaction(MessageV0.try_compile(BOB, [TRANSFER, MEMO], [table], encode_sequence(0)), [KEY])
    repeated = sign(send_lamports(STRANGER, 10**9), MEMO).replace(bytes(STRANGER), bytes(BOB))
    for transaction in (bytes(with_table), repeated, sign(*[MEMO] * 20)):
        assert try_bound(chain, transaction) == "MALFORMED"


def test_A59_transaction_cannot_compute_more_than_its_leg_declares(chain: SolanaChain) -> None:
    low = compute_budget.set_compute_unit_limit(200)
    high = compute_budget.set_compute_unit_limit(1_000_000)
    padded = Instruction(compute_budget.ID, high.data + b"\0", [])
    assert try_bound(chain, sign(TRANSFER, MEMO), gas=400_000) is None
    assert try_bound(chain, sign(TRANSFER, MEMO), gas=399_999) == "OUT_OF_GAS"
    assert try_bound(chain, sign(padded, MEMO), gas=999_999) == "OUT_OF_GAS"
    assert try_bound(chain, sign(low, MEMO), gas=200) == "REVERT"
    assert try_bound(chain, sign(high, low, MEMO), gas=200) == "REVERT"


def is_refused_for_overhead(chain: SolanaChain, *instructions: Instruction, limit: int, key: Keypair = KEY) -> bool:
    transaction = sign(compute_budget.set_compute_unit_limit(limit), *instructions, MEMO, key=key)
    (failure,) = chain.try_block(make_block(chain, transaction, binding=BINDING))
    return failure is not None and "need a compute limit" in str(failure.message)


def create_large_account() -> Instruction:
    return system_program.create_account_with_seed(
        {
            "from_pubkey": BOB,
            "to_pubkey": LARGE,
            "base": BOB,
            "seed": "seed",
            "lamports": 10**11,
            "space": MAX_ACCOUNT_BYTES,
            "owner": STRANGER,
        }
    )


def test_allocations_and_precompiles_need_a_compute_limit(chain: SolanaChain) -> None:
    space = MAX_ACCOUNT_BYTES
    instructions = [
        create_large_account(),
        system_program.create_account(
            {"from_pubkey": BOB, "to_pubkey": BOB, "lamports": 1, "space": space, "owner": STRANGER}
        ),
        system_program.allocate({"pubkey": BOB, "space": space}),
        system_program.allocate_with_seed(
            {"address": LARGE, "base": BOB, "seed": "seed", "space": space, "owner": STRANGER}
        ),
        *(Instruction(program, bytes([190]), []) for program in PRECOMPILES),
    ]
    for instruction in instructions:
        assert is_refused_for_overhead(chain, instruction, limit=900_000)
        assert not is_refused_for_overhead(chain, instruction, limit=1_000_000)
    assert not is_refused_for_overhead(chain, send_lamports(STRANGER, 10**9), limit=450)


def test_large_account_is_copied_only_for_a_transaction_that_pays_for_it(chain: SolanaChain) -> None:
    alice = demo.KEYS["alice"]
    creation = sign(compute_budget.set_compute_unit_limit(1_000_000), create_large_account())
    write = send_lamports(LARGE, 10**9, alice.pubkey())
    read = Instruction(token.ID, b"", [AccountMeta(LARGE, is_signer=False, is_writable=False)])
    forged = forge(sign(compute_budget.set_compute_unit_limit(0), write, key=alice))
    chain.try_block(make_block(chain, creation, forged, binding=None))
    assert not is_refused_for_overhead(chain, write, limit=0, key=alice)

    commit_plain(chain, creation)
    assert is_refused_for_overhead(chain, write, limit=700_000, key=alice)
    assert is_refused_for_overhead(chain, read, read, limit=700_000, key=alice)
    assert not is_refused_for_overhead(chain, read, limit=700_000, key=alice)
    with patch.object(chain, "get_account", wraps=chain.get_account) as get_account:
        commit_plain(chain, forged, forged)
    assert LARGE not in [call.args[0] for call in get_account.call_args_list]


def test_A59_failing_plain_transaction_pays_once_and_a_forged_one_never(chain: SolanaChain) -> None:
    overdraft = demo.sign_payment("bob", "alice", 10**15, sequence=0)
    commit_plain(chain, forge(overdraft))
    assert chain.get_sequence(BOB) == 0
    commit_plain(chain, overdraft, overdraft)
    assert (chain.get_sequence(BOB), chain.get_account(BOB).lamports) == (1, demo.INITIAL_LAMPORTS - FEE)


def test_A59_transaction_cannot_be_replayed_after_its_payer_was_closed(chain: SolanaChain) -> None:
    alice = demo.KEYS["alice"]
    closing = sign(send_lamports(alice.pubkey(), demo.INITIAL_LAMPORTS - FEE))
    commit_plain(chain, closing)
    assert chain.get_account(BOB) == ABSENT
    commit_plain(chain, sign(send_lamports(BOB, demo.INITIAL_LAMPORTS, alice.pubkey()), key=alice), closing)
    assert chain.get_account(BOB).lamports == demo.INITIAL_LAMPORTS


def test_A59_trial_that_closes_and_creates_accounts_leaves_no_trace(chain: SolanaChain) -> None:
    addresses = [demo.TOKEN_ACCOUNTS["bob"], STRANGER, BOB]
    close = Instruction(token.ID, b"\x09", [AccountMeta(address, address == BOB, True) for address in addresses])
    transaction = sign(demo.make_transfer("bob", "alice", demo.INITIAL_BALANCE), close, MEMO)
    before = [chain.get_account(address) for address in (*addresses, sysvar.CLOCK)]
    assert try_bound(chain, transaction) is None
    assert [chain.get_account(address) for address in (*addresses, sysvar.CLOCK)] == before
    chain.commit_block(make_block(chain, transaction, binding=BINDING))
    assert chain.get_account(addresses[0]) == ABSENT


def test_transaction_that_could_change_a_program_is_refused(chain: SolanaChain) -> None:
    def sign_with(address: Pubkey, *, is_writable: bool) -> bytes:
        payment = send_lamports(STRANGER, 10**9)
        accounts = [*payment.accounts, AccountMeta(address, False, is_writable)]
        return sign(Instruction(payment.program_id, payment.data, accounts), MEMO)

    assert try_bound(chain, sign_with(token.ID, is_writable=False)) is None
    assert try_bound(chain, sign_with(token.ID, is_writable=True)) == "REVERT"
    assert {try_bound(chain, sign_with(loader, is_writable=False)) for loader in LOADERS} == {"REVERT"}


def test_A59_mutated_transactions_raise_nothing_and_leave_no_trace(chain: SolanaChain) -> None:
    random = Random(0)
    messages = [FIRST[65:], sign(send_lamports(STRANGER, 10**9), TRANSFER, MEMO, is_legacy=False)[65:]]
    codes = set()
    for _ in range(1_000):
        message = bytearray(random.choice(messages))
        for _ in range(random.randint(1, 3)):
            message[random.randrange(len(message))] = random.choice([0, 1, 2, 3, 0x80, 0x81, 0xFF])
        codes.add(try_bound(chain, b"\x01" + bytes(KEY.sign_message(bytes(message))) + message))
    assert codes == {None, "MALFORMED", "BAD_BINDING", "REVERT"}
    control = SolanaChain(demo.make_genesis())
    block = make_block(chain, FIRST, binding=BINDING)
    assert chain.commit_block(block) == control.commit_block(block)


def test_panic_of_the_runtime_fails_only_its_transaction() -> None:
    # LiteSVM panics if it finds a program in its cache, but not among its accounts.
    chain = SolanaChain(Genesis({**demo.make_genesis().accounts, LEGACY_MEMO_PROGRAM: ABSENT}))
    assert try_bound(chain, sign(Instruction(LEGACY_MEMO_PROGRAM, b"", []), MEMO)) == "REVERT"
    assert try_bound(chain, FIRST) is None


def test_genesis_funds_no_random_account() -> None:
    account = Account(10**9, b"", system_program.ID)
    assert Genesis({BOB: account}).make_runtime().get_program_accounts(system_program.ID) == [(BOB, account)]


def test_program_of_a_genesis_file_runs(chain: SolanaChain, tmp_path: Path) -> None:
    path = tmp_path / "genesis.json"
    path.write_text(json.dumps({"accounts": {str(BOB): {"lamports": 10**9}}, "programs": {str(STRANGER): "own.so"}}))
    (tmp_path / "own.so").write_bytes(chain.get_account(MEMO_PROGRAM).data)
    own = SolanaChain(read_genesis(path))
    assert own.get_head() != chain.get_head()
    assert try_bound(own, sign(Instruction(STRANGER, b"text", []), MEMO)) is None
    assert try_bound(own, sign(Instruction(STRANGER, b"\xff", []), MEMO)) == "REVERT"

    (tmp_path / "own.so").write_bytes(b"junk")
    with pytest.raises(ValueError, match=f"programs.{STRANGER}"):
        SolanaChain(read_genesis(path))
    path.write_text("{}")
    with pytest.raises(ValueError, match="accounts"):
        read_genesis(path)


@pytest.mark.parametrize("program", [token.ID, TOKEN_2022], ids=str)
def test_lamports_in_a_token_account_of_the_native_mint_become_wrapped_sol(chain: SolanaChain, program: Pubkey) -> None:
    wrapped = get_associated_token_address(BOB, NATIVE_MINTS[program], program)
    addresses = [BOB, wrapped, BOB, NATIVE_MINTS[program], system_program.ID, program]
    accounts = [AccountMeta(address, address == BOB, address in (BOB, wrapped)) for address in addresses]
    create = Instruction(Pubkey.from_string("ATokenGPvbdGVxr1b2hvZbsiqW5xWH25efTNsLJA8knL"), b"", accounts)
    sync_native = Instruction(program, b"\x11", [accounts[1]])
    commit_plain(chain, sign(create, send_lamports(wrapped, 700), sync_native))
    data = chain.get_account(wrapped).data[:165]  # Token-2022 appends its extensions.
    assert TokenAccount.from_bytes(data).amount == 700


def test_result_of_a_transaction_ignores_trials_and_replays_and_is_finally_forgotten(
    chain: SolanaChain, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = (demo.sign_payment("bob", "alice", 5, sequence=sequence) for sequence in range(2))

    def find(transaction: bytes) -> object:
        return chain.queries["query_transaction"](sha256(transaction).hexdigest())

    chain.try_block(make_block(chain, first, binding=None))
    assert find(first) is None
    commit_plain(chain, second, b"junk", first)
    assert "sequence number" in str(find(second))
    assert "MALFORMED" in str(find(b"junk"))
    commit_plain(chain, first, second)
    assert find(first) == {"block": 1, "error": None}
    assert find(second) == {"block": 2, "error": None}
    monkeypatch.setattr(results, "MAX_RESULTS", 1)
    commit_plain(chain)
    assert find(first) is None
    assert find(second) is not None


def test_large_account_is_read_in_parts() -> None:
    chain = SolanaChain(Genesis({LARGE: Account(10**12, bytes(MAX_ACCOUNT_BYTES), STRANGER)}))
    with pytest.raises(ValueError, match="a start and an end"):
        chain.describe_account(str(LARGE))
    assert chain.describe_account(str(LARGE), 1, 4)["data"] == "AAAA"


def test_query_during_a_trial_does_not_reach_the_runtime(chain: SolanaChain) -> None:
    def query(*_: object) -> None:
        with ThreadPoolExecutor() as pool, pytest.raises(RuntimeError, match="running a block"):
            pool.submit(chain.describe_account, str(BOB)).result()

    with patch.object(chain, "_run_transaction", side_effect=query) as run_transaction:
        assert try_bound(chain, FIRST) is None
    run_transaction.assert_called_once()
