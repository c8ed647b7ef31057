// Pays BOB five units of TOKEN on both chains or on neither. The variables are those of docs/guides/evm.md.
import { createPublicClient, encodeFunctionData, erc20Abi, http } from "viem";
import { privateKeyToAccount } from "viem/accounts";
import { sendBundle } from "./bundle.mjs";

const { RPC, KEY, TOKEN, BOB } = process.env;
const account = privateKeyToAccount(KEY);
const data = encodeFunctionData({ abi: erc20Abi, functionName: "transfer", args: [BOB, 5n] });
const connect = (rollup) => createPublicClient({ transport: http(`${RPC}/evm/${rollup}`) });

const { status, bundleHash } = await sendBundle([
  { client: connect("evm-a"), account, to: TOKEN, data },
  { client: connect("evm-b"), account, to: TOKEN, data },
]);
console.log(status, bundleHash);
