// The task of `transcriber.py`, in node.js and over HTTP: `TOKEN=… node transcriber.mjs http://127.0.0.1:8001/api`

import { readFile } from "node:fs/promises";

import { serve } from "./worker.mjs";

const SAMPLES_PER_SECOND = 8000;

async function transcribe(video, task) {
  console.error(`transcribing run="${task.run}"`);
  const audio = await readFile(`media/${video.tenant}/${video.id}/audio`, { signal: task.signal });
  if (audio.length === 0) throw Object.assign(new Error("the audio track is empty"), { permanent: true });
  const captions = [];
  for (let second = 0; second * SAMPLES_PER_SECOND < audio.length; second++) {
    task.signal.throwIfAborted();
    const samples = audio.subarray(second * SAMPLES_PER_SECOND, (second + 1) * SAMPLES_PER_SECOND);
    const text = samples.every((sample) => sample === samples[0]) ? "[silence]" : "[sound]";
    if (captions.at(-1)?.text !== text) captions.push({ second, text });
    if (second % 60 === 59) await task.emit(second + 1);
  }
  // 0.006 for a minute. Minutes have two decimal places, so the product of the integers is exact.
  return { captions, cost: String((Math.round(video.minutes * 100) * 6) / 100000) };
}

const headers = { authorization: `Bearer ${process.env.TOKEN}` };
await serve({ url: `${process.argv[2]}/tasks/transcribe`, headers, slots: 2 }, transcribe);
