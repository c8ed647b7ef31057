// Calls the server that sent the page. URLs are relative, so that the page also works behind a path prefix.

const TIMEOUT_MS = 20_000;

/** Returns the result of a JSON-RPC call, or throws an Error with the server's message. */
export async function call(method, params = {}, url = "./") {
  const response = await fetch(url, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ jsonrpc: "2.0", id: 1, method, params }),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  const { result, error } = await response.json();
  if (error) throw new Error(error.message);
  return result;
}

/** Returns the sum and count of a Prometheus histogram, which are NaN if the server does not expose it. */
export async function readHistogram(name) {
  const text = await (await fetch("metrics", { signal: AbortSignal.timeout(TIMEOUT_MS) })).text();
  const read = (suffix) => Number(text.match(new RegExp(`^${name}_${suffix} (.+)$`, "m"))?.[1]);
  return { sum: read("sum"), count: read("count") };
}

/** Runs `step` forever, with a pause after each run. A hidden tab makes no requests. */
export async function repeat(step, pauseMs) {
  for (;;) {
    if (!document.hidden) await step();
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}
