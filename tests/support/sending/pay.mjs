// Makes or continues one payment with the TypeScript client, and prints what the client has reported.
// The arguments are the node's URL, the way to send, a key, a file for the signed bundle, a gas limit and a timeout.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { privateKeyToAccount } from "viem/accounts";
import { Client, operation, seedToAccount, signBundle, signEvmBundle } from "sequencer-client";

const [url, way, key, file, gas, timeoutMs] = process.argv.slice(2);
const options = { timeoutMs: Number(timeoutMs) };
const client = await Client.connect(url);
const makeLeg = () => ({ rollup: "inner", account: privateKeyToAccount(key), to: `0x${"77".repeat(20)}`, gas: BigInt(gas) });

async function sign() {
  if (way === "ethereum") return signEvmBundle(client.genesis, { legs: [{ ...makeLeg(), nonce: 0 }], validUntil: 2n ** 40n });
  const payer = seedToAccount(key);
  const legs = [{ rollup: "alpha", operations: [operation("transfer", "gold", payer.address, 1n)] }];
  return signBundle(await client.prepareBundle({ payer: payer.address, legs }), [payer]);
}

async function pay() {
  if (way !== "sendBundle") {
    if (!existsSync(file)) writeFileSync(file, JSON.stringify(await sign()));
    return client.sendAndWait(JSON.parse(readFileSync(file, "utf8")), options);
  }
  if (!existsSync(file)) return client.sendBundle([makeLeg()], options);
  // This call signs for itself, so its caller can only look up the id that the error has named.
  return client.getProof({ kind: "outcome", id: readFileSync(file, "utf8") }).catch(() => ({ status: "open" }));
}

try {
  console.log((await pay()).status);
} catch (error) {
  if (way === "sendBundle" && error.id) writeFileSync(file, error.id);
  console.log(error.name === "NotFinalError" ? "open" : `${error.name}: ${error.message}`);
}
