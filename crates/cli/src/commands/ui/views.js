// The views and their addresses, such as `#/durable/key?kind=orders&key=17`. The address holds all that a view shows.
// A section of the page names its views in `data-views`. `load` returns a view's own content, and `live` repeats it at each poll.
const VIEWS = {
  overview: { tab: "Overview" },
  cluster: { tab: "Cluster" },
  servers: { tab: "Servers", enter: enterServers },
  durable: { tab: "Durable store", load: kindsView, live: true },
  "durable/keys": { load: keysView },
  "durable/key": { load: keyView },
  "durable/rows": { load: rowsView },
  "durable/index": { load: indexView },
  workflows: { tab: "Workflows", load: runsView, enter: enterRuns, live: true },
  "workflows/run": { load: runView, enter: enterRun, live: true },
  queues: { tab: "Queues", load: queuesView, enter: () => $("acted").hidden = true, live: true },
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
  for (const part of document.querySelectorAll("[data-views]")) part.classList.toggle("away", !part.dataset.views.split(" ").includes(name));
  for (const one of $("tabs").children) one.ariaCurrent = one.hash === address(tab) ? "page" : null;
  const subject = [query.field, query.index, query.key, query.kind, name === "overview" ? "" : view.tab];
  document.title = visible([...subject, "clusterluck"].filter(Boolean).join(" · "));
  $("path").replaceChildren(...name.startsWith("durable/") ? storePath(query) : []);
  $("view").replaceChildren(...view.load ? [make("section", { className: "faint" }, "reading …")] : []);
  view.enter?.(query);
  if (now) showRates();
  load(visit);
}

/** A late answer to an earlier visit is dropped. Unchanged content stays in place, so that a selection in it survives a poll. */
async function load(of) {
  if (!of.view.load || of.isLoading) return;
  of.isLoading = true;
  const parts = await of.view.load(of.query).catch(error => [failure(error)]);
  of.isLoading = false;
  const text = parts.map(part => part.textContent).join();
  if (of === visit && text !== of.text) $("view").replaceChildren(...parts);
  of.text = text;
}

async function unknownView() {
  return [make("section", { className: "fault" }, make("b", {}, "this address names no view"))];
}

async function poll() {
  // A page that nobody looks at costs the cluster nothing.
  if (!document.hidden) {
    await look();
    // Ages change at each poll, and new content would end a selection and close an opened value.
    const selection = getSelection(), isRead = $("view").querySelector("details[open]") || !selection.isCollapsed && $("view").contains(selection.anchorNode);
    if (visit.view.live && !isRead) load(visit);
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
$("unlock").onsubmit = async submitted => {
  submitted.preventDefault();
  sessionStorage.token = $("token").value.match(/(?:.*token=)?\s*([\w-]*)/)[1];
  $("token").value = "";
  await look();
  route();
};
$("tabs").append(...Object.entries(VIEWS).filter(([, { tab }]) => tab).map(([name, { tab }]) => link(name, {}, tab)));
onhashchange = route;
route();
poll();
