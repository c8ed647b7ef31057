// Calls the server that sent the page. URLs are relative, so that the page also works behind a path prefix.

const TIMEOUT_MS = 20_000;
/** The codes of the errors NOT_FOUND, UNSUPPORTED and METHOD_NOT_FOUND. */
const ABSENT_CODES = [-32001, -32004, -32601];

/** Says that something does not exist. Any other error leaves that open. */
export class NotFound extends Error {}

/** Says that a node refuses to present its old state as the current one. */
export class Behind extends Error {}

/** Returns a handler for `catch` that replaces only a `NotFound` by this value. */
export const ifNotFound = (value) => (error) => (error instanceof NotFound ? value : Promise.reject(error));

/** Like `fetch`, with an error that names the cause. A `timeoutMs` of null lets the server take its time. */
export function request(url, options = {}, timeoutMs = TIMEOUT_MS) {
  return fetch(url, { ...options, signal: timeoutMs && AbortSignal.timeout(timeoutMs) }).catch(({ name }) => {
    throw new Error(`${location.host} ${name === "TimeoutError" ? `has not answered for ${timeoutMs / 1000} s` : "cannot be reached"}`);
  });
}

/** Returns the result of a JSON-RPC call, or throws an Error with the server's message. */
export async function call(method, params = {}, url = "./", timeoutMs = TIMEOUT_MS) {
  const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method, params });
  // The page's query can have `allow_stale`.
  const response = await request(url + location.search, { method: "POST", headers: { "content-type": "application/json" }, body }, timeoutMs);
  const { result, error } = await response.json();
  if (error?.data?.reason === "behind") throw new Behind(error.message.split(";")[0]); // The remedy is meant for programs.
  if (error) throw new (ABSENT_CODES.includes(error.code) ? NotFound : Error)(error.message);
  return result;
}

/** Returns the sum and count of a Prometheus histogram, which are NaN if the server does not expose it. */
export async function readHistogram(name) {
  const text = await (await request("metrics")).text();
  const read = (suffix) => Number(text.match(new RegExp(`^${name}_${suffix} (.+)$`, "m"))?.[1]);
  return { sum: read("sum"), count: read("count") };
}

/** Runs `step` forever. The pause after a run is `pauseMs`, unless the step returns one. A hidden tab makes no requests. */
export async function repeat(step, pauseMs) {
  for (;;) {
    const chosenMs = document.hidden ? undefined : await step();
    await new Promise((resolve) => setTimeout(resolve, chosenMs ?? pauseMs));
  }
}
