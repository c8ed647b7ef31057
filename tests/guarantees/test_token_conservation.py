"""Conservation of `BridgedToken`: a rollup whose executors forge its messages pays out only what it holds."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import pytest
import trio
from msgspec import structs

from examples.mixed import HOLDER, KEY, SUPPLY, deploy_token
from sequencer.sdk import Account
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing import Devnet
from tests.guarantees.network import MAX_SECONDS
from tests.support.tools import needs_engine

pytestmark = needs_engine

GAS = 300_000


class ForgingClient(EvmClient):
    """Declares that the first leg of a bundle sends `amount` tokens, whatever the leg really sends."""

    amount = 0

    async def _simulate(self, calls: Sequence[Any], conditions: Any = ()) -> Any:
        report = await super()._simulate(calls, conditions)
        sender, *other_legs = report.legs
        logs = [log | {"data": log["data"][:-32] + self.amount.to_bytes(32)} for log in sender.logs]
        return structs.replace(report, legs=[structs.replace(sender, logs=logs), *other_legs])


@dataclass
class Token:
    """A deployed `BridgedToken`, and the client and the payer of the bundles that move it."""

    evm: EvmClient
    payer: Account
    address: bytes

    @classmethod
    async def deploy(cls, evm: EvmClient, rollups: list[str]) -> Token:
        accounts = await evm.client.get_dev_accounts()
        return cls(evm, Account(accounts[0].seed), await deploy_token(evm, rollups))

    def make_legs(self, source: str, destination: str, amount: int) -> list[Call]:
        source_id = self.evm.get_rollup(source).chain_id
        destination_id = self.evm.get_rollup(destination).chain_id
        burn = encode_call("bridge(uint256,address,uint256)", destination_id, HOLDER, amount)
        claim = encode_call("claim(uint256,address)", source_id, HOLDER)
        return [
            Call(source, self.address, burn, key=KEY, gas=GAS),
            Call(destination, self.address, claim, key=KEY, gas=GAS),
        ]

    async def send(self, legs: list[Call]) -> None:
        await self.evm.send_bundle(legs, payer=self.payer, seconds=MAX_SECONDS)

    async def forge(self, destination: str, amount: int) -> str:
        """Claim tokens that the rollup `liar` has not burned. Return the reason of the abort, or "" for a commit."""
        async with ForgingClient(self.evm.client.endpoint.url) as forger:
            forger.amount = amount
            wrapper = await forger.sign_wrapper(self.make_legs("liar", destination, 0), self.payer)
            await forger.submit(wrapper)
            outcome = await forger.wait(wrapper, MAX_SECONDS)
        return outcome.reason

    async def read_supply(self, rollup: str) -> int:
        return int(await self.evm.read(rollup, self.address, "totalSupply()(uint256)"))


def make_devnet() -> Devnet:
    rollups = "inner:evm,honest:evm:executors=1,liar:evm:executors=1"
    return Devnet(1, rollups, byzantine={"liar-0": "forged_transfers"}, time="virtual", seed=1)


@pytest.mark.parametrize(("victim", "amount"), [("inner", 11), ("honest", 1)])
def test_lying_rollup_cannot_return_more_than_a_chain_has_sent_to_it(victim: str, amount: int) -> None:
    async def attack(url: str) -> None:
        async with EvmClient(url) as evm:
            token = await Token.deploy(evm, ["inner", "honest", "liar"])
            await token.send(token.make_legs("inner", "liar", 15))
            await token.send(token.make_legs("liar", "inner", 5) + token.make_legs("inner", "honest", 5))

            assert await token.forge(victim, amount) == f"NO:{victim}:REVERT@legs[1]"
            assert await token.read_supply("inner") == SUPPLY - 15
            assert await token.read_supply("honest") == 5

    with make_devnet() as devnet:
        trio.run(attack, devnet.ready["rpc"])


@pytest.mark.parametrize(("amount", "expected_supply"), [(SUPPLY - 15, SUPPLY), (SUPPLY - 14, 15)])
def test_lying_home_can_issue_the_rest_of_the_supply_and_no_more(amount: int, expected_supply: int) -> None:
    async def attack(url: str) -> None:
        async with EvmClient(url) as evm:
            token = await Token.deploy(evm, ["liar", "inner"])
            await token.send(token.make_legs("liar", "inner", 15))

            await token.forge("inner", amount)
            assert await token.read_supply("inner") == expected_supply

    with make_devnet() as devnet:
        trio.run(attack, devnet.ready["rpc"])
