// A worker for any task over HTTP, with only `fetch`. Copy it into your project.

import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

/**
 * Runs `work(input, { signal, emit, idempotency_key, … })` for each task at `url`, until SIGTERM. An error with `permanent` is not retried.
 * The polls are its heartbeat, so `work` must not block the event loop.
 */
export async function serve({ url, headers, slots }, work) {
  const name = `${hostname()}:${process.pid}`;
  const running = new Map(); // by token, until the outcome is acknowledged
  let draining = false;
  process.once("SIGTERM", () => (draining = true));

  // Each request is safe to repeat, on any node.
  async function post(path, body) {
    for (;;) {
      const request = {
        method: "POST",
        headers: { ...headers, "content-type": "application/json" },
        body: JSON.stringify(body),
        signal: AbortSignal.timeout(7000),
      };
      const response = await fetch(`${url}/${path}`, request).catch(() => null);
      const text = await response?.text().catch(() => undefined);
      if (text !== undefined && response.ok) return text && JSON.parse(text);
      if (text !== undefined && response.status < 500 && ![408, 429].includes(response.status)) throw new Error(text);
      await sleep(500);
    }
  }

  async function run({ token, input, ...task }) {
    const stop = new AbortController();
    running.set(token, stop);
    const timer = setTimeout(() => stop.abort(new Error("it timed out")), task.timeout_ms);
    let number = 0;
    let emitted = Promise.resolve();
    function emit(value = null) {
      emitted = emitted.then(() => post("emit", { token, number: number++, value }));
      emitted.catch(() => {}); // It fails the task below, even if `work` does not await it.
      return emitted;
    }
    try {
      const result = await work(input, { ...task, signal: stop.signal, emit });
      await emitted;
      await post("finish", { token, result: result ?? null });
    } catch (error) {
      const text = String(error).slice(0, 1000).toWellFormed();
      await post("finish", { token, error: text, permanent: Boolean(error?.permanent) }).catch(console.error);
    }
    clearTimeout(timer);
    running.delete(token);
  }

  let session;
  for (;;) {
    const isLast = draining && running.size === 0;
    const polled = await post("poll", { session, name, slots, running: [...running.keys()], draining });
    if (isLast) return;
    session = polled.session;
    for (const token of polled.stop) running.get(token)?.abort(new Error("its run no longer waits for it"));
    for (const task of polled.tasks) run(task);
  }
}
