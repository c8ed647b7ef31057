// Reads a system transaction through viem and ethers. Arguments: the chain's URL and the transaction's hash.
import { JsonRpcProvider } from "ethers";
import { createPublicClient, http } from "viem";

const [url, hash] = process.argv.slice(2);
const viem = createPublicClient({ transport: http(url) });
const receipt = await viem.waitForTransactionReceipt({ hash });
const { transactions } = await viem.getBlock({ blockHash: receipt.blockHash, includeTransactions: true });

const ethers = new JsonRpcProvider(url);
const { blockHash, logs } = await (await ethers.getTransaction(hash)).wait();
const senders = [transactions.find((each) => each.hash === hash), (await ethers.getBlock(blockHash, true)).getPrefetchedTransaction(hash)];

console.log(JSON.stringify({ source: receipt.sourceTransaction, senders: senders.map(({ from }) => from.toLowerCase()), logs: [receipt.logs.length, logs.length] }));
process.exit(0);
