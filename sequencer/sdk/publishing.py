"""Publish any number of entries on a data rollup, in order and each exactly once.

The entries are packed into *groups*, one for each bundle. A publication alternates between two steps. First it sends
the oldest unfinished group through a `Submission`, which can find out what has become of an earlier attempt. Then it
streams the following groups through a `Sender`, until one of them fails to commit or the stream has had its time.

A bundle that is signed while its predecessor is open depends on that one (A16). The bundles that commit are therefore
always the first ones, even if another program takes one of their sequence numbers. Once a bundle has aborted or can no
longer run, the same holds for all that follow it, so their groups can be signed again.

The journal has the action `group/INDEX` for each open bundle, and for the latest finished ones. All earlier groups are
finished too. An action holds one of three records: a signed bundle, the same without its entries, or a result in JSON.
"""

import json
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from itertools import count, islice, takewhile

import anyio
from msgspec import Struct, structs

from sequencer.api.errors import explain_abort
from sequencer.api.results.state import AccountResponse
from sequencer.api.stream import SUBMIT_PATH
from sequencer.protocol.codec import encode
from sequencer.protocol.display import readable
from sequencer.protocol.errors import DecodeError, LocalError, find_cause
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.primitives import Digest, Height
from sequencer.sdk.builder import Account, BundleBuilder, pack_entries, sign_next
from sequencer.sdk.client import DEFAULT_WAIT_SECONDS, Client
from sequencer.sdk.connection.restarts import tolerate_restarts
from sequencer.sdk.errors import DEADLINE, ClientError, UnreachableError
from sequencer.sdk.sender import open_sender
from sequencer.sdk.sending.journal import JournalEntry, PaymentJournal, Signed
from sequencer.sdk.sending.send_queue import Completion, Fate

MAX_OPEN_BUNDLES = 128
"""These have at most 8 MiB, which a `Sender` takes without waiting."""
BUNDLES_PER_WRITE = 32
"""The bundles that share a write of the journal, when they are signed and again when they have committed.

A write takes two syncs, during which nothing is sent.
"""
STREAM_SECONDS = 10.0
PAUSE_SECONDS = 0.1
"""After streaming for that long, a publication pauses, so that the payer's other senders can get a sequence number."""

_ACTION_PREFIX = "group/"
_RESULT_PREFIX = b"{"
_STUB_PREFIX = b"-"
_STUB_ENTRIES = (b"-",)


@readable()
class PublishedBundle(Struct, frozen=True):
    """A bundle of a publication whose commit has been verified."""

    index: int
    """The number of bundles that precede it in the publication."""
    id: Digest
    height: Height
    entry_count: int
    entry_bytes: int

    def to_json(self) -> dict[str, object]:
        """Return the form in which a journal keeps it, and `sequencer bundle publish` prints it."""
        return {
            "id": f"0x{self.id.hex()}",
            "height": self.height,
            "entries": self.entry_count,
            "bytes": self.entry_bytes,
        }


async def publish_entries(
    client: Client,
    rollup: str,
    payer: Account,
    entries: Iterable[bytes],
    on_published: Callable[[PublishedBundle], object] = lambda _: None,
    *,
    journal: PaymentJournal | None = None,
) -> None:
    """Publish entries on a data rollup, and return once the commit of the last one is verified.

    Small entries share a bundle, and up to 8 MiB are in flight. The entries appear in their order and without a gap,
    also after an error. Bundles that `on_published` has not got by then may still commit.

    Args:
        client: Its nodes must be reachable over WebSockets.
        rollup: The name of a data rollup.
        payer: The account that signs and pays.
        entries: They are read only as fast as they are published. Reading them must not block.
        on_published: Gets each bundle in order. A repetition reports the latest ones of the earlier call again.
        journal: Lets a further call with the same entries and this journal continue after an error. Only one from
            `PaymentJournal.open` also outlasts a crash.

    Raises:
        LocalError: The rollup is not a data rollup, or an entry is empty or too large.
        ClientError: As in `Client.transact`.
    """
    if isinstance(entries, bytes | str):
        raise LocalError("entries: expected several byte strings; put a single one into a list")
    if not isinstance(journal, PaymentJournal | None):
        raise LocalError("journal: expected a PaymentJournal, such as that of `with PaymentJournal.open(path)`")
    client.genesis.get_data_rollup(rollup)
    await Publisher(client, rollup, payer, pack_entries(entries), on_published, journal or PaymentJournal()).run()


@dataclass(frozen=True, slots=True)
class _Group:
    index: int
    entries: list[bytes]

    @property
    def action(self) -> str:
        return f"{_ACTION_PREFIX}{self.index}"

    def describe(self, bundle_id: Digest, height: Height) -> PublishedBundle:
        return PublishedBundle(self.index, bundle_id, height, len(self.entries), sum(map(len, self.entries)))


class Publisher:
    """Does the work of `publish_entries`, for entries that `pack_entries` has already grouped."""

    def __init__(
        self,
        client: Client,
        rollup: str,
        payer: Account,
        groups: Iterable[list[bytes]],
        on_published: Callable[[PublishedBundle], object],
        journal: PaymentJournal,
    ) -> None:
        self._client = client
        self._rollup = rollup
        self._payer = payer
        self._on_published = on_published
        self._journal = journal
        first = min((int(action.removeprefix(_ACTION_PREFIX)) for action in journal.list_actions()), default=0)
        self._unread = islice(map(_Group, count(), groups), first, None)
        self._unfinished: deque[_Group] = deque()
        """The groups that have been read and are not known to be published."""
        self._reported: list[str] = []
        """The actions whose results the journal keeps until it has newer ones."""
        self._last_id: Digest | None = None
        """The id of the latest bundle that is known to be published."""

    async def run(self) -> None:
        """Publish all groups that the journal does not record as finished."""
        self._report_earlier_results()
        while (group := self._get_group(0)) is not None:
            await self._submit(group)
            if recorded := self._list_recorded():
                await self._stream(iter(recorded))
            elif self._get_group(0) is not None:
                await self._stream_new()

    def _get_group(self, offset: int) -> _Group | None:
        """Return an unfinished group, counting from the oldest, or None if the entries end before it."""
        if offset >= len(self._unfinished):
            self._unfinished += islice(self._unread, offset + 1 - len(self._unfinished))
        return self._unfinished[offset] if offset < len(self._unfinished) else None

    def _report_earlier_results(self) -> None:
        while (group := self._get_group(0)) and (record := self._journal.peek(group.action)).startswith(_RESULT_PREFIX):
            result = json.loads(record)
            self._report(group.describe(bytes.fromhex(result["id"][2:]), result["height"]))

    def _report(self, published: PublishedBundle) -> None:
        self._reported.append(self._unfinished.popleft().action)
        self._last_id = published.id
        self._on_published(published)

    def _finish(self, bundles: list[PublishedBundle]) -> None:
        """Record and report the results of the oldest groups. A repetition then needs no node that has their blocks."""
        results = {
            group.action: Signed(published.id, json.dumps(published.to_json()).encode())
            for group, published in zip(self._unfinished, bundles, strict=False)
        }
        self._journal.update(results, forget=self._reported)
        self._reported = []
        for published in bundles:
            self._report(published)

    def _restore(self, group: _Group, previous_id: Digest | None) -> SignedBundle | None:
        """Return the bundle that a stream has recorded for a group, unless it depends on a failed attempt."""
        record = self._journal.peek(group.action)
        if not record.startswith(_STUB_PREFIX):
            return None
        try:
            stub = decode_stored(record.removeprefix(_STUB_PREFIX), SignedBundle, "journal")
        except DecodeError:
            raise self._journal.make_damage_error() from None
        signed = _replace_entries(stub, tuple(group.entries))
        self._journal.require_ids(group.action, [signed.id])
        return signed if signed.bundle.deps in ((), (previous_id,)) else None

    def _list_recorded(self) -> list[SignedBundle]:
        """Return the open bundles that an earlier stream has left, as far as they may have committed or still can."""
        recorded: list[SignedBundle] = []
        previous_id = self._last_id
        while (group := self._get_group(len(recorded))) and (signed := self._restore(group, previous_id)):
            recorded.append(signed)
            previous_id = signed.id
        return recorded

    def _sign(self, group: _Group, account: AccountResponse, nonce_key: int, after: Digest | None) -> SignedBundle:
        builder = BundleBuilder(self._client.genesis).add_data(self._rollup, self._payer, group.entries)
        if after is not None:
            builder.add_dependency(after)
        return sign_next(builder, self._client.genesis, [self._payer], account, nonce_key)

    async def _submit(self, group: _Group) -> None:
        """Publish the oldest unfinished group. It is signed again only if its earlier bundle can never commit."""
        entry = JournalEntry(self._journal, group.action)
        record = entry.read() or b""
        if signed := self._restore(group, self._last_id):
            self._journal.update({group.action: Signed(signed.id, signed.item_bytes)})
        elif record.startswith(_STUB_PREFIX):
            entry.discard()

        async def sign(account: AccountResponse, nonce_key: int) -> SignedBundle:
            return self._sign(group, account, nonce_key, after=None)

        receipt = await self._client.resume(entry)
        if receipt is None or receipt.status is Status.ABORT:
            receipt = await self._client.transact_with(sign, self._payer.address, entry=entry)
        if receipt.status is Status.ABORT:
            raise ClientError(f"bundle 0x{receipt.bundle_id.hex()} aborted: {explain_abort(receipt.reason)}")
        self._finish([group.describe(receipt.bundle_id, receipt.decided_height)])

    async def _stream_new(self) -> None:
        """Sign and stream the next groups, while holding a nonce key and the payer's turn among other processes."""
        client = self._client
        address = self._payer.address
        with closing(await client.reserve_nonce_key(address)) as reservation, ExitStack() as turn:
            await reservation.wait_for_predecessors(DEFAULT_WAIT_SECONDS)
            await client.take_turn(address, turn)
            with tolerate_restarts(DEFAULT_WAIT_SECONDS):
                account = reservation.choose_sequence(await client.get_account(address))
            await self._stream(self._sign_following(account, reservation.nonce_key))
        if self._get_group(0) is not None:
            await anyio.sleep(PAUSE_SECONDS)

    def _sign_following(self, account: AccountResponse, nonce_key: int) -> Iterator[SignedBundle]:
        """Yield a bundle for each of the next groups, until the stream has had its time."""
        deadline = anyio.current_time() + STREAM_SECONDS
        sequences = list(account.pending_sequences)
        previous_id = self._last_id
        for index in count(self._unfinished[0].index):
            # The oldest group has the offset 0, also if all that were signed have finished.
            offset = index - self._unfinished[0].index if self._unfinished else 0
            if anyio.current_time() >= deadline or (group := self._get_group(offset)) is None:
                return
            account = structs.replace(account, pending_sequences=tuple(sequences))
            signed = self._sign(group, account, nonce_key, after=previous_id if offset else None)
            sequences[nonce_key] += 1
            previous_id = signed.id
            yield signed

    async def _stream(self, bundles: Iterator[SignedBundle]) -> None:
        """Send the bundles of the oldest unfinished groups, until all have committed or the oldest open one fails."""
        try:
            failure = await self._run_sender(bundles)
        except BaseExceptionGroup as group:
            error = find_cause(group)
            raise error from error.__cause__
        if failure is not None and (failure.fate, failure.reason) == (Fate.UNSENT, DEADLINE):
            remedy = "check that they are running, and that a proxy in front of them passes WebSockets on"
            raise UnreachableError(f"the nodes have taken no bundle on {SUBMIT_PATH} in time; {remedy}")

    async def _run_sender(self, bundles: Iterator[SignedBundle]) -> Completion | None:
        """Do the work of `_stream`, and return the completion of the bundle that has failed, if any."""
        open_ids: deque[Digest] = deque()
        completions: dict[Digest, Completion] = {}
        has_news = anyio.Event()

        def on_done(completion: Completion) -> None:
            completions[completion.id] = completion
            has_news.set()

        async with open_sender(self._client, on_done, accept_seconds=DEFAULT_WAIT_SECONDS) as sender:
            while True:
                has_news = anyio.Event()
                ended = list(takewhile(completions.__contains__, open_ids))
                commits = list(takewhile(_is_commit, map(completions.__getitem__, ended)))
                if len(commits) < len(ended):
                    self._finish_commits(commits)
                    return completions[ended[len(commits)]]
                if len(commits) >= min(BUNDLES_PER_WRITE, len(open_ids)):
                    self._finish_commits(commits)
                    for _ in commits:
                        del completions[open_ids.popleft()]
                may_add = len(open_ids) + BUNDLES_PER_WRITE <= MAX_OPEN_BUNDLES and all(
                    map(_is_commit, completions.values())
                )
                if may_add and (added := list(islice(bundles, BUNDLES_PER_WRITE))):
                    groups = islice(self._unfinished, len(open_ids), None)
                    stubs = zip(groups, map(_make_stub, added), strict=False)
                    self._journal.update({group.action: stub for group, stub in stubs})
                    for signed in added:
                        open_ids.append(signed.id)
                        await sender.send(signed)
                elif open_ids:
                    await has_news.wait()
                else:
                    return None

    def _finish_commits(self, commits: list[Completion]) -> None:
        """Finish the oldest groups, given the completions of their bundles."""
        published = []
        for group, commit in zip(self._unfinished, commits, strict=False):
            assert commit.height is not None
            published.append(group.describe(commit.id, commit.height))
        if published:
            self._finish(published)


def _is_commit(completion: Completion) -> bool:
    return completion.status is Status.COMMIT


def _make_stub(signed: SignedBundle) -> Signed:
    """Return the record of a bundle without its entries, with which each write of the journal would take megabytes."""
    return Signed(signed.id, _STUB_PREFIX + encode(_replace_entries(signed, _STUB_ENTRIES)))


def _replace_entries(signed: SignedBundle, entries: tuple[bytes, ...]) -> SignedBundle:
    (leg,) = signed.bundle.legs
    return replace(signed, bundle=replace(signed.bundle, legs=(replace(leg, entries=entries),)))
