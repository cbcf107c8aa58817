// The list of runs, and the changes of all that match its filter.

const CONDITIONS = ["status", "label", "prefix", "since", "until"];

// Each count belongs to the list behind its link. The index knows no prefix, so a page of the matching runs is counted then.
async function countRuns({ kind = "", prefix = "", since = "", until = "" }) {
  if (!prefix && !since && !until) return read("workflows/counts", { kind });
  const { runs, next } = await read("workflows", { kind, prefix, since, until, limit: 256 }), counts = {};
  for (const { status } of runs) counts[status] = (counts[status] ?? 0) + 1;
  return { counts, isPartial: Boolean(next) };
}

async function runsView(query) {
  // The list is shown even if the count fails.
  const counting = countRuns(query).catch(() => ({ counts: {} }));
  const { runs, next, kinds, now: at } = await read("workflows", query), { counts, max, isPartial } = await counting, chosen = $("flow").value;
  if (`${kinds}` !== `${[...$("flow").options].map(option => option.value)}`) {
    $("flow").replaceChildren(...kinds.map(value => make("option", { value, selected: value === (query.kind ?? chosen) }, value)));
  }
  const choice = (name, value, cleared) => Object.assign(link("workflows", { ...query, [name]: value, after: "", ...cleared }, value || "all"),
    { ariaCurrent: value === (query[name] ?? "") ? "true" : null });
  const choices = (name, ...items) => make("nav", { className: "choices" }, faint(name), choice(name, ""), ...items);
  const status = name => make("div", {}, choice("status", name, { label: "" }),
    counts[name] ? make("small", { className: STATUSES[name] }, ` ${whole(counts[name])}${isPartial || counts[name] === max ? "+" : ""}`) : "");
  const rows = runs.map(({ kind, key, status, started, label, why }) => row(cell(badge(status)), cell(kind), cell(runLink(kind, key), "name"),
    cell(started ? span(Math.max(0, Date.parse(at) - Date.parse(started))) : "", "n"),
    cell(label ? link("workflows", { kind, label }, label) : "", "name"), cell(why.slice(0, 300), `text why ${/bad|note/.test(STATUSES[status]) ? "" : "faint"}`)));
  const title = query.prefix || query.since || query.until ? "Runs that match" : query.label ? `Runs with the label ${query.label}` : "Runs, the most urgent first";
  return [card(title, choices("status", ...Object.keys(STATUSES).map(status)), choices("kind", ...kinds.map(kind => choice("kind", kind))),
    table(["status", "kind", "key", ">age", "label", "why"], rows, next ? "no runs so far" : kinds.length ? "no runs" : "the store has no workflows"),
    pager("workflows", query, next))];
}

function enterRuns(query) {
  if (query.kind) $("flow").value = query.kind;
  for (const input of $("searching").querySelectorAll("input")) input.value = query[input.name] ?? "";
  $("bulk").hidden = !query.kind || !CONDITIONS.some(name => query[name]);
  $("acted").hidden = true;
}

/** Handles all pages of the open view's runs. It stops if the view is left. An age is read once, so that no later run comes to match it. */
async function sweep(action, began, times, onPage) {
  const tally = { changed: 0, unchanged: 0, already_changed: 0, refused: 0, refusals: [], times };
  for (let after = ""; after !== null && began === visit;) {
    const page = JSON.parse(await ask(`workflows/all/${action}?${new URLSearchParams({ ...began.query, ...tally.times, after, limit: 256 })}`, ""));
    for (const name of ["changed", "unchanged", "already_changed", "refused"]) tally[name] += page[name];
    tally.refusals = [...tally.refusals, ...page.refusals].slice(0, 10);
    tally.times = Object.fromEntries(["since", "until"].filter(name => page[name]).map(name => [name, page[name]]));
    after = page.next;
    onPage?.(tally.changed + tally.unchanged + tally.refused);
  }
  return tally;
}

async function changeAll({ target: { value: action, textContent: verb, dataset: { past, warning = "" } } }) {
  const began = visit, say = (text, style) => { if (began === visit) reply(text, "acted").className = `wide ${style}`; };
  $("changes").disabled = true;
  try {
    const { unchanged: matched, times } = await sweep("count", began, {});
    const limits = [times.since && `at or after ${times.since}`, times.until && `before ${times.until}`].filter(Boolean).join(" and ");
    const started = limits && ` started ${limits}`;
    if (!matched) return say(`no run${started} matches`, "note");
    if (began !== visit || !confirm(`${verb} ${counted(matched, "run")} of ${began.query.kind}${started}? ${warning}`)) return;
    Object.assign($("progress"), { max: matched, value: 0, hidden: false });
    const { changed, already_changed: skipped, refused, refusals } = await sweep(action, began, times, done => $("progress").value = done);
    const lines = [`${past} ${counted(changed, "run")}${started}${refused ? `; ${whole(refused)} refused:` : ""}`, ...refusals.map(([key, reason]) => `${key}: ${reason}`)];
    if (skipped) lines.push(`skipped ${counted(skipped, "run")} that the same command had changed before`);
    say(lines.join("\n"), refused ? "bad" : "good");
  } catch ({ message }) {
    say(`${message}\nSome runs may have changed. Repeat it for the rest.`, "bad");
  } finally {
    $("changes").disabled = false;
    $("progress").hidden = true;
    load(visit);
  }
}

for (const button of $("changes").querySelectorAll("button")) button.onclick = changeAll;
$("opening").onsubmit = submitted => {
  submitted.preventDefault();
  go("workflows/run", { kind: $("flow").value, key: $("run").value });
};
$("searching").onsubmit = submitted => {
  submitted.preventDefault();
  go("workflows", { ...visit.query, ...Object.fromEntries(new FormData($("searching"))), after: "" });
};
