/** Creates a Uniswap v2 pool of gold and cash on each of two rollups. It reads its contracts from the repository's root. */
import { readFileSync } from "node:fs";
import { concat, createPublicClient, encodeDeployData, encodeFunctionData, getCreate2Address, http } from "viem";
import { maxUint256, parseEther, toHex, zeroAddress, zeroHash, type Abi, type Hex, type PublicClient } from "viem";
import { mnemonicToAccount } from "viem/accounts";
import { Client, type TransactionRequest } from "sequencer-client";

const CREATE2_DEPLOYER = "0x4e59b44847b379578588920cA78FbF26c0B4956C";
const INCLUDED = "sequencer/api/contracts/artifacts";
const UNISWAP = "node_modules/@uniswap";
const GOLD_RESERVE = parseEther("100000");
const DEVNET_MNEMONIC = "test test test test test test test test test test test junk";

export const client = await Client.connect(process.env.SEQUENCER_RPC ?? "http://127.0.0.1:8600");
export const connect = (rollup: string): PublicClient => createPublicClient({ transport: http(`${client.url}/evm/${rollup}`) });
export const getAccount = (addressIndex: number) => mnemonicToAccount(DEVNET_MNEMONIC, { addressIndex });
const account = getAccount(0);

/** Describes a contract that has the same address on every rollup. */
function load(path: string, args: unknown[], salt: Hex = zeroHash) {
  const { abi, bytecode } = JSON.parse(readFileSync(`${path}.json`, "utf8")) as { abi: Abi; bytecode: string };
  const initcode = encodeDeployData({ abi, bytecode: `0x${bytecode.replace("0x", "")}`, args });
  const address = getCreate2Address({ from: CREATE2_DEPLOYER, salt, bytecode: initcode });
  return { abi, address, deployment: concat([salt, initcode]) };
}
type Contract = ReturnType<typeof load>;

/** Returns a leg that calls a contract from the devnet's first account. */
export function call(rollup: string, { abi, address }: Contract, functionName: string, ...args: unknown[]) {
  return { rollup, account, to: address, data: encodeFunctionData({ abi, functionName, args }) };
}

/** Sends the legs as one bundle, and throws unless it commits. */
export async function commit(...legs: TransactionRequest[]): Promise<void> {
  const { id, status, reason } = await client.sendBundle(legs);
  if (status !== "committed") throw new Error(`bundle ${id} aborted: ${reason}`);
}

/**
 * Deploys what the rollups lack, and opens new pools in which gold costs 1 on `cheap` and 2 on `dear`.
 * Returns the contracts, and the chain ids of both rollups.
 */
export async function openMarkets(cheap: string, dear: string) {
  const [cheapId, dearId] = await Promise.all([cheap, dear].map((rollup) => connect(rollup).getChainId()));
  const owner = account.address;
  const salt = toHex(crypto.getRandomValues(new Uint8Array(32)));
  const factory = load(`${UNISWAP}/v2-core/build/UniswapV2Factory`, [owner]);
  const router = load(`${UNISWAP}/v2-periphery/build/UniswapV2Router02`, [factory.address, zeroAddress]);
  const cash = load(`${INCLUDED}/Token`, ["Cash", "CASH", owner, maxUint256]);
  const gold = load(`${INCLUDED}/BridgedToken`, ["Gold", "GLD", owner, 2n * GOLD_RESERVE, [cheapId, dearId]], salt);
  const arbitrage = load(`${INCLUDED}/Arbitrage`, [router.address, cash.address]);
  for (const { address, deployment } of [factory, router, cash, gold, arbitrage]) {
    for (const rollup of [cheap, dear]) {
      const code = await connect(rollup).getCode({ address });
      if (!code) await commit({ rollup, account, to: CREATE2_DEPLOYER, data: deployment });
    }
  }

  const addLiquidity = (rollup: string, price: bigint) => {
    const amounts = [GOLD_RESERVE, price * GOLD_RESERVE];
    const minimumAmounts = [0n, 0n];
    const deadline = maxUint256;
    return [
      call(rollup, gold, "approve", router.address, maxUint256),
      call(rollup, cash, "approve", router.address, maxUint256),
      call(rollup, router, "addLiquidity", gold.address, cash.address, ...amounts, ...minimumAmounts, owner, deadline),
    ];
  };
  await commit(call(cheap, cash, "approve", arbitrage.address, maxUint256), ...addLiquidity(cheap, 1n));
  await commit(
    call(cheap, gold, "bridge", dearId, owner, GOLD_RESERVE),
    call(dear, gold, "claim", cheapId, owner),
    ...addLiquidity(dear, 2n),
  );
  return { router, cash, gold, arbitrage, cheapId, dearId };
}
