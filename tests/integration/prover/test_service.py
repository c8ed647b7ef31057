"""The prover's service against a real RPC server, with simulated proofs (Z9)."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field, replace
from hashlib import sha256
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio
from msgspec import structs

from sequencer.api.results.state import AccountResponse
from sequencer.execution.engine.startup import start_engine
from sequencer.node.extensions.validity_proofs.service import ProverService
from sequencer.node.rpc.methods import validity_proofs as handlers
from sequencer.protocol.chain.genesis import GenesisExecutor, RollupKind
from sequencer.protocol.chain.kinds import MAX_GAS_PER_SECOND, Security
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.host.effects import SubmissionResult
from sequencer.protocol.secured_rollups.payments import read_validity
from sequencer.protocol.secured_rollups.records import read_upload
from sequencer.protocol.secured_rollups.uploads import ProvenSegments, ValidityProof, make_upload_legs
from sequencer.sdk import Account, Client
from sequencer.sdk.builder import BundleBuilder
from sequencer.sdk.errors import ClientError
from sequencer.testing.simulated_proofs import SimulatedCircuits, accept_simulated_proofs
from tests.integration.rpc.conftest import RunningServer, serve
from tests.support.errors import raises
from tests.support.rpc_backend import InMemoryBackend, make_genesis, make_signer, make_transfer
from tests.support.waiting import wait_until

PAYER = Account(sha256(b"bob").digest())


class Executor(InMemoryBackend):
    """Executes the validity rollups alpha and beta, and orders each submission at once."""

    def __init__(self) -> None:
        genesis = make_genesis()
        rollups = tuple(
            replace(
                each,
                kind=RollupKind.EXTERNAL,
                executors=(GenesisExecutor(each.name, make_signer(each.name).public_key),),
                gas_per_second=MAX_GAS_PER_SECOND,
                security=Security.VALIDITY,
            )
            for each in genesis.rollups[:2]
        )
        super().__init__(
            replace(genesis, rollups=rollups, parameters=replace(genesis.parameters, upload_deposit=10**6))
        )
        self.engine = start_engine(self.amended_genesis, frozenset({1, 2}))
        self._sequence = 0

    async def submit_items(self, items: Sequence[bytes]) -> tuple[SubmissionResult, ...]:
        results = await super().submit_items(items)
        self.advance()
        return results

    async def pay(self, count: int, rollup: int = 1) -> None:
        """Commit some steps, and close their segment."""
        sequences = range(self._sequence, self._sequence + count)
        escapes = [make_transfer(self.amended_genesis, each, rollup=rollup, no_verdict=True) for each in sequences]
        await self.submit_items([escape.item_bytes for escape in escapes])
        self._sequence += count
        for _ in range(6):
            self.advance()


@dataclass
class Network:
    node: Executor
    server: RunningServer
    client: Client
    circuits: SimulatedCircuits
    events: list[dict[str, object]] = field(default_factory=list)

    async def prove(self, directory: Path, executors: Sequence[str] | None = None) -> dict[str, int]:
        """Run a new prover until all steps are final."""
        return await self.make_service(directory, executors).prove_committed()

    def make_service(self, directory: Path, executors: Sequence[str] | None = None, count: int = 2) -> ProverService:
        """Return a prover of the first `count` rollups."""
        urls = [self.server.url] if executors is None else executors
        rollups = self.node.amended_genesis.rollups[:count]
        return ProverService(self.client, urls, PAYER, rollups, self.circuits, directory, self._report)

    def _report(self, _: str, fields: dict[str, object]) -> None:
        self.events.append(fields)

    def list_starts(self) -> list[object]:
        return [each["first_segments"] for each in self.events if each["event"] == "accepted"]


@pytest.fixture
async def network(nursery: trio.Nursery) -> AsyncIterator[Network]:
    server = await serve(nursery, node := Executor())
    async with Client(server.url, node.amended_genesis, max_age_seconds=float("inf")) as client:
        await client.fetch_genesis()
        with accept_simulated_proofs():
            yield Network(node, server, client, SimulatedCircuits())


async def test_Z9_prover_that_crashes_repeats_no_saved_batch(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await network.node.pay(70)
    await network.node.pay(1, rollup=2)
    prove_batch = network.circuits.prove_batch

    def crash_in_the_second_batch(inputs: bytes) -> bytes:
        if network.circuits.batches == 1:
            raise LocalError("crashed", check="prover.exited")
        return prove_batch(inputs)

    with monkeypatch.context() as patch, raises(LocalError, "prover.exited"):
        patch.setattr(network.circuits, "prove_batch", crash_in_the_second_batch)
        await network.prove(tmp_path)
    assert await network.prove(tmp_path) == {"alpha": 70, "beta": 1}
    assert (network.circuits.batches, network.list_starts()) == (3, [[0, 0]])


async def test_Z9_new_prover_resumes_from_the_first_executor_that_has_the_balances(
    network: Network, tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handlers, "MAX_BALANCES_PER_QUERY", 1)
    monkeypatch.setattr("sequencer.node.extensions.validity_proofs.service.BALANCE_ATTEMPTS", 1)
    await network.node.pay(2)
    await network.prove(tmp_path / "first")
    await network.node.pay(3)
    behind = await serve(nursery, Executor())
    with pytest.raises(ClientError):
        await network.prove(tmp_path / "second", [behind.url])
    assert await network.prove(tmp_path / "second", [behind.url, network.server.url]) == {"alpha": 5, "beta": 0}
    assert network.list_starts() == [[0], [1]]
    await network.server.result("seq_getProvenBalances", {"rollup": "alpha"})  # This checks the OpenRPC schemas.
    await network.node.pay(1)
    await network.server.result("seq_getUnprovenSteps", {"rollup": "alpha"})


async def test_Z9_prover_stops_once_validators_refuse_a_proof(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(network.circuits, "fold", lambda *_: b"another version")
    await network.node.pay(1)
    with raises(VerificationError, "prover.refused"):
        await network.prove(tmp_path)


async def test_Z9_prover_whose_aggregate_is_overtaken_on_one_rollup_uploads_the_other_fold(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await network.node.pay(1)
    await network.node.pay(1, rollup=2)
    aggregate = network.circuits.aggregate
    rounds = iter(range(3))

    def overtake_on_alpha(folds: Sequence[bytes]) -> bytes:
        assert next(rounds, None) is not None, "beta is never proven"
        trio.from_thread.run(network.make_service(tmp_path / "rival", count=1).prove_committed)
        trio.from_thread.run(network.node.pay, 1)
        return aggregate(folds)

    monkeypatch.setattr(network.circuits, "aggregate", overtake_on_alpha)
    assert await network.prove(tmp_path) == {"alpha": 1, "beta": 1}


async def test_Z9_rollup_without_balances_does_not_hold_up_the_others(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.node.extensions.validity_proofs.service.BALANCE_ATTEMPTS", 1)
    await network.node.pay(1)
    await network.prove(tmp_path)
    await network.node.pay(1)
    await network.node.pay(1, rollup=2)
    with pytest.raises(ClientError, match="alpha"):
        await network.prove(tmp_path, [])
    assert read_validity(network.node.engine.state.system.get, 2).proven_steps == 1


async def test_Z9_prover_whose_upload_fails_needs_no_executor_to_repeat_it(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.node.extensions.validity_proofs.service.BALANCE_ATTEMPTS", 1)
    service = network.make_service(tmp_path, [])
    await network.node.pay(1)
    await service.prove_committed()
    await network.node.pay(1)
    with monkeypatch.context() as patch:
        patch.setattr(network.client, "transact", AsyncMock(side_effect=ClientError("unreachable")))
        with pytest.raises(ClientError, match="unreachable"):
            await service.prove_committed()
    assert await service.prove_committed() == {"alpha": 2, "beta": 0}


async def test_Z9_running_prover_reclaims_the_deposit_of_an_interrupted_upload(
    network: Network, tmp_path: Path, nursery: trio.Nursery
) -> None:
    client = network.client
    engine = network.node.engine
    proof = ValidityProof((ProvenSegments(1, 0, 1, bytes(32), 1, ()),), bytes(100_000))
    await client.transact(BundleBuilder(client.genesis).add_legs(make_upload_legs(proof, PAYER.address)[:1]), PAYER)
    balance = engine.state.system.get_fee_balance(PAYER.address)
    nursery.start_soon(network.make_service(tmp_path).run)
    await wait_until(lambda: read_upload(engine.state.system.get, PAYER.address) is None)
    assert engine.state.system.get_fee_balance(PAYER.address) > balance


async def test_Z9_prover_waits_while_an_upload_would_take_much_of_its_balance(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    get_account = network.client.get_account

    async def report_spike(address: bytes) -> AccountResponse:
        has_waited = any(each["event"] == "waiting" for each in network.events)
        return structs.replace(await get_account(address), prices={} if has_waited else {"system": {"uploads": 10**9}})

    monkeypatch.setattr(network.client, "get_account", report_spike)
    await network.node.pay(1)
    await network.prove(tmp_path)
    assert [each["event"] for each in network.events][-2:] == ["waiting", "accepted"]
