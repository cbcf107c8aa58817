// The view of one run. Ages follow the node's clock, which comes with each answer.

const STATUSES = { paused: "bad", retrying: "note", running: "", waiting: "", scheduled: "", failed: "bad", cancelled: "faint",
  terminated: "faint", completed: "good" };
const runLink = (kind, key, text = key) => link("workflows/run", { kind, key }, text);
const relative = run => runLink(...run.split(/\/(.*)/s, 2), run);
const badge = status => make("span", { className: `badge ${STATUSES[status] ?? "note"}` }, status ?? "unknown");
const queueLink = queue => link("queues", {}, queue);
const lasted = (ms, units) => ms < 1000 ? `${Math.max(0, ms)} ms` : ms < 60000 ? `${(Math.floor(ms / 100) / 10).toFixed(1)} s` : span(ms, units);

async function runView(query) {
  const shown = await read("workflows/run", { limit: 100, ...query }), { run, input } = shown;
  const { schedule } = run, value = json => json && jsonBlock(json), when = time => time && moment(time, shown.now);
  const facts = Object.entries({ warning: run.warning && make("span", { className: "note" }, run.warning), label: run.label,
    stopping: run.stopping && make("span", { className: "note" }, `waits for ${counted(run.stopping, "cancelled attempt")} to stop`),
    schedule: schedule?.line, next: schedule && (schedule.paused ? make("span", { className: "note" }, "paused") : when(schedule.next)),
    overlap: schedule?.overlap, "waits for": run.queue && queueLink(run.queue), bottleneck: run.bottleneck, parent: run.parent && relative(run.parent), started: when(run.started),
    build: shown.build && `${shown.build}${run.obstacle ? "" : run.strict ? ", strict rules" : ", lenient rules"}`,
    restarted: run.restarts && counted(run.restarts, "time"), ended: when(run.ended), input: value(input), view: value(shown.view),
    result: value(run.result) });
  const isStuck = ["paused", "retrying"].includes(run.status);
  if (query === visit.query) {
    const isOpen = !run.ended && !run.obstacle, isScheduled = isOpen && run.status === "scheduled";
    const offered = { retry: isStuck, accept: run.acceptable, pause: isScheduled && !schedule?.paused, "run-now": isScheduled, overlapping: isScheduled,
      unpause: isScheduled && schedule?.paused, cancel: isOpen, terminate: isOpen && !isScheduled, signalling: isOpen && !isScheduled,
      acting: !run.obstacle, resuming: run.ended && shown.entries.length && !run.parent };
    for (const [id, isOffered] of Object.entries(offered)) $(id).hidden = !isOffered;
    if (schedule && visit.overlap !== schedule.overlap) $("policy").value = visit.overlap = schedule.overlap;
    offer($("operations"), [...new Set(shown.entries.map(({ name }) => name))]);
    offerSignals(shown.signals, run.pending.filter(({ sort }) => sort === "wait").map(({ name }) => name));
  }
  return [make("section", { className: { bad: "fault", note: "warning" }[run.obstacle ? "note" : STATUSES[run.status]] ?? "" },
    make("div", { className: "text" }, badge(run.status), run.cancelling ? " being cancelled " : " ", make("b", {}, run.obstacle ?? run.reason ?? (isStuck ? run.why : ""))),
    make("dl", {}, ...facts.flatMap(([name, fact]) => fact ? [make("dt", {}, name), make("dd", {}, fact)] : []))),
  schedule ? pastRuns(run, shown.now) : timeline(query, shown)];
}

// A kind that declares no signals takes any name. A poll must not change the operator's choice.
function offerSignals(declared, awaited) {
  const select = $("declared");
  select.hidden = !declared.length;
  $("signal").hidden = $("signal").disabled = !select.hidden;
  offer($("signals"), awaited);
  select.chosen ??= declared.find(name => awaited.includes(name));
  offer(select, declared);
}

function pastRuns({ kind, schedule }, clock) {
  const rows = schedule.past.toReversed().map(({ due, key, status }) =>
    row(cell(moment(due, clock)), key ? cell(runLink(kind, key), "value") : cell("skipped: an earlier run had not ended", "faint"),
      cell(status ? badge(status) : key ? "not ended" : "")));
  return card("Latest runs", table(["due", "run", "status"], rows, "it has not been due yet"));
}

function timeline(query, { run, entries, earlier, now: at, build: firstBuild }) {
  const operations = [...entries, ...run.pending].map(one => ({ ...one, from: Date.parse(one.began), to: Date.parse(one.ended ?? at) }));
  const first = Math.min(...operations.map(one => one.from)), length = Math.max(1, ...operations.map(one => one.to - first));
  const isHeld = run.status === "paused", share = ms => `${Math.max(0, ms) / length * 100}%`;
  const sequel = (text, style) => row(make("td", { className: `text sequel ${style}`, colSpan: 7 }, text));
  let shownBuild = firstBuild;
  const rows = operations.flatMap(({ name, nth, sort, from, to, ended, due, failures, last_error, error, child, cancelling, value, target, build,
    lost, queue, waits_for, worker, refused, voided }) => {
    const deploy = build && build !== shownBuild ? [sequel(`─ build ${shownBuild = build}`, "faint")] : [];
    const state = voided ? "faint" : error || refused || !ended && failures ? "bad" : !ended ? "note" : "";
    const tries = failures + lost + !!(ended || worker || !due && !queue && !isHeld);
    const bar = make("i", { className: `${state} ${ended ? "" : "open"} ${sort === "signal" ? "point" : ""}`,
      style: `left: ${share(from - first)}; width: ${share(to - from)}` });
    const notes = [target, voided && "no longer counts: the run was resumed", refused && "refused, and nothing was committed",
      lost && `${counted(lost, "attempt")} lost in a change of leader, or with a worker`, worker && `runs on the worker ${worker}`,
      waits_for && `waits for ${waits_for.replaceAll("`", "")}`,
      cancelling && "the child is cancelled", error ?? (last_error && `last error: ${last_error}`),
      due && !isHeld && `${sort === "sleep" ? "ends" : "next attempt"} in ${span(Math.max(0, Date.parse(due) - Date.parse(at)))}`].filter(Boolean);
    return [...deploy, make("tr", { subject: `${name} ${nth}` }, make("td", { className: `name ${state}`, title: name }, `${voided ? "↺" : error || refused ? "✗" : ended ? "✓" : failures ? "!" : "…"} `, make("b", {}, name), nth ? ` #${nth + 1}` : ""),
      cell(sort, "faint"), cell(lasted(from - Date.parse(run.started), 4), "n"), cell(sort === "signal" ? "" : lasted(to - from), "n"),
      cell(/step|transaction/.test(sort) ? whole(tries) : "", failures + lost ? "n note" : "n"), cell(make("div", {}, bar), "track"),
      value && value !== "null" ? valueCell(value) : cell("")),
    ...child ? [row(make("td", { className: "text sequel faint", colSpan: 7 }, "↳ child ", relative(child)))] : [],
    ...notes.length ? [sequel(`${target ? "→" : "↳"} ${notes.join(" · ")}`, state === "bad" ? "bad" : "faint")] : []];
  });
  return card("Timeline", make("nav", { className: "pager", hidden: !earlier && !query.before },
    earlier ? link("workflows/run", { ...query, before: entries[0].number }, `${whole(earlier)} earlier`) : faint("none earlier"),
    query.before ? runLink(run.kind, run.key, "Latest") : ""),
  table(["operation", "", ">start", ">took", ">tries", `timeline of ${lasted(length)}`, "result"], rows, "no operation has begun"));
}

function enterRun({ kind = "", key = "" }) {
  $("path").replaceChildren(link("workflows", {}, "Workflows"), faint("›"), link("workflows", { kind }, kind), faint("›"), make("b", {}, key));
  $("acting").hidden = $("resuming").hidden = true;
  $("declared").replaceChildren();
}

/** `question` gets the run's name, and returns what to ask first, if anything. */
function changeRun(button, action, { query, json, question } = {}) {
  const { kind, key } = visit.query, run = `${kind}/${key}`;
  act(button, "acted", `the run ${run}`, async began => {
    const asked = question?.(run);
    if (asked && !agrees(asked)) return;
    const { says } = JSON.parse(await post(`workflows/${action}`, { kind, key, ...query }, json));
    if (action === "signal") began.signal = null;
    if (action === "delete" && began === visit) return go("workflows", { kind });
    return { text: says };
  });
}

const QUESTIONS = {
  accept: run => `Let the run ${run} go on as it is? An effect may be repeated, or stay uncompensated.`,
  cancel: run => `Cancel the run ${run}? That cannot be undone.`,
  terminate: run => `End the run ${run} at once? It does not compensate.`,
  delete: run => `Delete the run ${run}, with its children and all their data? That cannot be undone.`,
};
for (const id of ["retry", "accept", "cancel", "terminate", "delete", "pause", "run-now"]) {
  $(id).onclick = () => changeRun($(id), id, { question: QUESTIONS[id] });
}
$("unpause").onclick = () => changeRun($("unpause"), "resume");
$("overlap").onclick = () => changeRun($("overlap"), "overlap", { query: { policy: $("policy").value } });
onSubmit("resuming", button => {
  const choices = fields($("resuming")), { to, undoes, keep, keep_all, repeat } = choices, dry_run = button === $("preview");
  const effects = [to && `repeat ${to} and all later operations, even those that have succeeded`, repeat && `repeat ${repeat}`,
    undoes && `assume the undoes ${undoes}`, keep && `keep ${keep}`, keep_all && "keep all others"].filter(Boolean).join("; ");
  changeRun(button, "resume", { query: { ...choices, dry_run }, question: run => !dry_run && effects && `Resume the run ${run}, and ${effects}?` });
});
onSubmit("acting", button => {
  const name = $($("declared").hidden ? "signal" : "declared").value, json = $("payload").value || "null";
  // A signal whose answer was lost takes effect once, however often it is sent again.
  if (visit.signal?.name !== name || visit.signal.json !== json) visit.signal = { name, json, key: crypto.getRandomValues(new Uint32Array(4)).join("-") };
  changeRun(button, "signal", { query: { name, idempotency_key: visit.signal.key }, json });
});
