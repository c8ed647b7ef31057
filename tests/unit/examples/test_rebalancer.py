"""Tests of the rebalancing agent against the real engine and light client, with a node that may lie."""

import math
from dataclasses import replace
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest

from examples.markets.rebalancer import Policy, Progress, open_agent
from examples.markets.routing import VALID_SECONDS, Holding, Pool
from sequencer.api import methods
from sequencer.api.encoding import to_hex
from sequencer.execution.engine.state_proofs import prove_sequence, prove_state
from sequencer.execution.proofs import build_state_proof_file
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import operation
from sequencer.sdk.client import Client
from sequencer.sdk.connection.transport import Params
from tests.support.core.execution import ALICE, BALANCE, BOB, sign_certificate, transfer
from tests.support.core.external_rollups import EXTERNAL_GENESIS
from tests.support.markets import RIVAL, ROLLUPS, TRADER, Market

A = Holding("alpha", "A")
B = Holding("gamma", "B")
POLICY = Policy(
    targets={A: Fraction(45, 100), B: Fraction(55, 100)},
    prices={"A": 1, "B": 1},
    tolerance=Fraction(3, 100),
    max_slippage=Fraction(2, 100),
    loss_budget=10**6,
    fee_budget=10**8,
)
"""Alice starts with equal amounts, so the first move sells 10,000 A."""


class EngineClient(Client):
    """Gets its proofs from an engine, and collects the bundles that it is asked to send."""

    def __init__(self) -> None:
        self.market = Market([Pool("beta", ("A", "B"), (10**6, 10**6))])
        self.market.harness.execute()
        self.sent: list[SignedBundle] = []
        self.lie = ""
        self.ms_per_call = 0
        super().__init__("http://127.0.0.1:9", self.market.genesis, max_age_seconds=math.inf)

    async def call(self, method: str, parameters: Params, path: str = "", *, rollup: str | None = None) -> Any:
        harness = self.market.harness
        request = methods.GET_PROOF.read_params(parameters)
        if self.ms_per_call:
            harness.execute(step_ms=self.ms_per_call)
        height = getattr(request, "height", None) or harness.engine.state.header.height
        signers = [0, 1, 2]
        if isinstance(request, methods.SequenceProofParams):
            proof = prove_sequence(harness.engine.state, height, request.address, request.nonce_key)
        else:
            assert isinstance(request, methods.StateProofParams)
            key = request.key.replace(ALICE.hex(), BOB.hex()) if self.lie == "account" else request.key
            height -= self.lie == "height"
            signers = signers[:2] if self.lie == "quorum" else signers
            proof = prove_state(harness.engine.state, height, ROLLUPS[request.rollup], key)
        commitment = harness.blocks[height - 1].commitment
        certificate = sign_certificate(commitment, signers, self.genesis)
        file = build_state_proof_file(proof, (commitment,), certificate)
        if self.lie == "value":
            file = file.replace(BALANCE.to_bytes(4, "big"), (2 * BALANCE).to_bytes(4, "big"))
        return {"proof": to_hex(file)}

    async def send(self, signed: SignedBundle) -> Any:
        self.sent.append(signed)

    async def step(self, directory: Path, policy: Policy = POLICY) -> Progress:
        """Run one step of a newly started agent."""
        with open_agent(self, TRADER, policy, directory / "journal") as agent:
            return await agent.step()


async def test_restarted_agent_resends_the_same_bytes_and_moves_once(tmp_path: Path) -> None:
    client = EngineClient()
    for _ in range(3):
        assert await client.step(tmp_path) is Progress.WAITING
        client.market.harness.execute()
    assert client.sent == [client.sent[0]] * 3
    assert client.market.submit(client.sent[0]).status is Status.COMMIT
    assert await client.step(tmp_path) is Progress.BALANCED
    assert client.market.get_changes(ALICE) == {A: -10_000, B: 9_871}


async def test_lost_bundle_is_replaced_only_once_it_cannot_be_included(tmp_path: Path) -> None:
    client = EngineClient()
    await client.step(tmp_path)
    client.market.harness.execute(step_ms=1_000 * VALID_SECONDS + 920)
    await client.step(tmp_path)
    client.market.harness.execute()
    await client.step(tmp_path)
    first, resent, second = client.sent
    assert first == resent != second
    assert [client.market.submit(each).status for each in (first, second)] == [Status.INADMISSIBLE, Status.COMMIT]


async def test_bundle_has_not_expired_after_slow_proofs(tmp_path: Path) -> None:
    client = EngineClient()
    client.ms_per_call = 1_000 * VALID_SECONDS // 4
    await client.step(tmp_path)
    assert client.market.submit(client.sent[0]).status is Status.COMMIT


@pytest.mark.parametrize("rollup", ["delta", "gamma", "nowhere"])
def test_holding_on_an_external_or_unknown_rollup_or_one_without_assets_is_refused(tmp_path: Path, rollup: str) -> None:
    policy = replace(POLICY, targets={A: Fraction(1, 2), Holding(rollup, "B"): Fraction(1, 2)})
    client = Client("http://127.0.0.1:9", EXTERNAL_GENESIS)
    with pytest.raises(LocalError, match="targets"), open_agent(client, TRADER, policy, tmp_path / "journal"):
        pass


@pytest.mark.parametrize(("field", "value"), [("targets", {A: 0.5, B: 0.5}), ("nonce_key", 16)])
def test_invalid_policy_is_refused(field: str, value: Any) -> None:
    with pytest.raises(LocalError, match=field):
        replace(POLICY, **{field: value})


async def test_bundle_is_not_sent_if_the_journal_cannot_be_written(tmp_path: Path) -> None:
    client = EngineClient()
    (tmp_path / "journal.tmp").mkdir()
    with pytest.raises(Exception, match="cannot write"):
        await client.step(tmp_path)
    assert client.sent == []


@pytest.mark.parametrize("lie", ["value", "account", "height", "quorum"])
async def test_false_balance_is_refused(tmp_path: Path, lie: str) -> None:
    client = EngineClient()
    client.market.harness.execute()
    client.lie = lie
    with pytest.raises(VerificationError):
        await client.step(tmp_path)
    assert client.sent == []


@pytest.mark.parametrize(("gift", "reason"), [(1, ""), (20_000, "OUT_OF_RANGE")])
async def test_bundle_aborts_only_if_a_balance_has_changed_materially(tmp_path: Path, gift: int, reason: str) -> None:
    client = EngineClient()
    await client.step(tmp_path)
    client.market.act(RIVAL, B.rollup, transfer(ALICE, gift, B.asset))
    result = client.market.submit(client.sent[0])
    assert result.status is (Status.ABORT if reason else Status.COMMIT)
    assert reason in result.reason


async def test_manipulated_pool_neither_fills_a_bundle_nor_causes_another(tmp_path: Path) -> None:
    client = EngineClient()
    await client.step(tmp_path)
    client.market.act(RIVAL, "beta", operation("swap", "A", "B", 30_000, 1))
    assert "SLIPPAGE" in client.market.submit(client.sent[0]).reason
    assert await client.step(tmp_path) is Progress.NO_ROUTE
    balanced = replace(POLICY, targets={A: Fraction(1, 2), B: Fraction(1, 2)})
    for pair in [("B", "A"), ("A", "B")] * 3:
        client.market.act(RIVAL, "beta", operation("swap", *pair, 60_000, 1))
        assert await client.step(tmp_path, balanced) is Progress.BALANCED
    assert (len(client.sent), client.market.get_changes(ALICE)) == (1, {})


@pytest.mark.parametrize("policy", [replace(POLICY, loss_budget=1_000), replace(POLICY, fee_budget=600_000)])
async def test_oscillating_targets_cannot_exceed_a_budget_across_restarts(tmp_path: Path, policy: Policy) -> None:
    client = EngineClient()
    fees = 0
    for turn in range(20):
        share = Fraction(48 if turn % 2 else 53, 100)
        progress = await client.step(
            tmp_path, replace(policy, targets={A: share, B: 1 - share}, tolerance=Fraction(1, 40))
        )
        if progress is Progress.OVER_BUDGET:
            break
        result = client.market.submit(client.sent[-1])
        assert result.status is Status.COMMIT
        fees += result.fee
    assert progress is Progress.OVER_BUDGET
    assert len(client.sent) >= 2
    assert fees <= policy.fee_budget
    assert -sum(client.market.get_changes(ALICE).values()) <= policy.loss_budget


async def test_journal_that_is_locked_foreign_or_damaged_is_refused(tmp_path: Path) -> None:
    client = EngineClient()
    await client.step(tmp_path)
    with open_agent(client, TRADER, POLICY, tmp_path / "journal"), pytest.raises(LocalError, match="in use"):
        await client.step(tmp_path)
    with pytest.raises(LocalError, match="another network, account or nonce key"):
        await client.step(tmp_path, replace(POLICY, nonce_key=1))
    (tmp_path / "journal").write_text("{")
    with pytest.raises(LocalError, match="damaged"):
        await client.step(tmp_path)
