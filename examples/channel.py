"""Fund a payment channel on one EVM chain, pay 1,000 times without a transaction, and withdraw on another chain.

The payer tries to close the channel with an old state, and the payee's watchtower answers with the latest one.

Run: `sequencer example channel`, or `python -m examples.channel http://127.0.0.1:8600`.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from examples.channels.contract import Channel, ChannelStatus, SignedState
from examples.channels.party import Party
from examples.channels.watchtower import Watchtower
from examples.session import ExampleSession, find_error, get_two_chains, run_as_script, run_example
from sequencer.node.toolkit import Disk, Durability
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, derive_key, get_address, load_contract

ALICE_KEY, BOB_KEY, WATCHTOWER_KEY = derive_key(5), derive_key(6), derive_key(7)
ALICE, BOB = get_address(ALICE_KEY), get_address(BOB_KEY)
DEPOSITS, PAYMENTS, PRICE = (5_000, 1_000), 1_000, 3
DISPUTE_SECONDS, DISPUTE_BLOCKS = 5, 20


async def deploy_channel(evm: EvmClient, home: int, remote: int) -> Channel:
    """Deploy a new token and contract, so that earlier runs do not matter, and give Bob his deposit."""
    constructor = "(string,string,address,uint256,uint256[])"
    arguments = encode_call(constructor, "Dollar", "USD", ALICE, sum(DEPOSITS), [home, remote])
    salt = secrets.token_bytes(32)
    for chain in (home, remote):
        token = await evm.deploy(chain, load_contract("BridgedToken").bytecode + arguments, key=ALICE_KEY, salt=salt)
    await evm.transact(Call(home, token, encode_call("transfer(address,uint256)", BOB, DEPOSITS[1]), key=ALICE_KEY))
    contract = await evm.deploy(home, load_contract("Channels").bytecode, key=ALICE_KEY)
    return Channel(home, contract, (ALICE, BOB), token, DEPOSITS, DISPUTE_SECONDS, DISPUTE_BLOCKS)


def make_payments(channel: Channel) -> list[SignedState]:
    """Let Alice pay Bob, and return his state after each payment."""
    states = []
    with TemporaryDirectory() as directory:
        disk = Disk(Durability.OS)  # These files need not survive a power loss.
        alice = Party(channel, ALICE_KEY, Path(directory, "alice.json"), disk)
        bob = Party(channel, BOB_KEY, Path(directory, "bob.json"), disk)
        for _ in range(PAYMENTS):
            alice.confirm(bob.accept(alice.propose(PRICE)))
            states.append(bob.latest)
    return states


async def run(session: ExampleSession) -> dict[str, object]:
    """Open the channel, pay, defeat a stale close, and check the balances on both chains."""
    log = session.log
    async with session.make_evm_client() as evm:
        (home, home_name), (remote, remote_name) = get_two_chains(evm)
        log(f"Alice deposits {DEPOSITS[0]:,} and Bob {DEPOSITS[1]:,} on {home_name}, in one bundle.")
        channel = await deploy_channel(evm, home, remote)
        await evm.send_bundle(channel.make_deposit(key=ALICE_KEY) + channel.make_deposit(key=BOB_KEY))

        stale, *_, latest = make_payments(channel)
        log(f"Alice pays Bob {PAYMENTS:,} times without a transaction. His balance is {latest.state.balances[1]:,}.")
        log("Bob gives the latest state to a watchtower and goes offline.")
        watchtower = Watchtower(evm, channel, WATCHTOWER_KEY)
        watchtower.store(latest)

        log(f"\nAlice starts to close with the first state, in which Bob has {stale.state.balances[1]:,}.")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watchtower.run)
            await evm.send_bundle([channel.make_update(stale, key=ALICE_KEY), channel.make_dispute(key=ALICE_KEY)])
            log(f"  The dispute lasts {DISPUTE_SECONDS} seconds and {DISPUTE_BLOCKS} blocks.")
            while (await channel.fetch_status(evm))[0] is not ChannelStatus.CLOSED:
                await evm.transact(Call(home, ALICE, key=ALICE_KEY))  # An idle devnet seals no blocks.
                await trio.sleep(DISPUTE_SECONDS / DISPUTE_BLOCKS)
        is_latest = (await channel.fetch_status(evm))[1] == latest.state.version
        log(f"  The channel has closed with {'the state from the watchtower' if is_latest else 'her state'}.")

        log(f"\nAlice withdraws on {home_name}. Bob withdraws on {remote_name}, in one transaction.")
        await evm.transact(channel.make_withdrawal(home, key=ALICE_KEY))
        await evm.transact(channel.make_withdrawal(remote, key=BOB_KEY))
        error = await find_error(evm, [channel.make_withdrawal(home, key=BOB_KEY)])
        log(f"  His second withdrawal: {error or 'committed'}")
        alice = await evm.read(home, channel.token, "balanceOf(address)(uint256)", ALICE)
        bob = await evm.read(remote, channel.token, "balanceOf(address)(uint256)", BOB)
        supplies = [await evm.read(chain, channel.token, "totalSupply()(uint256)") for chain in (home, remote)]
        log(f"  Alice has {alice:,} on {home_name}, and Bob has {bob:,} on {remote_name}.")

    expected = [DEPOSITS[0] - PAYMENTS * PRICE, DEPOSITS[1] + PAYMENTS * PRICE]
    passed = is_latest and [alice, bob] == supplies == expected and "nothing to withdraw" in error
    log(f"Check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "payments": PAYMENTS, "payouts": {home_name: str(alice), remote_name: str(bob)}}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
