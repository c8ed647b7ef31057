/** Runs the mutants against the vector files in the directory `argv[2]`, and prints the faults that no case catches. */
import assert from "node:assert/strict";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { isDeepStrictEqual } from "node:util";
import { MUTANTS } from "./mutants.js";

const DIST = dirname(dirname(fileURLToPath(import.meta.url)));

/** Nearly all the time would go into checking the same signatures again, so the copies share the results. */
const SHARED_SIGNATURES = `
const verify = verifySignature, results = (globalThis.signatureResults ??= new Map());
verifySignature = (key, message, signature) => {
  const input = key + bytesToHex(message) + signature;
  if (!results.has(input)) results.set(input, verify(key, message, signature));
  return results.get(input);
};`;

/** Returns the handlers of a copy of the compiled client in which one module is edited. */
async function load(module: string, edit: (source: string) => string) {
  const copy = mkdtempSync(`${DIST}-`);
  const rewrite = (name: string, change: typeof edit) => {
    const path = join(copy, "src", `${name}.js`);
    writeFileSync(path, change(readFileSync(path, "utf8")));
  };
  try {
    cpSync(DIST, copy, { recursive: true, filter: (path) => !path.endsWith(".d.ts") });
    rewrite(module, edit);
    if (module !== "crypto") rewrite("crypto", (source) => source + SHARED_SIGNATURES);
    const imported: typeof import("./handlers.js") = await import(pathToFileURL(join(copy, "test/handlers.js")).href);
    return imported.HANDLERS;
  } finally {
    rmSync(copy, { recursive: true });
  }
}

/** Returns the name of the first case that fails. A crash is a failure, as it is for an adapter. */
async function findFailure(handlers: Awaited<ReturnType<typeof load>>, names: Iterable<string>) {
  for (const handler of names) {
    const { cases } = JSON.parse(readFileSync(join(process.argv[2]!, `${handler}.json`), "utf8"));
    for (const { name, input, expected } of cases) {
      const output = await (async () => handlers[handler]!(input))().catch(() => null);
      if (!isDeepStrictEqual(output, expected)) return `${handler}: ${name}`;
    }
  }
}

const used = new Set(MUTANTS.flatMap(([, names]) => names.split(" ")));
assert.equal(await findFailure(await load("index", (source) => source), used), undefined, "the unchanged client fails");

const caught: Record<string, string> = {};
const survivors: string[] = [];
for (const [module, names, ...mutants] of MUTANTS) {
  for (const [fault, original, replacement] of mutants) {
    const handlers = await load(module, (source) => {
      const parts = source.split(original);
      assert.equal(parts.length, 2, `update the mutant "${fault}": ${module}.js needs its original exactly once`);
      return parts.join(replacement);
    });
    const failure = await findFailure(handlers, names.split(" "));
    if (failure) caught[`${module} ${fault}`] = failure;
    else survivors.push(`${module} ${fault}`);
  }
}
console.log(JSON.stringify({ caught, survivors }, null, 1));
