// The views of workflows. Ages follow the node's clock, which comes with each answer.

const STATUSES = { paused: "bad", retrying: "note", running: "", waiting: "", scheduled: "", failed: "bad", cancelled: "faint",
  terminated: "faint", completed: "good" };
const runLink = (kind, key, text = key) => link("workflows/run", { kind, key }, text);
const relative = run => runLink(...run.split(/\/(.*)/s, 2), run);
const badge = status => make("span", { className: `badge ${STATUSES[status] ?? "note"}` }, status ?? "unknown");
const lasted = ms => ms < 1000 ? `${Math.max(0, ms)} ms` : ms < 60000 ? `${(ms / 1000).toFixed(1)} s` : span(ms);

/** A finding names a kind and one of its runs. Both become links, unless the key has escapes. */
function linkedRun(says) {
  const [, first, kind, middle, key, rest] = says.match(/^(the workflow )`([^`]+)`(.*? its run )"([^"\\]+)"(.*)/s) ?? [];
  return kind ? [first, link("workflows", { kind }, kind), middle, runLink(kind, key), rest] : [says];
}

async function runsView(query) {
  const { runs, next, kinds, now: at } = await read("workflows", query), chosen = $("flow").value;
  if (`${kinds}` !== `${[...$("flow").options].map(option => option.value)}`) {
    $("flow").replaceChildren(...kinds.map(value => make("option", { value, selected: value === (query.kind ?? chosen) }, value)));
  }
  const choices = (name, values, cleared) => make("nav", { className: "choices" }, faint(name), ...["", ...values].map(value =>
    Object.assign(link("workflows", { ...query, [name]: value, after: "", ...cleared }, value || "all"),
      { ariaCurrent: value === (query[name] ?? "") ? "true" : null })));
  const rows = runs.map(({ kind, key, status, started, label, why }) => row(cell(badge(status)), cell(kind), cell(runLink(kind, key), "name"),
    cell(started ? span(Math.max(0, Date.parse(at) - Date.parse(started))) : "", "n"),
    cell(label ? link("workflows", { kind, label }, label) : "", "name"), cell(why.slice(0, 300), `text why ${/bad|note/.test(STATUSES[status]) ? "" : "faint"}`)));
  return [card(query.label ? `Runs with the label ${query.label}` : "Runs, the most urgent first",
    choices("status", Object.keys(STATUSES), { label: "" }), choices("kind", kinds),
    table(["status", "kind", "key", ">age", "label", "why"], rows, kinds.length ? "no runs" : "the store has no workflows"),
    pager("workflows", query, next))];
}

async function runView(query) {
  const shown = await read("workflows/run", { limit: 100, ...query }), { run, input } = shown;
  const when = time => time && `${time.slice(0, 19).replace("T", " ")} UTC`, value = json => json && make("pre", {}, laidOut(json));
  const facts = Object.entries({ warning: run.warning && make("span", { className: "note" }, run.warning), label: run.label, parent: run.parent && relative(run.parent), started: when(run.started),
    build: shown.build && `${shown.build}${run.obstacle ? "" : run.strict ? ", strict rules" : ", lenient rules"}`,
    restarted: run.restarts && counted(run.restarts, "time"), ended: when(run.ended), input: value(input), result: value(run.result) });
  const isStuck = ["paused", "retrying"].includes(run.status);
  if (query === visit.query) {
    $("acting").hidden = !!run.ended || !!run.obstacle;
    $("retry").hidden = !isStuck;
    $("accept").hidden = !run.acceptable;
    $("signals").replaceChildren(...run.pending.filter(({ sort }) => sort === "wait").map(({ name }) => make("option", { value: name })));
  }
  return [make("section", { className: { bad: "fault", note: "warning" }[run.obstacle ? "note" : STATUSES[run.status]] ?? "" },
    make("div", { className: "text" }, badge(run.status), run.cancelling ? " being cancelled " : " ", make("b", {}, run.obstacle ?? run.reason ?? (isStuck ? run.why : ""))),
    make("dl", {}, ...facts.flatMap(([name, fact]) => fact ? [make("dt", {}, name), make("dd", {}, fact)] : []))), timeline(query, shown)];
}

function timeline(query, { run, entries, earlier, now: at, build: firstBuild }) {
  const operations = [...entries, ...run.pending].map(one => ({ ...one, from: Date.parse(one.began), to: Date.parse(one.ended ?? at) }));
  const first = Math.min(...operations.map(one => one.from)), length = Math.max(1, ...operations.map(one => one.to - first));
  const isPaused = run.status === "paused", share = ms => `${Math.max(0, ms) / length * 100}%`;
  const sequel = (text, style) => row(make("td", { className: `text sequel ${style}`, colSpan: 7 }, text));
  let shownBuild = firstBuild;
  const rows = operations.flatMap(({ name, nth, sort, from, to, ended, due, failures, last_error, error, child, cancelling, value, target, build }) => {
    const deploy = build && build !== shownBuild ? [sequel(`─ build ${shownBuild = build}`, "faint")] : [];
    const state = error || !ended && failures ? "bad" : !ended ? "note" : "", tries = failures + !!(ended || !due && !isPaused);
    const bar = make("i", { className: `${state} ${ended ? "" : "open"} ${sort === "signal" ? "point" : ""}`,
      style: `left: ${share(from - first)}; width: ${share(to - from)}` });
    const notes = [target && `→ ${target}`, cancelling && "the child is cancelled", error ?? (last_error && `last error: ${last_error}`),
      due && !isPaused && `${sort === "sleep" ? "ends" : "next attempt"} in ${span(Math.max(0, Date.parse(due) - Date.parse(at)))}`].filter(Boolean);
    return [...deploy, row(make("td", { className: `name ${state}`, title: name }, `${error ? "✗" : ended ? "✓" : failures ? "!" : "…"} `, make("b", {}, name), nth ? ` #${nth + 1}` : ""),
      cell(sort, "faint"), cell(lasted(from - Date.parse(run.started)), "n"), cell(sort === "signal" ? "" : lasted(to - from), "n"),
      cell(/step|transaction/.test(sort) ? whole(tries) : "", failures ? "n note" : "n"), cell(make("div", {}, bar), "track"),
      child ? cell(relative(child), "value") : value && value !== "null" ? valueCell(value) : cell("")),
    ...notes.length ? [sequel(`↳ ${notes.join(" · ")}`, state === "bad" ? "bad" : "faint")] : []];
  });
  return card("Timeline", make("nav", { className: "pager", hidden: !earlier && !query.before },
    earlier ? link("workflows/run", { ...query, before: entries[0].number }, `${whole(earlier)} earlier`) : faint("none earlier"),
    query.before ? runLink(run.kind, run.key, "Latest") : ""),
  table(["operation", "", ">start", ">took", ">tries", `timeline of ${lasted(length)}`, "result"], rows, "no operation has begun"));
}

function enterRuns({ kind }) {
  if (kind) $("flow").value = kind;
}

function enterRun({ kind = "", key = "" }) {
  $("path").replaceChildren(link("workflows", {}, "Workflows"), faint("›"), link("workflows", { kind }, kind), faint("›"), make("b", {}, key));
  $("acting").hidden = $("acted").hidden = true;
}

async function act(action, query, json = "") {
  const began = visit, { kind, key } = began.query;
  const said = await ask(`workflows/${action}?${new URLSearchParams({ kind, key, ...query })}`, json)
    .then(answer => [JSON.parse(answer).says, "good"], ({ message }) => [message, "bad"]);
  if (began !== visit) return;
  if (action === "signal" && said[1] === "good") $("acting").reset();
  reply(said[0], "acted").className = `wide ${said[1]}`;
  load(visit);
}

$("opening").onsubmit = submitted => {
  submitted.preventDefault();
  go("workflows/run", { kind: $("flow").value, key: $("run").value });
};
$("retry").onclick = () => act("retry");
$("accept").onclick = () => confirm("Go on as it is? An effect may be repeated, or stay uncompensated.") && act("accept");
$("cancel").onclick = () => confirm("Cancel this run? That cannot be undone.") && act("cancel");
// A signal takes effect once, however often it is submitted before the form changes.
let signalKey;
$("acting").oninput = $("acting").onreset = () => signalKey = undefined;
$("acting").onsubmit = submitted => {
  submitted.preventDefault();
  signalKey ??= crypto.getRandomValues(new Uint32Array(4)).join("-");
  act("signal", { name: $("signal").value, idempotency_key: signalKey }, $("payload").value || "null");
};
