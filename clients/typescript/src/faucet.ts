/** Funds the account that pays for a sender's wrappers on a devnet, whose nodes publish the key of a faucet. */
import { concat, keccak256, stringToHex, type Address, type Hex } from "viem";
import { operation, type BundleRequest } from "./builder.js";
import { signBundle, type Bundle } from "./bundle.js";
import { seedToAccount, type Account } from "./crypto.js";
import { DroppedError, RpcError } from "./errors.js";
import type { SignedBundle } from "./item.js";

/** This covers the deposit of a bundle at raised prices too. */
const FEE_AMOUNT = 100_000_000_000n;
const NONCE_KEYS = 16;
const MAX_ATTEMPTS = 32;
const METHOD_NOT_FOUND = -32601;
const SERVER_ERROR = -32000;

/** What the faucet needs of a client. */
interface Sender {
  request<T>(method: string, params?: object): Promise<T>;
  prepareBundle(request: Omit<BundleRequest, "sequence" | "validFrom">): Promise<Bundle>;
  sendAndWait(bundle: SignedBundle): Promise<unknown>;
}

/**
 * Returns the payer of an Ethereum address. Each has its own, so that senders do not compete for sequence numbers.
 *
 * @throws RpcError with the reason NO_PAYER if the network is not a devnet.
 */
export async function fundDevnetPayer(client: Sender, sender: Address): Promise<Account> {
  const faucet = await fetchFaucet(client);
  const payer = seedToAccount(keccak256(concat([stringToHex("sequencer devnet payer"), sender])));
  const account = await client.request<{ fee_balance: string }>("seq_getAccount", { address: payer.address });
  if (BigInt(account.fee_balance) < FEE_AMOUNT / 2n) await pay(client, faucet, payer.address);
  return payer;
}

async function fetchFaucet(client: Sender): Promise<Account> {
  const accounts = await client.request<{ name: string; seed: Hex }[]>("dev_accounts").catch((error) => {
    if (error instanceof RpcError && error.code === METHOD_NOT_FOUND) return [];
    throw error;
  });
  const faucet = accounts.find(({ name }) => name === "faucet");
  if (faucet) return seedToAccount(faucet.seed);
  const problem = "a bundle with a leg on an external rollup needs a payer, and only a devnet's own nodes offer a default";
  throw new RpcError(SERVER_ERROR, `${problem}; pass a sequencer account with fee units as \`payer\``, { reason: "NO_PAYER" });
}

/** Sends fee units from the faucet, and signs again whenever another caller takes the sequence number. */
async function pay(client: Sender, faucet: Account, to: Hex): Promise<void> {
  const legs = [{ rollup: "system", signer: faucet.address, operations: [operation("pay", to, FEE_AMOUNT)] }];
  for (let attempt = 1; ; attempt++) {
    const bundle = await client.prepareBundle({ payer: faucet.address, nonceKey: Math.floor(Math.random() * NONCE_KEYS), legs });
    try {
      await client.sendAndWait(await signBundle(bundle, [faucet]));
      return;
    } catch (error) {
      const isTaken = error instanceof RpcError && (error.data as { reason?: string })?.reason === "SEQUENCE_USED";
      const isReplaced = error instanceof DroppedError && error.status === "replaced";
      if (!(isTaken || isReplaced) || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}
