// The view of one run. Ages follow the node's clock, which comes with each answer.

const STATUSES = { paused: "bad", retrying: "note", running: "", waiting: "", scheduled: "", failed: "bad", cancelled: "faint",
  terminated: "faint", completed: "good" };
const runLink = (kind, key, text = key) => link("workflows/run", { kind, key }, text);
const relative = run => runLink(...run.split(/\/(.*)/s, 2), run);
const badge = status => make("span", { className: `badge ${STATUSES[status] ?? "note"}` }, status ?? "unknown");
const when = time => time && `${time.slice(0, 19).replace("T", " ")} UTC`;
const queueLink = queue => link("queues", {}, queue);
const lasted = (ms, units) => ms < 1000 ? `${Math.max(0, ms)} ms` : ms < 60000 ? `${(Math.floor(ms / 100) / 10).toFixed(1)} s` : span(ms, units);

async function runView(query) {
  const shown = await read("workflows/run", { limit: 100, ...query }), { run, input } = shown;
  const { schedule } = run, value = json => json && make("pre", {}, laidOut(json));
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
    const offered = { retry: isStuck, accept: run.acceptable, pause: isScheduled && !schedule?.paused, "run-now": isScheduled, policy: isScheduled,
      unpause: isScheduled && schedule?.paused, cancel: isOpen, terminate: isOpen && !isScheduled, signalling: isOpen && !isScheduled,
      acting: !run.obstacle, resuming: run.ended && shown.entries.length && !run.parent };
    for (const [id, isOffered] of Object.entries(offered)) $(id).hidden = !isOffered;
    if (schedule && document.activeElement !== $("policy")) $("policy").value = schedule.overlap;
    $("operations").replaceChildren(...[...new Set(shown.entries.map(({ name }) => name))].map(value => make("option", { value })));
    offerSignals(shown.signals, run.pending.filter(({ sort }) => sort === "wait").map(({ name }) => name));
  }
  return [make("section", { className: { bad: "fault", note: "warning" }[run.obstacle ? "note" : STATUSES[run.status]] ?? "" },
    make("div", { className: "text" }, badge(run.status), run.cancelling ? " being cancelled " : " ", make("b", {}, run.obstacle ?? run.reason ?? (isStuck ? run.why : ""))),
    make("dl", {}, ...facts.flatMap(([name, fact]) => fact ? [make("dt", {}, name), make("dd", {}, fact)] : []))),
  schedule ? pastRuns(run) : timeline(query, shown)];
}

// A kind that declares no signals takes any name. A poll must not change the operator's choice.
function offerSignals(declared, awaited) {
  const select = $("declared"), first = declared.find(name => awaited.includes(name));
  select.hidden = !declared.length;
  $("signal").hidden = $("signal").disabled = !select.hidden;
  $("signals").replaceChildren(...awaited.map(value => make("option", { value })));
  if (select.hidden || JSON.stringify(declared) === JSON.stringify([...select.options].map(option => option.value))) return;
  select.replaceChildren(...declared.map(value => make("option", { value, defaultSelected: value === first }, value)));
}

function pastRuns({ kind, schedule }) {
  const rows = schedule.past.toReversed().map(({ due, key, status }) =>
    row(cell(when(due)), key ? cell(runLink(kind, key), "value") : cell("skipped: an earlier run had not ended", "faint"),
      cell(status ? badge(status) : key ? "not ended" : "")));
  return card("Latest runs", table(["due", "run", "status"], rows, "it has not been due yet"));
}

function timeline(query, { run, entries, earlier, now: at, build: firstBuild }) {
  const operations = [...entries, ...run.pending].map(one => ({ ...one, from: Date.parse(one.began), to: Date.parse(one.ended ?? at) }));
  const first = Math.min(...operations.map(one => one.from)), length = Math.max(1, ...operations.map(one => one.to - first));
  const isPaused = run.status === "paused", share = ms => `${Math.max(0, ms) / length * 100}%`;
  const sequel = (text, style) => row(make("td", { className: `text sequel ${style}`, colSpan: 7 }, text));
  let shownBuild = firstBuild;
  const rows = operations.flatMap(({ name, nth, sort, from, to, ended, due, failures, last_error, error, child, cancelling, value, target, build,
    lost, queue, waits_for, worker, refused, voided }) => {
    const deploy = build && build !== shownBuild ? [sequel(`─ build ${shownBuild = build}`, "faint")] : [];
    const state = voided ? "faint" : error || refused || !ended && failures ? "bad" : !ended ? "note" : "";
    const tries = failures + lost + !!(ended || worker || !due && !queue && !isPaused);
    const bar = make("i", { className: `${state} ${ended ? "" : "open"} ${sort === "signal" ? "point" : ""}`,
      style: `left: ${share(from - first)}; width: ${share(to - from)}` });
    const notes = [target, voided && "no longer counts: the run was resumed", refused && "refused, and nothing was committed",
      lost && `${counted(lost, "attempt")} lost in a change of leader, or with a worker`, worker && `runs on the worker ${worker}`,
      waits_for && `waits for ${waits_for.replaceAll("`", "")}`,
      cancelling && "the child is cancelled", error ?? (last_error && `last error: ${last_error}`),
      due && !isPaused && `${sort === "sleep" ? "ends" : "next attempt"} in ${span(Math.max(0, Date.parse(due) - Date.parse(at)))}`].filter(Boolean);
    return [...deploy, row(make("td", { className: `name ${state}`, title: name }, `${voided ? "↺" : error || refused ? "✗" : ended ? "✓" : failures ? "!" : "…"} `, make("b", {}, name), nth ? ` #${nth + 1}` : ""),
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
  $("acting").hidden = $("resuming").hidden = $("acted").hidden = true;
  $("resuming").reset();
  $("declared").replaceChildren();
}

async function act(action, query, json = "") {
  const began = visit, { kind, key } = began.query;
  const said = await ask(`workflows/${action}?${new URLSearchParams({ kind, key, ...query })}`, json)
    .then(answer => [JSON.parse(answer).says, "good"], ({ message }) => [message, "bad"]);
  if (began !== visit) return;
  if (action === "delete" && said[1] === "good") return go("workflows", { kind });
  if (action === "signal" && said[1] === "good") $("acting").reset();
  reply(said[0], "acted").className = `wide ${said[1]}`;
  load(visit);
}

$("retry").onclick = () => act("retry");
$("accept").onclick = () => confirm("Go on as it is? An effect may be repeated, or stay uncompensated.") && act("accept");
$("cancel").onclick = () => confirm("Cancel this run? That cannot be undone.") && act("cancel");
$("terminate").onclick = () => confirm("End this run at once? It does not compensate.") && act("terminate");
$("delete").onclick = () => confirm("Delete this run, with its children and all their data? That cannot be undone.") && act("delete");
$("pause").onclick = () => act("pause");
$("unpause").onclick = () => act("resume");
$("run-now").onclick = () => act("run-now");
$("policy").onchange = () => act("overlap", { policy: $("policy").value });
$("resuming").onsubmit = submitted => {
  submitted.preventDefault();
  const choices = Object.fromEntries(new FormData($("resuming"))), dry_run = submitted.submitter === $("preview");
  if (dry_run || !choices.to || confirm(`Repeat ${choices.to} and all later operations, even those that have succeeded?`)) act("resume", { ...choices, dry_run });
};
// A signal takes effect once, however often it is submitted before the form changes.
let signalKey;
$("acting").oninput = $("acting").onreset = () => signalKey = undefined;
$("acting").onsubmit = submitted => {
  submitted.preventDefault();
  signalKey ??= crypto.getRandomValues(new Uint32Array(4)).join("-");
  act("signal", { name: $($("declared").hidden ? "signal" : "declared").value, idempotency_key: signalKey }, $("payload").value || "null");
};
