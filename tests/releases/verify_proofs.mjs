// Verifies the proofs of the sample in the working directory, and prints what each proves as one line of JSON.
// Usage: node verify_proofs.mjs COMPILED_INDEX_JS
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

const { decodeGenesis, LightClient, verifyEvidence, verifyProof } = await import(pathToFileURL(process.argv[2]));
const read = (path) => new Uint8Array(readFileSync(path));

/** Returns a client that has followed the epoch changes which the commands have saved for this genesis. */
function follow(genesis) {
  const light = new LightClient(genesis);
  const directory = `state/sequencer/${genesis.genesisHash.slice(2)}/epochs`;
  const names = existsSync(directory) ? readdirSync(directory).filter((name) => name.endsWith(".proof")) : [];
  // Each file is one frame, with its length and kind before the body and its checksum after it.
  for (const name of names.sort()) light.apply(read(`${directory}/${name}`).subarray(5, -4));
  return light;
}

const clients = new Map();
for (const { file, genesis, request } of JSON.parse(readFileSync("facts.json")).proofs) {
  if (!clients.has(genesis)) clients.set(genesis, follow(decodeGenesis(read(genesis))));
  const light = clients.get(genesis);
  const query = "height" in request ? { ...request, height: BigInt(request.height) } : request;
  const proven = request.kind === "evidence" ? verifyEvidence(light, read(file)) : verifyProof(light, read(file), query);
  const height = proven.height === undefined ? undefined : Number(proven.height);
  console.log(JSON.stringify({ file, id: proven.id ?? proven.bundleId, height }));
}
