// The views and their addresses, such as `#/durable/key?kind=orders&key=17`. The address holds all that a view shows.
// A section of the page names its views in `data-views`. `load` returns a view's own content, and `live` repeats it at each poll.
// `--read-only` forbids a view that `showsData`, so it has no tab and no links lead to it.
const VIEWS = {
  overview: { tab: "Overview" },
  cluster: { tab: "Cluster" },
  servers: { tab: "Servers", enter: enterServers },
  durable: { tab: "Durable store", load: kindsView, live: true },
  "durable/keys": { load: keysView, showsData: true },
  "durable/key": { load: keyView, showsData: true },
  "durable/rows": { load: rowsView, showsData: true },
  "durable/index": { load: indexView, showsData: true },
  workflows: { tab: "Workflows", load: runsView, enter: enterRuns, live: true, showsData: true },
  "workflows/run": { load: runView, enter: enterRun, live: true, showsData: true },
  queues: { tab: "Queues", load: queuesView, live: true, showsData: true },
  streams: { tab: "Streams", load: streamsView, live: true },
  find: { tab: "Find", enter: enterFind },
};

// `visit` is the open view. `trail` is passed from a link of the pager to the entry of the history that it creates.
let visit, trail;

function go(view, query) {
  const hash = address(view, query);
  if (hash === location.hash) route(); else location.hash = hash;
}

function route() {
  // Addresses of earlier releases have only `#key=`.
  const hash = location.hash.replace(/^#key=/, "#/find?key="), [, path, search] = hash.match(/^#?\/?([^?]*)\??(.*)/);
  const name = path || "overview", view = Object.hasOwn(VIEWS, name) ? VIEWS[name] : { load: unknownView };
  // This also takes the token out of the address, which people copy.
  history.replaceState(history.state ?? trail, "", `/${hash}`);
  trail = undefined;
  const query = Object.fromEntries(new URLSearchParams(search)), tab = name.split("/")[0];
  visit = { view, query };
  forgetVisit();
  for (const part of document.querySelectorAll("[data-views]")) {
    part.classList.toggle("away", isForbidden(view) || !part.dataset.views.split(" ").includes(name));
  }
  for (const one of $("tabs").children) one.ariaCurrent = one.hash === address(tab) ? "page" : null;
  const subject = [query.field, query.index, query.key, query.kind, name === "overview" ? "" : view.tab];
  document.title = visible([...subject, "clusterluck"].filter(Boolean).join(" · "));
  $("path").replaceChildren(...name.startsWith("durable/") && !isForbidden(view) ? storePath(query) : []);
  $("view").replaceChildren(...view.load ? [make("section", { className: "faint" }, "reading …")] : []);
  if (now) showSections();
  view.enter?.(query);
  return load(visit);
}

/** Nothing that was typed, selected or answered in one view appears in the next. */
function forgetVisit() {
  deselect();
  setActing(visit, false);
  for (const form of document.forms) form.reset();
  for (const select of document.querySelectorAll("form select")) choose(select);
  for (const outcome of document.querySelectorAll(".outcome")) outcome.hidden = true;
  for (const id of ["states", "holders", "acted", "result", "reply"]) write(id);
  marked = null;
}

/** A late answer is dropped if another view has opened, or a later read has begun. */
async function load(of) {
  if (!of.view.load) return showPace();
  const reading = of.reading = { since: Date.now() };
  showPace();
  const parts = await of.view.load(of.query).catch(error => [failure(error)]);
  if (of.reading !== reading) return;
  of.reading = null;
  if (of !== visit || of.readAt && isPaused()) return;
  of.readAt = Date.now();
  write("view", ...parts);
  showPace();
}

function refresh() {
  deselect();
  load(visit);
}

// Even an update in place would change the text that the operator is about to copy.
const isPaused = () => !getSelection().isCollapsed;
// Without the condition, it would take the caret out of an input.
const deselect = () => isPaused() && getSelection().removeAllRanges();
/** A read that takes longer than this leaves old content on the screen. */
const LATE_MS = 5000;

/** Says whether the view follows the cluster. */
function showPace() {
  const { view, readAt, reading } = visit, age = readAt && `read at ${utc(readAt).slice(11)}`;
  const [says, style] = !$("lost").hidden ? ["not live", "bad"] : !now ? ["", ""]
    : age && !view.live ? [`${age}, via ${now.asked}`, "faint"]
    : isPaused() ? ["paused while text is selected", "note"]
    : age && reading && Date.now() - reading.since > LATE_MS ? [`waiting for an answer; ${age}`, "note"]
    : askedAt && Date.now() - askedAt > LATE_MS ? [`waiting for an answer since ${utc(askedAt).slice(11)}`, "note"]
    : isSlow ? ["some members are slow to answer", "note"] : [`live, via ${now.asked}`, "faint"];
  $("live").className = style;
  write("live", says);
}

async function unknownView() {
  return [make("section", { className: "fault" }, make("b", {}, "this address names no view"))];
}

async function poll() {
  // A page that nobody looks at costs the cluster nothing.
  if (!document.hidden) {
    await look();
    if (visit.view.live && !visit.reading && !isPaused()) load(visit);
  }
  setTimeout(poll, now?.next_ms ?? 2000);
}

// Only a tab that this script opens inherits the token.
document.onclick = document.onauxclick = click => {
  const target = click.target.closest("a");
  if (!target || !(click.button === 1 || click.button === 0 && (click.ctrlKey || click.metaKey || click.shiftKey))) return;
  click.preventDefault();
  open(target.href);
};
document.onselectionchange = showPace;
onSubmit("unlock", () => {
  sessionStorage.token = $("token").value.match(/(?:.*token=)?\s*([\w-]*)/)[1];
  // The command may have been restarted with other options.
  location.reload();
});
$("restricted").hidden = !IS_READ_ONLY;
$("tabs").append(...Object.entries(VIEWS).filter(([, view]) => view.tab && !isForbidden(view)).map(([name, { tab }]) => link(name, {}, tab)));
onhashchange = route;
route();
poll();
