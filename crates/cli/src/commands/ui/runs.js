// The list of runs, and the changes of all that match its filter.

const CONDITIONS = ["status", "label", "prefix", "since", "until"];

async function runsView(query) {
  // The list is shown even if the count fails.
  const counting = read("workflows/counts", query).catch(error => ({ counts: {}, partial: [], error }));
  const { runs, next, kinds, now: at } = await read("workflows", query), { counts, partial, error } = await counting;
  offer($("flow"), kinds);
  const choice = (name, value) => Object.assign(link("workflows", { ...query, [name]: value, after: "" }, value || "all"),
    { ariaCurrent: value === (query[name] ?? "") ? "true" : null });
  const choices = (name, ...items) => make("nav", { className: "choices" }, faint(name), choice(name, ""), ...items);
  // Each count belongs to the list behind its link. A plus says that the node has stopped counting.
  const status = name => make("div", {}, choice("status", name),
    counts[name] || partial.includes(name) ? make("small", { className: STATUSES[name] }, ` ${whole(counts[name])}${partial.includes(name) ? "+" : ""}`) : "");
  const rows = runs.map(({ kind, key, status, started, label, why }) => row(cell(badge(status)), cell(kind), cell(runLink(kind, key), "name"),
    cell(started ? span(Math.max(0, Date.parse(at) - Date.parse(started))) : "", "n"),
    cell(label ? link("workflows", { kind, label }, label) : "", "name"), cell(why.slice(0, 300), `text why ${/bad|note/.test(STATUSES[status]) ? "" : "faint"}`)));
  const title = query.prefix || query.since || query.until ? "Runs that match" : query.label ? `Runs with the label ${query.label}` : "Runs, the most urgent first";
  return [card(title, choices("status", ...Object.keys(STATUSES).map(status)), choices("kind", ...kinds.map(kind => choice("kind", kind))),
    error ? make("p", { className: "note" }, `no counts: ${error.message}`) : "",
    table(["status", "kind", "key", ">age", "label", "why"], rows, next ? "no runs so far" : kinds.length ? "no runs" : "the store has no workflows"),
    pager("workflows", query, next))];
}

function enterRuns(query) {
  choose($("flow"), query.kind);
  for (const input of $("searching").querySelectorAll("input")) input.value = query[input.name] ?? "";
  $("progress").hidden = true;
  offerBulk();
}

/** The filter on the screen: the selected kind and status, and what is typed, even if it was not searched for yet. */
const shownFilter = () => ({ ...visit.query, ...fields($("searching")) });

function offerBulk() {
  const filter = shownFilter();
  $("bulk").hidden = !filter.kind || !CONDITIONS.some(name => filter[name]);
  write("matching", `all runs of ${filter.kind} that match:`);
}

/** The conditions of a filter in words. Its times are those that the node has read. */
const conditions = ({ status, label, prefix }, { since, until }) => [status && `the status ${status}`, label && `the label "${label}"`,
  prefix && `the prefix "${prefix}"`, since && `a start at or after ${utc(since)}`, until && `a start before ${utc(until)}`].filter(Boolean).join(" and ");

/** Handles all pages of the open view's runs. It stops if the view is left. An age is read once, so that no later run comes to match it. */
async function sweep(action, began, times, onPage) {
  const tally = { changed: 0, unchanged: 0, already_changed: 0, refused: 0, refusals: [], times };
  for (let after = ""; after !== null && began === visit;) {
    const page = JSON.parse(await post(`workflows/all/${action}`, { ...began.query, ...tally.times, after, limit: 256 }));
    for (const name of ["changed", "unchanged", "already_changed", "refused"]) tally[name] += page[name];
    tally.refusals = [...tally.refusals, ...page.refusals].slice(0, 10);
    tally.times = Object.fromEntries(["since", "until"].filter(name => page[name]).map(name => [name, page[name]]));
    after = page.next;
    onPage?.(tally.changed + tally.unchanged + tally.refused);
  }
  return tally;
}

function changeAll({ target: button }) {
  if (visit.isActing) return;
  const { value: action, textContent: verb, dataset: { past, warning = "" } } = button, filter = shownFilter();
  // The list behind the question shows the runs that it is about.
  const isSearched = CONDITIONS.every(name => (filter[name] ?? "") === (visit.query[name] ?? ""));
  if (!isSearched) history.pushState(null, "", address("workflows", { ...filter, after: "" }));
  const listed = isSearched || route();
  act(button, "acted", `${action} runs of ${filter.kind}`, async began => {
    const [{ unchanged: matched, times }] = await Promise.all([sweep("count", began, {}), listed]);
    const which = `of ${filter.kind} with ${conditions(filter, times)}`;
    if (!matched) return { text: `there is no run ${which}`, style: "unchanged" };
    if (began !== visit || !agrees(`${verb} ${counted(matched, "run")} ${which}? ${warning}`)) return;
    Object.assign($("progress"), { max: matched, value: 0, hidden: false });
    try {
      const { changed, already_changed: skipped, refused, refusals } = await sweep(action, began, times, done => $("progress").value = done);
      const lines = [`${past} ${counted(changed, "run")} ${which}${refused ? `; ${whole(refused)} refused:` : ""}`, ...refusals.map(([key, reason]) => `${key}: ${reason}`)];
      if (skipped) lines.push(`skipped ${counted(skipped, "run")} that the same command had changed before`);
      return { text: lines.join("\n"), style: refused ? "failed" : "done" };
    } catch ({ message }) {
      throw Error(`${message}\nSome runs may have changed. Repeat it for the rest.`);
    } finally {
      $("progress").hidden = true;
    }
  });
}

for (const button of $("changes").querySelectorAll("button")) button.onclick = changeAll;
onSubmit("opening", () => go("workflows/run", { kind: $("flow").value, key: $("run").value }));
onSubmit("searching", () => go("workflows", { ...shownFilter(), after: "" }));
$("searching").oninput = offerBulk;
