"""`publish_entries` on a devnet in virtual time. Whatever happens, a reader gets each entry once and in order."""

import random
from contextlib import aclosing
from functools import partial

import pytest
import trio

from sequencer.protocol.items.bundle import MAX_ENTRIES_PER_LEG
from sequencer.sdk import Account, BundleBuilder, Client, ClientError, Sender, publish_entries, publishing, sign_bundle
from sequencer.sdk.sending.journal import PaymentJournal, read_journal
from sequencer.testing import Devnet
from tests.support.waiting import pass_virtual_time


@pytest.fixture(scope="module")
def devnet():
    with Devnet(1, "feed:data", time="virtual", seed=1) as running:
        yield running


def make_entries(bundles):
    return [b"%40000d" % number for number in range(bundles)]


def check_feed(devnet, publish, expected):
    """Run `publish` with a client and an account, and compare what a reader gets meanwhile with `expected`."""

    async def run():
        async with Client(devnet.get_url("val0")) as client:
            await client.fetch_genesis()
            start = (await client.get_status()).height + 1
            await publish(client, Account((await client.get_dev_accounts())[0].seed))
            await pass_virtual_time(2)  # A second copy would have run by now.
            end = (await client.get_status()).height
            entries = []
            async with aclosing(client.follow_data("feed", start)) as blocks:
                async for block in blocks:
                    entries += [entry for publication in block.publications for entry in publication.entries]
                    if block.height == end:
                        break
            return entries

    assert trio.run(run) == expected


def test_small_entries_share_bundles_and_bundles_share_blocks(devnet):
    entries = [b"%d" % number for number in range(10 * MAX_ENTRIES_PER_LEG)]
    published = []
    check_feed(devnet, lambda client, payer: publish_entries(client, "feed", payer, entries, published.append), entries)
    assert [(bundle.index, bundle.entry_count) for bundle in published] == [(n, MAX_ENTRIES_PER_LEG) for n in range(10)]
    assert len({bundle.height for bundle in published}) <= 4


def test_bundles_behind_one_whose_sequence_number_is_taken_do_not_overtake_it(devnet, monkeypatch):
    entries = make_entries(8)
    send = Sender.send
    rivals = []

    async def publish(client, payer):
        async def send_after_rival(sender, signed):
            if signed.bundle.legs[0].entries == (entries[3],) and not rivals:
                builder = BundleBuilder(client.genesis).add_payment(payer, payer.address, 1)
                rivals.append(sign_bundle(builder.build(payer, signed.bundle.sequence, 0), [payer]))
                await client.send_and_wait(rivals[0])
            await send(sender, signed)

        monkeypatch.setattr(Sender, "send", send_after_rival)
        await publish_entries(client, "feed", payer, entries)

    check_feed(devnet, publish, entries)
    assert rivals


@pytest.mark.release
@pytest.mark.parametrize("seed", range(3))
def test_repetitions_after_cancellations_finish_the_publication_with_a_small_journal(
    devnet, tmp_path, monkeypatch, seed
):
    monkeypatch.setattr(publishing, "MAX_OPEN_BUNDLES", 8)
    monkeypatch.setattr(publishing, "BUNDLES_PER_WRITE", 3)
    monkeypatch.setattr(publishing, "STREAM_SECONDS", 0.15)
    entries = make_entries(150)
    path = tmp_path / "journal.json"
    rng = random.Random(seed)
    indices = set()
    sizes = []

    async def publish(client, payer):
        while len(entries) - 1 not in indices:
            async with Client(devnet.get_url("val0"), client.genesis) as own:
                with PaymentJournal.open(path) as journal, trio.move_on_after(rng.uniform(0, 0.2)):
                    await publish_entries(own, "feed", payer, entries, lambda b: indices.add(b.index), journal=journal)
            sizes.append(len(read_journal(path).actions) if path.exists() else 0)

    check_feed(devnet, publish, entries)
    assert indices == set(range(len(entries)))
    assert len(sizes) > 3
    assert max(sizes) <= 16


@pytest.mark.release
@pytest.mark.parametrize("sent", [0, 3])
def test_recorded_bundles_that_have_expired_are_signed_again(devnet, monkeypatch, sent):
    monkeypatch.setattr("sequencer.sdk.builder.DEFAULT_VALID_SECONDS", 5)
    entries = make_entries(8)
    send = Sender.send

    async def send_some(sender, signed):
        if signed.bundle.legs[0].entries == (entries[1 + sent],):
            await sender.drain()
            raise ClientError("interrupted")
        await send(sender, signed)

    async def publish(client, payer):
        call = partial(publish_entries, client, "feed", payer, entries, journal=PaymentJournal())
        with monkeypatch.context() as patch:
            patch.setattr(Sender, "send", send_some)
            with pytest.raises(ClientError, match="interrupted"):
                await call()
        await pass_virtual_time(10)
        await call()

    check_feed(devnet, publish, entries)


@pytest.mark.release
def test_publication_that_runs_out_of_funds_continues_once_it_has_more(devnet):
    entries = make_entries(8)
    poor = Account(bytes([7]) * 32)

    async def publish(client, payer):
        call = partial(publish_entries, client, "feed", poor, entries, journal=PaymentJournal())
        await client.pay(payer, poor.address, 200_000)
        with pytest.raises(ClientError, match="UNFUNDED"):
            await call()
        await client.pay(payer, poor.address, 10**7)
        await call()

    check_feed(devnet, publish, entries)


@pytest.mark.release
def test_other_calls_of_the_payer_commit_during_a_publication_and_abort_none_of_it(devnet):
    entries = make_entries(60)

    async def publish(client, payer):
        before = sum((await client.get_account(payer)).sequences)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(publish_entries, client, "feed", payer, entries)
            for _ in range(5):
                await client.pay(payer, payer.address, 1)
        assert sum((await client.get_account(payer)).sequences) == before + 65

    check_feed(devnet, publish, entries)
