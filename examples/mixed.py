"""Send one bundle across an external EVM, an embedded EVM, a built-in and a data rollup.

The example starts its own devnet. The bundle bridges a token from the external rollup to the embedded one, pays gold on
the built-in rollup and publishes a note. It commits once, and then each leg that can fail makes it abort. Finally the
executor is killed, and the embedded rollup keeps running while a bundle waits for the missing verdict.

Run: `sequencer example mixed`, or `python -m examples.mixed`. With `--geth`, geth runs the external rollup.
"""

import sys
from dataclasses import dataclass
from typing import NamedTuple

import trio

from examples.reporting import Log, make_log, report_result
from sequencer.sdk import Account, BundleBuilder, explain_abort, make_balance_key, operation
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, Outcome, derive_key, get_address, load_contract
from sequencer.testing import Devnet

EXTERNAL = "outer"
EMBEDDED = "inner"
BUILT_IN = "bank"
DATA = "notes"
KEY = derive_key(0)
OTHER_KEY = derive_key(1)
HOLDER = get_address(KEY)
SUPPLY = 1_000
TOKENS = 10
GOLD = 5
GAS = 200_000
WAIT_SECONDS = 120.0


class Holdings(NamedTuple):
    """The holder's tokens on both EVM rollups, and Bob's gold."""

    external_tokens: int
    embedded_tokens: int
    gold: int


@dataclass(frozen=True, slots=True)
class Scenario:
    """The accounts and the token that the bundles use."""

    evm: EvmClient
    alice: Account
    bob: Account
    token: bytes

    def make_parts(self, failing: str = "") -> list[Call | BundleBuilder]:
        """Return the bundle, with a fault in its leg on the rollup `failing`."""
        tokens = SUPPLY + 1 if failing == EXTERNAL else TOKENS
        claimant = bytes(20) if failing == EMBEDDED else HOLDER
        gold = 10**18 if failing == BUILT_IN else GOLD

        bridge = encode_call("bridge(uint256,address,uint256)", self.evm.get_rollup(EMBEDDED).chain_id, HOLDER, tokens)
        claim = encode_call("claim(uint256,address)", self.evm.get_rollup(EXTERNAL).chain_id, claimant)
        other_legs = BundleBuilder(self.evm.client.genesis)
        other_legs.add_leg(BUILT_IN, self.alice, [operation("transfer", "gold", self.bob.address, gold)])
        other_legs.add_data(DATA, self.alice, [b"paid for the bridged tokens"])
        return [
            Call(EXTERNAL, self.token, bridge, key=KEY, gas=GAS),
            Call(EMBEDDED, self.token, claim, key=KEY, gas=GAS),
            other_legs,
        ]

    async def send(self, failing: str = "") -> Outcome:
        item = await self.evm.sign_wrapper(self.make_parts(failing), self.alice)
        await self.evm.submit(item)
        return await self.evm.wait(item, WAIT_SECONDS)

    async def read_tokens(self, rollup: str) -> int:
        return int(await self.evm.read(rollup, self.token, "balanceOf(address)(uint256)", HOLDER))

    async def read_holdings(self) -> Holdings:
        key = make_balance_key("gold", self.bob.address)
        gold = await self.evm.client.call("seq_getState", {"rollup": BUILT_IN, "key": key})
        return Holdings(
            external_tokens=await self.read_tokens(EXTERNAL),
            embedded_tokens=await self.read_tokens(EMBEDDED),
            gold=int(gold["value"]),
        )


async def deploy_token(evm: EvmClient, rollups: list[str]) -> bytes:
    """Create a `BridgedToken` at the same address on each rollup. The first gets the supply."""
    chain_ids = [evm.get_rollup(name).chain_id for name in rollups]
    constructor = "constructor(string,string,address,uint256,uint256[])"
    initcode = load_contract("BridgedToken").bytecode
    initcode += encode_call(constructor, "Token", "TOK", HOLDER, SUPPLY, chain_ids)[4:]
    (address,) = {await evm.deploy(name, initcode, key=KEY, salt=bytes(32)) for name in rollups}
    return address


async def run(devnet: Devnet, log: Log) -> dict[str, object]:
    """Send the bundles through the validator, and return the result."""
    async with EvmClient(devnet.ready["rpc"]) as evm:
        accounts = {account.name: Account(account.seed) for account in await evm.client.get_dev_accounts()}
        token = await deploy_token(evm, [EXTERNAL, EMBEDDED])
        scenario = Scenario(evm, accounts["alice"], accounts["bob"], token)
        before = await scenario.read_holdings()
        expected = Holdings(external_tokens=SUPPLY - TOKENS, embedded_tokens=TOKENS, gold=before.gold + GOLD)

        log(f"One bundle bridges {TOKENS} tokens from {EXTERNAL} to {EMBEDDED}, pays gold and publishes a note.")
        outcome = await scenario.send()
        log(f"  It {'committed' if outcome.is_committed else 'aborted'} at height {outcome.height}.")
        passed = outcome.is_committed and await scenario.read_holdings() == expected

        reasons = []
        for failing in (EXTERNAL, EMBEDDED, BUILT_IN):
            log(f"\nThe same bundle with a fault in its leg on {failing}:")
            outcome = await scenario.send(failing)
            reasons.append(outcome.reason)
            log(f"  {explain_abort(outcome.reason)}")
            passed &= outcome.reason.startswith(f"NO:{failing}:") and await scenario.read_holdings() == expected

        log(f"\nThe executor of {EXTERNAL} is killed, and the bundle is sent again.")
        item = await evm.sign_wrapper(scenario.make_parts(), scenario.alice)
        await trio.to_thread.run_sync(devnet.kill, devnet.executors[0])
        await evm.submit(item)
        payment = await evm.transact(Call(EMBEDDED, HOLDER, key=OTHER_KEY, value=1), seconds=WAIT_SECONDS)
        log(f"  A payment on {EMBEDDED} committed at height {payment.height} without it.")
        outcome = await evm.wait(item, WAIT_SECONDS)
        reasons.append(outcome.reason)
        log(f"  The bundle aborted. {explain_abort(outcome.reason)}")
        passed &= outcome.reason == f"TIMEOUT:{EXTERNAL}" and await scenario.read_tokens(EMBEDDED) == TOKENS
    log(f"\nAtomicity check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "aborts": reasons}


def main(is_json: bool = False, uses_geth: bool = False) -> int:
    """Run the example and return its exit status."""
    log = make_log(is_json)
    external = f"{EXTERNAL}:{'geth' if uses_geth else 'evm'}:executors=1"
    with Devnet(
        validators=1, rollups=f"{external},{EMBEDDED}:evm,{BUILT_IN}:transfer,{DATA}:data", strict=False
    ) as devnet:
        result = trio.run(run, devnet, log)
    return report_result(result, is_json)


if __name__ == "__main__":
    sys.exit(main(uses_geth="--geth" in sys.argv))
