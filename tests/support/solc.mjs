#!/usr/bin/env node
// The part of solc's command line that forge uses, on top of the compiler from npm. Forge would otherwise download one.
// That compiler is slow, so its outputs are kept in the directory SEQUENCER_TEST_SOLC_CACHE if the variable is set.
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

const require = createRequire(import.meta.url);
const { version } = require("solc/package.json");

/** Returns the compiler's output. It depends only on the version and the request, which contains all sources. */
function compile(request) {
  const directory = process.env.SEQUENCER_TEST_SOLC_CACHE;
  if (!directory) return require("solc").compile(request);
  const path = join(directory, createHash("sha256").update(`${version}\n${request}`).digest("hex"));
  if (!existsSync(path)) {
    const temporary = `${path}.${process.pid}`; // Another test must not read half of an output.
    mkdirSync(directory, { recursive: true });
    writeFileSync(temporary, require("solc").compile(request));
    renameSync(temporary, path);
  }
  return readFileSync(path, "utf8");
}

if (process.argv.includes("--version")) {
  console.log(`Version: ${version}`);
} else if (process.argv.includes("--standard-json")) {
  console.log(compile(readFileSync(0, "utf8")));
} else {
  console.error("expected --version or --standard-json");
  process.exitCode = 2;
}
