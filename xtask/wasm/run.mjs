// Runs the wasm32 build of probe.rs, and provides the functions of its module `host`.

import { readFileSync } from "node:fs";

const bytes = (start, length) => new Uint8Array(instance.exports.memory.buffer, start, length);
const text = (start, length) => new TextDecoder().decode(bytes(start, length));

const host = {
  stdout: (start, length) => console.log(text(start, length)),
  stderr: (start, length) => console.error(text(start, length)),
  reparse(start, length, out, capacity) {
    const copy = new TextEncoder().encode(JSON.stringify(JSON.parse(text(start, length))));
    bytes(out, capacity).set(copy);
    return copy.length;
  },
};

const { instance } = await WebAssembly.instantiate(readFileSync(process.argv[2]), { host });
process.exitCode = instance.exports.main(0, 0);
