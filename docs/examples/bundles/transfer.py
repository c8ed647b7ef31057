"""Pay BOB five units of TOKEN on both chains or on neither. The variables are those of docs/guides/evm.md."""

import asyncio
import os

from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, RevertedError, parse_ethereum_address, verify_proof

KEY = bytes.fromhex(os.environ["KEY"][2:])
TOKEN, BOB = (parse_ethereum_address(os.environ[name], name) for name in ("TOKEN", "BOB"))


def _pay(rollup: str, amount: int) -> Call:
    return Call(rollup, TOKEN, encode_call("transfer(address,uint256)", BOB, amount), key=KEY)


async def _main() -> None:
    async with EvmClient(os.environ["RPC"]) as client:
        item = await client.sign_bundle([_pay("evm-a", 5), _pay("evm-b", 5)])
        await client.submit(item)
        (await client.wait(item)).require_commit()
        receipt = verify_proof(await client.fetch_proof(item), client.client.light, item.hashes)
        print("proven:", receipt.status.name)

        try:
            await client.send_bundle([_pay("evm-a", 5), _pay("evm-b", 5000)])
        except RevertedError as error:
            print(error)


asyncio.run(_main())
