// A worker for any task over HTTP, with only `fetch`. Copy it into your project.

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

/**
 * Runs `work(input, { signal, emit, checkpoint, idempotency_key, … })` for each task at `url`, until SIGTERM. An error with `permanent` is not retried.
 * The polls are its heartbeat, so `work` must not block the event loop. Pass `signal` to what it starts, such as `execFile`.
 * An integer that a number would round arrives as a `BigInt`, and a result may have those too.
 */
export async function serve({ url, headers, slots }, work) {
  const name = `${hostname()}:${process.pid}`;
  const running = new Map(); // by token, until the outcome is acknowledged
  let draining = false;
  process.once("SIGTERM", () => (draining = true));

  // Each request is safe to repeat, on any node. A report is given up only if its content is refused, and a poll only after the drain.
  async function post(path, body) {
    const request = { method: "POST", headers: { ...headers, "content-type": "application/json" }, body };
    let patience = 7000;
    for (let failures = 0; ; failures++) {
      try {
        const response = await fetch(`${url}/${path}?int64=number`, { ...request, signal: AbortSignal.timeout(patience) });
        const text = await response.text();
        if (response.ok) return text && parse(text);
        throw Object.assign(new Error(`status ${response.status}: ${text}`), { status: response.status, permanent: true });
      } catch (error) {
        if (path !== "poll" && [400, 413].includes(error.status)) throw error;
        if (path === "poll" && draining && running.size === 0) return null;
        if (error.name === "TimeoutError") patience = Math.min(2 * patience, 60000); // a value may be large
        if (failures % 120 === 3) console.error(`${path} is retried after ${error}`);
        await sleep(500);
      }
    }
  }

  async function run({ token, input, ...task }) {
    const stop = new AbortController();
    const progress = new Progress((fields) => post("emit", `{"token":"${token}",${fields}}`));
    running.set(token, { stop, progress });
    const began = performance.now();
    let timer = setTimeout(function expire() {
      const left = task.timeout_ms + progress.waited - (performance.now() - began);
      if (left > 0) timer = setTimeout(expire, Math.max(left, 50));
      else stop.abort(new Error("it timed out"));
    }, task.timeout_ms);
    try {
      const result = await work(input, { ...task, signal: stop.signal, emit: (value) => progress.emit(value) });
      await progress.stored;
      await post("finish", stringify({ token, result: result ?? null }));
    } catch (error) {
      await progress.stored.catch(() => {}); // the last value is the next attempt's checkpoint
      const text = String(error).slice(0, 1000).toWellFormed();
      await post("finish", stringify({ token, error: text, permanent: Boolean(error?.permanent) })).catch(console.error);
    }
    clearTimeout(timer);
    running.delete(token);
  }

  let session;
  for (;;) {
    const isLast = draining && running.size === 0;
    const waits = [...running].map(([token, { progress }]) => [token, Math.round(progress.waited)]).filter(([, ms]) => ms > 0);
    const waited_ms = waits.length > 0 ? Object.fromEntries(waits) : undefined;
    const polled = await post("poll", stringify({ session, name, slots, running: [...running.keys()], draining, waited_ms }));
    if (isLast || !polled) return;
    session = polled.session;
    for (const token of polled.stop) running.get(token)?.stop.abort(new Error("its run no longer waits for it"));
    for (const task of polled.tasks) run(task);
  }
}

/** Sends the values of one attempt in order, and those that wait together. */
class Progress {
  stored = Promise.resolve();
  #send;
  #waiting = [];
  #number = 0;
  #waited = 0;
  #fullSince;

  constructor(send) {
    this.#send = send;
  }

  /** The milliseconds for which `emit` has held up the task. */
  get waited() {
    return this.#waited + (this.#fullSince ? performance.now() - this.#fullSince : 0);
  }

  emit(value = null) {
    if (this.#waiting.push(stringify(value)) === 1) this.stored = this.stored.then(() => this.#store());
    this.stored.catch(() => {}); // It fails the task at its end, even if `work` does not await it.
    if (this.#waiting.length < 1024) return Promise.resolve();
    this.#fullSince ??= performance.now();
    const drained = this.stored.finally(() => {
      this.#waited = this.waited;
      this.#fullSince = undefined;
    });
    drained.catch(() => {});
    return drained;
  }

  async #store() {
    while (this.#waiting.length > 0) {
      let length = 0;
      const beyond = this.#waiting.findIndex((text, index) => (length += text.length + 1) > 250000 && index > 0);
      const values = this.#waiting.slice(0, beyond < 0 ? undefined : beyond);
      await this.#send(`"number":${this.#number},` + (values.length > 1 ? `"values":[${values}]` : `"value":${values}`));
      this.#waiting.splice(0, values.length);
      this.#number += values.length;
    }
  }
}

// The worker asks for all integers as numbers, so that it can tell them from strings. These two pass a long one through a string that no value contains.
const BIG = randomUUID();

function parse(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  let isInString = false;
  const marked = text.replace(/\\.|"|(?<![\d.eE+-])-?\d{16,}(?![\d.eE])/g, (token) => {
    if (token === '"') isInString = !isInString;
    return token === '"' || isInString || Number.isSafeInteger(Number(token)) ? token : `"${BIG}${token}"`;
  });
  if (marked === text) return JSON.parse(text);
  return JSON.parse(marked, (_, value) => (typeof value === "string" && value.startsWith(BIG) ? BigInt(value.slice(BIG.length)) : value));
}

function stringify(value) {
  const marked = JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${BIG}${part}` : part));
  return marked.replace(new RegExp(`"${BIG}(-?\\d+)"`, "g"), "$1");
}
