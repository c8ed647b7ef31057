"""Prove the unproven steps of validity rollups, and upload the proofs to the log (Z9)."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import trio

from sequencer.api import methods
from sequencer.api.file_lookups import ensure_directory
from sequencer.api.l1_urls import hide_secrets
from sequencer.api.validity_proofs import ProvenBalancesParams, UnprovenStepsParams
from sequencer.node.extensions.validity_proofs.folding import (
    Circuits,
    Folded,
    SavedFold,
    fold_unproven_steps,
    make_ledger,
)
from sequencer.node.store.disk import Disk
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import DecodeError, LocalError, VerificationError
from sequencer.protocol.items.fees import VERIFICATION_BYTES
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.pricing import Resource
from sequencer.protocol.primitives import SYSTEM_NAME, RollupId
from sequencer.protocol.secured_rollups.payments import UnprovenSteps
from sequencer.protocol.secured_rollups.records import make_upload_key
from sequencer.protocol.secured_rollups.uploads import (
    ProvenSegments,
    ValidityProof,
    make_announced_legs,
    make_upload_legs,
)
from sequencer.protocol.validity_proofs.ledger import ValidityLedger
from sequencer.protocol.validity_proofs.proofs import AGGREGATE_SLOTS
from sequencer.sdk.builder import Account, BundleBuilder, suggest_max_price
from sequencer.sdk.client import Client
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import ClientError

MIN_AFFORDABLE_UPLOADS = 32
POLL_SECONDS = 0.25
RETRY_SECONDS = 5.0
BALANCE_ATTEMPTS = 20
"""How often the executors are asked, one poll apart. They may not have executed the latest proof yet."""

Report = Callable[[str, dict[str, object]], None]
"""Takes a sentence about the prover's progress, and the same facts as fields."""


async def run_in_thread[T](work: Callable[[], T]) -> T:
    """Run blocking work that an interrupt need not wait for."""
    options: dict[str, Any] = {"abandon_on_cancel": True}  # libp2p installs outdated trio stubs.
    return await trio.to_thread.run_sync(work, **options)


class AllCircuits(Circuits, Protocol):
    """What the service needs of `ProverProgram`."""

    def aggregate(self, folds: Sequence[bytes]) -> bytes: ...


class ProverService:
    """Proves some validity rollups of one network.

    Args:
        client: Serves the unproven steps and takes the uploads.
        executors: The URLs of nodes that may have the balances. Their answers are checked.
        payer: Pays the fees of the uploads, and their deposit, which it gets back. It earns the step fees (W15).
        directory: Holds the saved folds of this network.
    """

    def __init__(
        self,
        client: Client,
        executors: Sequence[str],
        payer: Account,
        rollups: Sequence[Rollup],
        circuits: AllCircuits,
        directory: Path,
        report: Report,
    ) -> None:
        self._client = client
        self._executors = executors
        self._payer = payer
        self._rollups = sorted(rollups, key=lambda rollup: rollup.id)
        self._circuits = circuits
        self._directory = directory
        self._report = report
        ensure_directory(directory, parents=True)
        self._ledgers: dict[RollupId, tuple[ValidityLedger, ...]] = {}
        """The states before and after the latest fold. One of them is proven unless another prover was faster."""

    async def run(self) -> None:
        """Prove new steps until cancelled. Failures of nodes are reported and retried."""
        while True:
            try:
                await reclaim_deposit(self._client, self._payer)
                while True:
                    if not await self._prove_round():
                        await trio.sleep(POLL_SECONDS)
            except ClientError as error:
                self._report(f"{error}; retrying", {"event": "retry", "error": str(error)})
                await trio.sleep(RETRY_SECONDS)

    async def prove_committed(self) -> dict[str, int]:
        """Prove all steps that have committed so far, and return the number of proven steps by rollup name."""
        targets = [(await self._fetch_unproven_steps(rollup)).record.steps for rollup in self._rollups]
        while True:
            all_unproven = [await self._fetch_unproven_steps(rollup) for rollup in self._rollups]
            proven = [unproven.record.proven_steps for unproven in all_unproven]
            if all(count >= target for count, target in zip(proven, targets, strict=True)):
                return {rollup.name: count for rollup, count in zip(self._rollups, proven, strict=True)}
            # Waiting for the open segments saves a second proof.
            if all(
                unproven.is_full or unproven.end_step >= target
                for unproven, target in zip(all_unproven, targets, strict=True)
            ):
                await self._prove_round()
            else:
                await trio.sleep(POLL_SECONDS)

    async def _prove_round(self) -> bool:
        """Prove the current unproven steps of each rollup, and return whether there were any."""
        folds = []
        failure = None
        for rollup in self._rollups:
            try:
                if (folded := await self._fold(rollup)) is not None:
                    folds.append(folded)
            except ClientError as error:
                failure = error  # A rollup whose executors are down must not hold up the others.
        for start in range(0, len(folds), AGGREGATE_SLOTS):
            group = folds[start : start + AGGREGATE_SLOTS]
            if len(group) > 1:
                self._report(f"Aggregating the folds of {len(group)} rollups.", {"event": "aggregating"})
                proofs = [job.saved.fold for job in group]
                proof = await run_in_thread(partial(self._circuits.aggregate, proofs))
                await self._upload(ValidityProof(tuple(job.segments for job in group), proof))
            # An aggregate is stale once another prover is faster on one of its rollups. The other folds are not.
            for job in group:
                if await self._count_final(job.segments) < job.segments.end_segment:
                    await self._upload(ValidityProof((job.segments,), job.saved.fold))
        if failure is not None:
            raise failure
        return bool(folds)

    async def _count_final(self, segments: ProvenSegments) -> int:
        return (await self._fetch_unproven_steps(self._client.genesis.get_rollup(segments.rollup))).first_segment

    async def _fetch_unproven_steps(self, rollup: Rollup) -> UnprovenSteps:
        response = await self._client.request(methods.GET_UNPROVEN_STEPS, UnprovenStepsParams(rollup.name))
        try:
            return response.to_unproven_steps()
        except ValueError as error:
            raise DecodeError("$.payments", str(error)) from None

    async def _fold(self, rollup: Rollup) -> Folded | None:
        unproven = await self._fetch_unproven_steps(rollup)
        if not unproven.payments:
            return None
        proven = next(
            (ledger for ledger in self._ledgers.get(rollup.id, ()) if ledger.state == unproven.record.proven), None
        )
        if proven is None and (proven := await self._fetch_ledger(rollup, unproven)) is None:
            return None
        ledger = await run_in_thread(proven.copy)
        self._ledgers[rollup.id] = proven, ledger
        path = self._directory / f"{rollup.name}.fold"
        saved = None
        with suppress(FileNotFoundError, DecodeError):
            saved = decode(path.read_bytes(), SavedFold, "saved")

        def save(latest: SavedFold) -> None:
            Disk().replace(path, encode(latest))
            fields = {"event": "folded", "rollup": rollup.name, "steps": latest.end_step, "of": unproven.end_step}
            self._report(f"{rollup.name}: {latest.end_step:,} of {unproven.end_step:,} steps are folded.", fields)

        count = len(unproven.payments)
        fields = {"event": "proving", "rollup": rollup.name, "steps": count}
        self._report(f"{rollup.name}: proving {count:,} step{'s' * (count > 1)}.", fields)
        return await run_in_thread(lambda: fold_unproven_steps(self._circuits, rollup, unproven, ledger, saved, save))

    async def _fetch_ledger(self, rollup: Rollup, unproven: UnprovenSteps) -> ValidityLedger | None:
        """Return the proven state from the first executor that has it, or None if another proof has replaced it."""
        if unproven.first_segment == 0:
            return make_ledger(rollup, unproven, ())
        problems = {}
        for _ in range(BALANCE_ATTEMPTS):
            for url in self._executors:
                try:
                    async with Endpoint(url) as executor:
                        return make_ledger(rollup, unproven, await _fetch_balances(executor, rollup, unproven))
                except (ClientError, DecodeError, VerificationError) as error:
                    problems[url] = f"{hide_secrets(url)}: {error}"
            if (await self._fetch_unproven_steps(rollup)).first_segment != unproven.first_segment:
                return None
            await trio.sleep(POLL_SECONDS)
        causes = "; ".join(problems.values())
        raise ClientError(f"no node has the proven balances of {rollup.name} ({causes}); pass --executor")

    async def _wait_for_price(self, size: int) -> int:
        """Return a `max_price` once an upload of `size` bytes is affordable, so that a spike cannot drain the payer."""
        lowest_fee = max(1, self._client.genesis.parameters.fee_per_byte * (size + VERIFICATION_BYTES))
        has_reported = False
        while True:
            account = await self._client.get_account(self._payer.address)
            price = account.prices.get(SYSTEM_NAME, {}).get(Resource.UPLOADS, 1)
            if price == 1 or price * lowest_fee * MIN_AFFORDABLE_UPLOADS <= account.fee_balance:
                return suggest_max_price(account.prices)
            if not has_reported:
                text = (
                    f"Uploads cost {price:,} times their lowest fee. Waiting for a lower price or a larger fee balance."
                )
                self._report(text, {"event": "waiting", "price": price})
            has_reported = True
            await trio.sleep(POLL_SECONDS)

    async def _upload(self, proof: ValidityProof) -> None:
        """Upload a proof, and wait until validators have accepted it or another one that makes it unnecessary."""
        client = self._client
        payer = self._payer
        for leg in make_announced_legs(proof, payer.address):
            builder = BundleBuilder(client.genesis).add_legs([leg])
            receipt = await client.transact(builder, payer, max_price=await self._wait_for_price(len(proof.proof)))
            if receipt.reason in ("UPLOAD_STALE", "UPLOAD_QUEUED"):
                self._report("Another proof came first.", {"event": "stale"})
                return
            if receipt.status is not Status.COMMIT:
                deposit = client.genesis.parameters.upload_deposit
                remedy = f"the account needs a fee balance of {deposit:,} besides the fees, and no other uploads"
                raise LocalError(f"the upload aborted with {receipt.reason}; {remedy}", check="prover.upload")
        while await _has_upload(client, payer):  # noqa: ASYNC110
            await trio.sleep(POLL_SECONDS)
        remaining = [rollup.end_segment - await self._count_final(rollup) for rollup in proof.rollups]
        if not any(remaining):
            names = [client.genesis.get_rollup(rollup.rollup).name for rollup in proof.rollups]
            starts = [rollup.first_segment for rollup in proof.rollups]
            fields = {"event": "accepted", "rollups": names, "first_segments": starts, "bytes": len(proof.proof)}
            self._report(f"Validators accepted one proof of {len(proof.proof):,} bytes for {', '.join(names)}.", fields)
        elif min(remaining) > 0:
            remedy = "use the same version of this program as the validators"
            raise VerificationError(
                f"validators refused the proof and kept its deposit; {remedy}", check="prover.refused"
            )


async def reclaim_deposit(client: Client, payer: Account) -> None:
    """End an upload that a crash or a failed node has interrupted, because it would lose its deposit (W8)."""
    if await _has_upload(client, payer):
        # This replaces an incomplete upload. It covers no segment, so it is stale and returns the deposit (Z6).
        (leg,) = make_upload_legs(ValidityProof((ProvenSegments(1, 0, 0, ZERO_DIGEST, 0, ()),), b""), payer.address)
        await client.transact(BundleBuilder(client.genesis).add_legs([leg]), payer)
    while await _has_upload(client, payer):  # noqa: ASYNC110
        await trio.sleep(POLL_SECONDS)


async def _has_upload(client: Client, payer: Account) -> bool:
    params = methods.StateParams(SYSTEM_NAME, make_upload_key(payer.address))
    return (await client.request(methods.GET_STATE, params)).value is not None


async def _fetch_balances(executor: Endpoint, rollup: Rollup, unproven: UnprovenSteps) -> list[tuple[str, int]]:
    balances: list[tuple[str, int]] = []
    # The list can name each key twice, and the limit stops a node that never sends a last page.
    start = 0
    limit = 2 * unproven.record.proven.size
    while len(balances) <= limit:
        page = await executor.request(methods.GET_PROVEN_BALANCES, ProvenBalancesParams(rollup.name, start))
        if page.proven_steps != unproven.record.proven_steps:
            raise ClientError(f"it has {page.proven_steps} final steps instead of {unproven.record.proven_steps}")
        balances += [(balance.key, balance.amount) for balance in page.balances]
        if page.next is None or not page.balances:
            break
        start = page.next
    return balances
