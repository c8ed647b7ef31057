/** Sends bundles until the node at RPC has been upgraded to a `fee_base` of LAST_FEE, and then checks other clients. */
import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import type { Hex } from "viem";
import { Client, operation, seedToAccount, signBundle, verifyReceipt } from "sequencer-client";

const url = process.env.RPC!;
const genesisHash = process.env.GENESIS_HASH as Hex;
const client = await Client.connect(url, { genesisHash });
const pinned = await Client.connect(url, { genesisHash, pinGenesis: true });
const payer = seedToAccount(process.env.SEED as Hex);

async function send(sender: Client) {
  const legs = [{ rollup: "alpha", operations: [operation("set", "kv/typescript", 1n)] }];
  const signed = await signBundle(await sender.prepareBundle({ payer: payer.address, legs }), [payer]);
  const receipt = await sender.sendAndWait(signed);
  assert.equal(receipt.status, "committed");
  return { signed, receipt };
}

const first = await send(client);
while (String(client.genesis.parameters.feeBase) !== process.env.LAST_FEE) await send(client);
verifyReceipt(client.light, first.receipt.proof, first.signed);

const getSequences = async () =>
  (await client.request<{ pending_sequences: number[] }>("seq_getAccount", [payer.address])).pending_sequences;
const sequences = await getSequences();
await assert.rejects(send(pinned), { name: "OutdatedGenesisError", message: /pinGenesis/ });
assert.deepEqual(await getSequences(), sequences);

while (client.light.nextEpoch === client.genesis.firstEpoch) {
  await setTimeout(100);
  await client.syncEpochs();
}
await send(await Client.connect(url, { genesisHash }));
await send(new Client(url, pinned.genesis, { trust: client.light.trust }));

const latecomer = await Client.connect(url);
assert.equal((await latecomer.getProof({ kind: "outcome", id: first.signed.id })).decidedHeight, first.receipt.decidedHeight);
