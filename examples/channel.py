"""Fund a payment channel on one EVM chain, pay 1,000 times without a transaction, and withdraw on another chain.

The payer tries to close the channel with an old state, and the payee's watchtower answers with the latest one.

Run: `sequencer example channel`, or `python -m examples.channel http://127.0.0.1:8600`.
"""

import secrets
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from examples.channels.contract import Channel, ChannelStatus, SignedState
from examples.channels.party import Party
from examples.channels.watchtower import Watchtower
from examples.reporting import Log
from examples.session import ExampleSession, find_error, get_two_chains, run_as_script, run_example
from sequencer.node.toolkit import Disk, Durability
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, derive_key, get_address, load_contract

ALICE_KEY = derive_key(5)
BOB_KEY = derive_key(6)
WATCHTOWER_KEY = derive_key(7)
ALICE = get_address(ALICE_KEY)
BOB = get_address(BOB_KEY)
ALICE_DEPOSIT = 5_000
BOB_DEPOSIT = 1_000
PAYMENTS = 1_000
PAYMENT_AMOUNT = 3
DISPUTE_SECONDS = 5
DISPUTE_BLOCKS = 20


async def deploy_channel(evm: EvmClient, home: int, remote: int) -> Channel:
    """Deploy a new token and contract, give Bob the tokens for his deposit, and return the channel's terms."""
    constructor = "(string,string,address,uint256,uint256[])"
    arguments = encode_call(constructor, "Dollar", "USD", ALICE, ALICE_DEPOSIT + BOB_DEPOSIT, [home, remote])
    # The token gets the same address on both chains, and another one in each run.
    salt = secrets.token_bytes(32)
    for chain in (home, remote):
        token = await evm.deploy(chain, load_contract("BridgedToken").bytecode + arguments, key=ALICE_KEY, salt=salt)
    transfer = encode_call("transfer(address,uint256)", BOB, BOB_DEPOSIT)
    await evm.transact(Call(home, token, transfer, key=ALICE_KEY))
    contract = await evm.deploy(home, load_contract("Channels").bytecode, key=ALICE_KEY)
    return Channel(
        chain=home,
        contract=contract,
        parties=(ALICE, BOB),
        token=token,
        deposits=(ALICE_DEPOSIT, BOB_DEPOSIT),
        dispute_seconds=DISPUTE_SECONDS,
        dispute_blocks=DISPUTE_BLOCKS,
    )


def make_payments(channel: Channel) -> list[SignedState]:
    """Let Alice pay Bob, and return his state after each payment."""
    states = []
    with TemporaryDirectory() as directory:
        disk = Disk(Durability.OS)  # These files need not survive a power loss.
        alice = Party(channel, ALICE_KEY, Path(directory, "alice.json"), disk)
        bob = Party(channel, BOB_KEY, Path(directory, "bob.json"), disk)
        for _ in range(PAYMENTS):
            proposal = alice.propose(PAYMENT_AMOUNT)
            signature = bob.accept(proposal)
            alice.confirm(signature)
            states.append(bob.latest)
    return states


def get_bob_balance(signed: SignedState) -> int:
    """Return what a state gives to Bob, who is the channel's second party."""
    return signed.state.balances[1]


async def close_with_stale_state(evm: EvmClient, channel: Channel, stale: SignedState, log: Log) -> int:
    """Let Alice start a dispute with an old state, and return the version with which the channel closes."""
    log(f"\nAlice starts to close with the first state, in which Bob has {get_bob_balance(stale):,}.")
    await evm.send_bundle([channel.make_update(stale, key=ALICE_KEY), channel.make_dispute(key=ALICE_KEY)])
    log(f"  The dispute lasts {DISPUTE_SECONDS} seconds and {DISPUTE_BLOCKS} blocks.")
    while True:
        status, version = await channel.fetch_status(evm)
        if status is ChannelStatus.CLOSED:
            return version
        await evm.transact(Call(channel.chain, ALICE, key=ALICE_KEY))  # An idle devnet seals no blocks.
        await trio.sleep(DISPUTE_SECONDS / DISPUTE_BLOCKS)


async def run(session: ExampleSession) -> dict[str, object]:
    """Open the channel, pay, defeat a stale close, and check the balances on both chains."""
    log = session.log
    async with session.make_evm_client() as evm:
        home, remote = get_two_chains(evm)
        log(f"Alice deposits {ALICE_DEPOSIT:,} and Bob {BOB_DEPOSIT:,} on {home.name}, in one bundle.")
        channel = await deploy_channel(evm, home.chain_id, remote.chain_id)
        await evm.send_bundle(channel.make_deposit(key=ALICE_KEY) + channel.make_deposit(key=BOB_KEY))

        stale, *_, latest = make_payments(channel)
        log(f"Alice pays Bob {PAYMENTS:,} times without a transaction. His balance is {get_bob_balance(latest):,}.")
        log("Bob gives the latest state to a watchtower and goes offline.")
        watchtower = Watchtower(evm, channel, WATCHTOWER_KEY)
        watchtower.store(latest)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watchtower.run)
            closing_version = await close_with_stale_state(evm, channel, stale, log)
        is_latest = closing_version == latest.state.version
        log(f"  The channel has closed with {'the state from the watchtower' if is_latest else 'her state'}.")

        log(f"\nAlice withdraws on {home.name}. Bob withdraws on {remote.name}, in one transaction.")
        await evm.transact(channel.make_withdrawal(home.chain_id, key=ALICE_KEY))
        await evm.transact(channel.make_withdrawal(remote.chain_id, key=BOB_KEY))
        error = await find_error(evm, [channel.make_withdrawal(home.chain_id, key=BOB_KEY)])
        log(f"  His second withdrawal: {error or 'committed'}")

        alice_payout = await evm.read(home.chain_id, channel.token, "balanceOf(address)(uint256)", ALICE)
        bob_payout = await evm.read(remote.chain_id, channel.token, "balanceOf(address)(uint256)", BOB)
        home_supply = await evm.read(home.chain_id, channel.token, "totalSupply()(uint256)")
        remote_supply = await evm.read(remote.chain_id, channel.token, "totalSupply()(uint256)")
        log(f"  Alice has {alice_payout:,} on {home.name}, and Bob has {bob_payout:,} on {remote.name}.")

    total_paid = PAYMENTS * PAYMENT_AMOUNT
    passed = (
        is_latest
        and alice_payout == home_supply == ALICE_DEPOSIT - total_paid
        and bob_payout == remote_supply == BOB_DEPOSIT + total_paid
        and "nothing to withdraw" in error
    )
    log(f"Check: {'passed' if passed else 'FAILED'}.")
    payouts = {home.name: str(alice_payout), remote.name: str(bob_payout)}
    return {"passed": passed, "payments": PAYMENTS, "payouts": payouts}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
