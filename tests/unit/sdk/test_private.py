"""The entries, keys and queries of private rollups."""

from hashlib import sha256
from pathlib import Path
from unittest.mock import patch

import pytest

from examples.clients.private_ledger import SignedLedger, sign_payment
from sequencer.api.execution import ExecutionBlock, ExecutionBundle, ExecutionFailure, ExecutionHead, ExecutionLeg
from sequencer.sdk import Ed25519Signer, LocalError, VerificationError, make_binding
from sequencer.sdk.execution_server import Chain
from sequencer.sdk.private_rollups import QueryRefusedError, SealedQuery, create_secret, disclose, seal
from sequencer.sdk.private_rollups.chain import PrivateChain
from sequencer.sdk.private_rollups.entries import ENTRY_INFO, MAX_TRANSACTION_BYTES, open_entry
from sequencer.sdk.private_rollups.keys import Secret, SecretUsage, encrypt, read_secrets
from sequencer.sdk.private_rollups.padding import pad
from sequencer.sdk.private_rollups.queries import QUERY_INFO, answer_query
from sequencer.testing.ledger import INITIAL_BALANCE, PAYMENT_GAS, Ledger, make_payment

SECRET = Secret(b"a" * 32)
OTHER_SECRET = Secret(b"b" * 32)
KEY = SECRET.public_key
BINDING = make_binding(bytes(32))
PAYMENT = make_payment("bob", "alice", 5, BINDING)
READER = Ed25519Signer(b"r" * 32)
MALFORMED = ExecutionFailure(0, "MALFORMED")


def make_block(chain: Chain, *entries: bytes, binding: str | None = BINDING) -> ExecutionBlock:
    """Return the next block, with a bundle for each entry."""
    head = chain.get_head()
    legs = [ExecutionLeg(0, PAYMENT_GAS, binding, (entry,)) for entry in entries]
    bundles = tuple(ExecutionBundle(bytes(32), binding is None, (leg,)) for leg in legs)
    return ExecutionBlock(head.number + 1, head.hash, head.number, bundles)


@pytest.mark.parametrize(("size", "entry_size"), [(1, 2_192), (991, 2_192), (992, 3_216), (32_735, 33_936)])
def test_transaction_that_resembles_padding_opens_unchanged_and_hides_its_size(size: int, entry_size: int) -> None:
    for transaction in (b"\0" * size, b"\x80" * size):
        sealed = seal(transaction, KEY)
        assert len(sealed.entry) == entry_size
        assert disclose(*sealed) == open_entry(sealed.entry, [OTHER_SECRET, SECRET]) == transaction


def test_opening_does_not_disclose_another_entry_of_the_same_transaction() -> None:
    with pytest.raises(VerificationError):
        disclose(seal(PAYMENT, KEY).entry, seal(PAYMENT, KEY).opening)


def test_invalid_key_or_transaction_is_named() -> None:
    for key in (b"", KEY[1:], b"\xff" * len(KEY), KEY[:-32] + bytes(32)):
        with pytest.raises(LocalError, match="public_key"):
            seal(PAYMENT, key)
    for transaction in (b"", bytes(MAX_TRANSACTION_BYTES + 1)):
        with pytest.raises(LocalError, match="transaction"):
            seal(transaction, KEY)


def test_entry_that_does_not_open_is_malformed_and_raises_no_error() -> None:
    entry, opening = seal(PAYMENT, KEY)
    poisoned = entry[:32] + seal(PAYMENT, KEY).entry[32:]
    has_low_order_point = entry[:1_120] + bytes(32) + entry[1_152:]
    entries = [PAYMENT, poisoned, has_low_order_point, seal(PAYMENT, OTHER_SECRET.public_key).entry]
    for position in range(0, len(entry), 32):
        entries.append(entry[:position])
        entries.append(entry[:position] + bytes([entry[position] ^ 1]) + entry[position + 1 :])
    for invalid in (b"", opening[:-1], opening + bytes(1_024), pad(bytes(32))):
        entries.append(sha256(invalid).digest() + encrypt(invalid, KEY, ENTRY_INFO))
    chain = PrivateChain(Ledger(), {0: SECRET})
    assert chain.try_block(make_block(chain, entry, *entries)) == [None, *[MALFORMED] * len(entries)]


def test_entry_that_does_not_open_aborts_on_a_chain_that_accepts_anything() -> None:
    chain = PrivateChain(Ledger(), {0: SECRET})
    entry = seal(PAYMENT, KEY).entry
    with patch.object(Ledger, "try_block", return_value=[None] * 3):
        assert chain.try_block(make_block(chain, entry, b"junk", entry)) == [None, MALFORMED]


def test_failed_plain_payment_of_the_example_cannot_be_repeated_to_probe_its_sender() -> None:
    victim = Ed25519Signer(b"v" * 32)
    attacker = Ed25519Signer(b"x" * 32)
    ledger = SignedLedger({victim.public_key.hex(): 7, attacker.public_key.hex(): 3})
    chain = PrivateChain(ledger, {0: SECRET})
    overdraft = seal(sign_payment(victim, attacker.public_key, 10, sequence=0), KEY).entry
    deposit = seal(sign_payment(attacker, victim.public_key, 3, sequence=0), KEY).entry
    chain.commit_block(make_block(chain, overdraft, deposit, overdraft, binding=None))
    assert ledger.get_account(victim.public_key) == {"balance": 10, "sequence": 1}


def test_plain_bundle_runs_a_sealed_transaction_and_skips_junk_and_stolen_ones() -> None:
    ledger = Ledger()
    chain = PrivateChain(ledger, {0: SECRET})
    plain = seal(make_payment("bob", "alice", 1), KEY)
    block = make_block(chain, b"junk", seal(PAYMENT, KEY).entry, plain.entry, binding=None)
    assert chain.try_block(block) == [None] * 3
    chain.commit_block(block)
    assert ledger.get_balance("alice") == INITIAL_BALANCE + 1


def test_block_accepts_the_two_newest_keys_that_have_started() -> None:
    secrets = {0: SECRET, 2: OTHER_SECRET, 3: Secret(b"c" * 32)}
    chain = PrivateChain(Ledger(), secrets)
    entries = [seal(PAYMENT, secret.public_key).entry for secret in secrets.values()]
    for expected in ([None, MALFORMED, MALFORMED], [None, None, MALFORMED], [MALFORMED, None, None]):
        assert chain.try_block(make_block(chain, *entries)) == expected
        chain.commit_block(make_block(chain))


def test_hash_of_an_unchanged_state_differs_by_secret_and_block() -> None:
    ledger = Ledger()
    hashes = {ledger.head.hash}
    for number in range(2):
        ledger.head = ExecutionHead(number, ledger.head.hash, None)
        hashes |= {PrivateChain(ledger, {0: secret}).get_head().hash for secret in (SECRET, OTHER_SECRET)}
    assert len(hashes) == 5


@pytest.mark.parametrize("method", ["get_head", "try_block", "commit_block"])
def test_error_of_the_chain_appears_only_in_its_output(method: str, capsys: pytest.CaptureFixture[str]) -> None:
    chain = PrivateChain(Ledger(), {0: SECRET})
    arguments = [] if method == "get_head" else [make_block(chain)]
    with patch.object(Ledger, method, side_effect=KeyError("alice")), pytest.raises(LocalError) as caught:
        getattr(chain, method)(*arguments)
    assert "alice" not in str(caught.value)
    assert "alice" in capsys.readouterr().err


def test_secret_is_private_and_never_replaced_and_a_missing_or_damaged_one_is_named(tmp_path: Path) -> None:
    keys = {7: create_secret(tmp_path, first_block=7)}
    with pytest.raises(LocalError, match=r"0\.secret"):
        read_secrets(tmp_path)
    keys[0] = create_secret(tmp_path)
    with pytest.raises(LocalError, match="first_block"):
        create_secret(tmp_path)
    assert {number: secret.public_key for number, secret in read_secrets(tmp_path).items()} == keys
    assert (tmp_path / "7.pub").read_text() == keys[7].hex()
    assert (tmp_path / "7.secret").stat().st_mode & 0o077 == 0
    (tmp_path / "7.secret").write_text("ab")
    with pytest.raises(LocalError, match=r"7\.secret"):
        read_secrets(tmp_path)


def test_repeated_query_gets_different_responses_that_only_it_can_open() -> None:
    query = SealedQuery(READER, KEY, "echo", 5)
    handlers = {"echo": lambda reader, value: [reader.hex(), value]}
    responses = {answer_query(query.request, [SECRET], handlers) for _ in range(2)}
    assert [query.open(response) for response in responses] == [[READER.public_key.hex(), 5]] * 2
    for response in (*responses, None, "0x"):
        with pytest.raises(VerificationError):
            SealedQuery(READER, KEY, "echo", 5).open(response)


@pytest.mark.parametrize("method", ["crash", "unknown"])
def test_failed_query_has_the_size_of_an_answer_and_quotes_no_state(method: str) -> None:
    handlers = {"crash": lambda reader: int("alice"), "succeed": lambda reader: 1}
    query = SealedQuery(READER, KEY, method)
    response = answer_query(query.request, [SECRET], handlers)
    assert len(response) == len(answer_query(SealedQuery(READER, KEY, "succeed").request, [SECRET], handlers))
    with pytest.raises(QueryRefusedError) as caught:
        query.open(response)
    assert "alice" not in str(caught.value)


def test_query_in_another_name_or_from_another_rollup_is_refused_as_is_an_entry() -> None:
    with patch.object(Ed25519Signer, "public_key", READER.public_key):
        forged = SealedQuery(Ed25519Signer(b"s" * 32), KEY, "read").request
    foreign = SealedQuery(READER, OTHER_SECRET.public_key, "read").request
    plaintext = OTHER_SECRET.decrypt(bytes.fromhex(foreign[2:]), QUERY_INFO)
    assert plaintext is not None
    forwarded = "0x" + encrypt(plaintext, KEY, QUERY_INFO).hex()
    entry = "0x" + seal(PAYMENT, KEY).entry[32:].hex()
    for request, check in ((forged, "signature"), (forwarded, "signature"), (foreign, "key"), (entry, "key")):
        with pytest.raises(LocalError) as caught:
            answer_query(request, [SECRET], {"read": lambda reader: 1})
        assert caught.value.check == check


def test_secret_that_is_added_or_removed_for_a_committed_block_is_named(tmp_path: Path) -> None:
    path = tmp_path / "usage.json"
    secrets = {0: SECRET, 1: OTHER_SECRET, 9: SECRET}
    for block_count in (3, 1):  # The second run is an interrupted replay.
        chain = PrivateChain(Ledger(), secrets, SecretUsage(path, secrets))
        for _ in range(block_count):
            chain.commit_block(make_block(chain))
    with pytest.raises(LocalError, match=r"3\.secret is late"):
        SecretUsage(path, [0, 1, 3])
    with pytest.raises(LocalError, match=r"1\.secret is missing"):
        SecretUsage(path, [0])
    SecretUsage(path, [0, 1, 4])
