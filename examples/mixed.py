"""Send one bundle across an external EVM, an embedded EVM, a built-in and a data rollup.

The example starts its own devnet. The bundle bridges a token from the external rollup to the embedded one, pays gold on
the built-in rollup and publishes a note. It commits once, and then each leg that can fail makes it abort. Finally the
executor is killed, and the embedded rollup keeps running while a bundle waits for the missing verdict.

Run: `sequencer example mixed`, or `python -m examples.mixed`. With `--geth`, geth runs the external rollup.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from functools import partial

import trio

from sequencer.sdk import Account, BundleBuilder, explain_abort, make_balance_key, operation
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, Outcome, derive_key, get_address, load_contract
from sequencer.testing import Devnet

EXTERNAL, EMBEDDED, BUILT_IN, DATA = "outer", "inner", "bank", "notes"
KEY, OTHER_KEY = derive_key(0), derive_key(1)
HOLDER = get_address(KEY)
SUPPLY, TOKENS, GOLD, GAS = 1_000, 10, 5, 200_000
WAIT_SECONDS = 120.0


class Scenario:
    """The accounts and the token that the bundles use."""

    def __init__(self, evm: EvmClient, alice: Account, bob: Account, token: bytes) -> None:
        self.evm, self.alice, self.bob, self.token = evm, alice, bob, token

    def make_parts(self, failing: str = "") -> list[Call | BundleBuilder]:
        """Return the bundle, with a fault in its leg on the rollup `failing`."""
        source, destination = (self.evm.get_rollup(name).chain_id for name in (EXTERNAL, EMBEDDED))
        tokens = SUPPLY + 1 if failing == EXTERNAL else TOKENS
        bridge = encode_call("bridge(uint256,address,uint256)", destination, HOLDER, tokens)
        claim = encode_call("claim(uint256,address)", source, bytes(20) if failing == EMBEDDED else HOLDER)
        payment = operation("transfer", "gold", self.bob.address, 10**18 if failing == BUILT_IN else GOLD)
        others = BundleBuilder(self.evm.client.genesis).add_leg(BUILT_IN, self.alice, [payment])
        return [
            Call(EXTERNAL, self.token, bridge, key=KEY, gas=GAS),
            Call(EMBEDDED, self.token, claim, key=KEY, gas=GAS),
            others.add_data(DATA, self.alice, [b"paid for the bridged tokens"]),
        ]

    async def send(self, failing: str = "") -> Outcome:
        item = await self.evm.sign_wrapper(self.make_parts(failing), self.alice)
        await self.evm.submit(item)
        return await self.evm.wait(item, WAIT_SECONDS)

    async def read_tokens(self, rollup: str) -> int:
        return int(await self.evm.read(rollup, self.token, "balanceOf(address)(uint256)", HOLDER))

    async def read_holdings(self) -> tuple[int, int, int]:
        """Return the holder's tokens on both EVM rollups, and Bob's gold."""
        key = make_balance_key("gold", self.bob.address)
        gold = await self.evm.client.call("seq_getState", {"rollup": BUILT_IN, "key": key})
        return await self.read_tokens(EXTERNAL), await self.read_tokens(EMBEDDED), int(gold["value"])


async def deploy_token(evm: EvmClient, rollups: list[str]) -> bytes:
    """Create a `BridgedToken` at the same address on each rollup. The first gets the supply."""
    chain_ids = [evm.get_rollup(name).chain_id for name in rollups]
    constructor = "constructor(string,string,address,uint256,uint256[])"
    initcode = load_contract("BridgedToken").bytecode
    initcode += encode_call(constructor, "Token", "TOK", HOLDER, SUPPLY, chain_ids)[4:]
    (address,) = {await evm.deploy(name, initcode, key=KEY, salt=bytes(32)) for name in rollups}
    return address


async def run(devnet: Devnet, log: Callable[[str], object]) -> dict[str, object]:
    """Send the bundles through the validator, and return the result."""
    async with EvmClient(devnet.ready["rpc"]) as evm:
        accounts = {each.name: Account(each.seed) for each in await evm.client.get_dev_accounts()}
        scenario = Scenario(evm, accounts["alice"], accounts["bob"], await deploy_token(evm, [EXTERNAL, EMBEDDED]))
        gold = (await scenario.read_holdings())[2]
        log(f"One bundle bridges {TOKENS} tokens from {EXTERNAL} to {EMBEDDED}, pays gold and publishes a note.")
        outcome, expected = await scenario.send(), (SUPPLY - TOKENS, TOKENS, gold + GOLD)
        log(f"  It {'committed' if outcome.is_committed else 'aborted'} at height {outcome.height}.")
        passed, reasons = outcome.is_committed and await scenario.read_holdings() == expected, []

        for failing in (EXTERNAL, EMBEDDED, BUILT_IN):
            log(f"\nThe same bundle with a fault in its leg on {failing}:")
            reasons.append(reason := (await scenario.send(failing)).reason)
            log(f"  {explain_abort(reason)}")
            passed &= reason.startswith(f"NO:{failing}:") and await scenario.read_holdings() == expected

        log(f"\nThe executor of {EXTERNAL} is killed, and the bundle is sent again.")
        item = await evm.sign_wrapper(scenario.make_parts(), scenario.alice)
        await trio.to_thread.run_sync(devnet.kill, devnet.executors[0])
        await evm.submit(item)
        payment = await evm.transact(Call(EMBEDDED, HOLDER, key=OTHER_KEY, value=1), seconds=WAIT_SECONDS)
        log(f"  A payment on {EMBEDDED} committed at height {payment.height} without it.")
        reasons.append(reason := (await evm.wait(item, WAIT_SECONDS)).reason)
        log(f"  The bundle aborted. {explain_abort(reason)}")
        passed &= reason == f"TIMEOUT:{EXTERNAL}" and await scenario.read_tokens(EMBEDDED) == TOKENS
    log(f"\nAtomicity check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "aborts": reasons}


def main(is_json: bool = False, uses_geth: bool = False) -> int:
    """Run the example and return its exit status."""
    log: Callable[[str], object] = (lambda line: None) if is_json else partial(print, flush=True)
    external = f"{EXTERNAL}:{'geth' if uses_geth else 'evm'}:executors=1"
    with Devnet(
        validators=1, rollups=f"{external},{EMBEDDED}:evm,{BUILT_IN}:transfer,{DATA}:data", strict=False
    ) as devnet:
        result = trio.run(run, devnet, log)
    if is_json:
        print(json.dumps(result))
    return 0 if result["passed"] else 1


if __name__ == "__main__":
    sys.exit(main(uses_geth="--geth" in sys.argv))
