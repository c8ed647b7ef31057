"""The limits of the address book, and the verification of its records."""

import random
from contextlib import suppress

import pytest
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.peer.envelope import ENVELOPE_DOMAIN, make_unsigned, seal_record, unmarshal_envelope

from p2p.address_book import MAX_ENTRIES_PER_SOURCE, MAX_ENTRIES_PER_SUBNET, AddressBook, PeerRecord
from p2p.addresses import HostPort, Scope
from p2p.errors import ProtocolViolation
from p2p.py_libp2p.records import sign_record, verify_record
from p2p.sockets import connect


def add(book: AddressBook, name: str, host: str, source: str = "source", sequence: int = 1) -> None:
    book.add(PeerRecord(name, sequence, HostPort(host, 1).multiaddress, name.encode()), source, Scope.PUBLIC)


def probe_all(book: AddressBook, is_reached: bool, now: float = 0) -> None:
    while entry := book.select_probe(now):
        book.record_probe(entry, is_reached, now)


def test_record_is_valid_only_if_its_own_peer_signed_an_address_that_can_be_dialed() -> None:
    record = sign_record(bytes(32), "/dns/a.example.org/tcp/1", 7)
    assert verify_record(record.envelope) == record
    forged = seal_record(unmarshal_envelope(record.envelope).record(), create_new_key_pair(b"x" * 32).private_key)
    wildcard = sign_record(bytes(32), "/ip4/0.0.0.0/tcp/1", 7)
    for envelope in (b"", record.envelope.replace(b".org", b".net"), forged.marshal_envelope(), wildcard.envelope):
        with pytest.raises(ProtocolViolation):
            verify_record(envelope)


@pytest.mark.parametrize(
    "host", ["net_a_1", "db--1.example.org", "xn--bcher-kva.example", "a." * 100 + "org", "2600::1"]
)
def test_record_can_hold_any_host_that_the_settings_accept(host: str) -> None:
    record = sign_record(bytes(32), HostPort(host, 1).multiaddress, 7)
    assert verify_record(record.envelope) == record


def test_record_omits_the_interface_of_a_link_local_address() -> None:
    record = sign_record(bytes(32), "/ip6/fe80::1%eth0/tcp/1", 7)
    assert verify_record(record.envelope).address == "/ip6/fe80::1/tcp/1"


@pytest.mark.parametrize("address", ["/dns/a.example.org/tcp/1", "/ip4/11.0.0.1/tcp/1", "/ip6/2600::1/tcp/1"])
def test_damaged_record_raises_only_a_violation_even_if_it_is_signed(address: str) -> None:
    generator = random.Random(address)
    key = create_new_key_pair(bytes(32)).private_key
    valid = sign_record(bytes(32), address, 7).envelope

    def damage(data: bytes) -> bytes:
        position = generator.randrange(len(data))
        return data[:position] + generator.randbytes(generator.choice((0, 1, 1, 1))) + data[position + 1 :]

    for _ in range(300):
        envelope = unmarshal_envelope(valid)
        envelope.raw_payload = damage(envelope.raw_payload)
        envelope.signature = key.sign(make_unsigned(ENVELOPE_DOMAIN, envelope.payload_type, envelope.raw_payload))
        for data in (damage(valid), envelope.marshal_envelope()):
            with suppress(ProtocolViolation):
                verify_record(data)


def test_only_a_newer_record_changes_an_address() -> None:
    book = AddressBook()
    for host, sequence in (("11.0.0.1", 1), ("11.0.0.2", 2), ("11.0.0.1", 1), ("11.0.0.3", 2)):
        add(book, "peer", host, sequence=sequence)
    assert book.entries["peer"].record.address == "/ip4/11.0.0.2/tcp/1"


@pytest.mark.parametrize(
    "host", ["10.0.0.1", "127.0.0.1", "169.254.169.254", "fd00::1", "::ffff:10.0.0.1", "64:ff9b::a00:1", "localhost"]
)
async def test_private_address_from_a_public_peer_is_neither_stored_nor_dialed(host: str) -> None:
    book = AddressBook()
    add(book, "peer", host)
    assert not book.entries
    with pytest.raises(OSError, match="is private"):
        await connect(HostPort(host, 1), Scope.PUBLIC)


def test_public_addresses_stay_limited_and_public_if_a_private_peer_passes_them_on() -> None:
    book = AddressBook()
    for number in range(100):
        book.add(PeerRecord(str(number), 1, f"/dns/hostile{number}.org/tcp/1", b""), "10.0.0.0/24", Scope.PRIVATE)
    assert [entry.scope for entry in book.entries.values()] == [Scope.PUBLIC] * MAX_ENTRIES_PER_SOURCE


def test_flooding_source_gets_few_entries_and_no_more_choices_than_another() -> None:
    book = AddressBook()
    for number in range(100):
        add(book, f"hostile{number}", f"12.0.{number}.1")
    assert len(book.entries) == MAX_ENTRIES_PER_SOURCE
    add(book, "honest", "11.0.0.1", source="other")
    assert all("honest" in book.list_candidates()[:2] for _ in range(10))


def test_one_subnet_keeps_few_entries_whatever_their_sources() -> None:
    book = AddressBook()
    for number in range(20):
        add(book, f"peer{number}", f"12.0.0.{number}", source=str(number))
    probe_all(book, is_reached=True)
    assert len(book.entries) == MAX_ENTRIES_PER_SUBNET


def test_full_book_keeps_reached_peers_and_accepts_validators(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.address_book.MAX_ENTRIES", 2)
    book = AddressBook()
    book.pin(["validator"])
    add(book, "reached", "11.0.0.1")
    probe_all(book, is_reached=True)
    for name in ("first", "second", "third", "validator"):
        add(book, name, "12.0.0.1")
    assert list(book.entries) == ["reached", "third", "validator"]


def test_record_is_shared_only_while_its_probes_succeed_and_then_expires() -> None:
    book = AddressBook()
    add(book, "peer", "11.0.0.1")
    assert book.select_shared() == []
    probe_all(book, is_reached=True)
    assert book.select_shared() == [b"peer"]
    add(book, "never reached", "12.0.0.1")
    probe_all(book, is_reached=False, now=86_400)
    assert (book.select_shared(), list(book.entries)) == ([], ["peer"])
    for day in range(2, 6):
        probe_all(book, is_reached=False, now=day * 86_400)
    assert not book.entries
