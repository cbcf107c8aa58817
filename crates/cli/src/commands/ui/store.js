// The views of the durable store. Stored values arrive as JSON text and stay text, because `JSON.parse` would round their numbers.

const read = (path, query) => ask(`${path}?${new URLSearchParams(query)}`).then(JSON.parse);
const card = (title, ...inside) => make("section", {}, make("h2", {}, title), ...inside);
const row = (...cells) => make("tr", {}, ...cells);
const table = (headings, rows, nothing) => make("div", { className: "rows" },
  make("table", {}, ...rows.length ? [head(...headings), ...rows] : [remark(nothing)]));
const failure = ({ message, status }) => make("section", { className: status === 403 ? "warning" : "fault" }, make("b", {}, message));
const keyLink = (kind, key) => link("durable/key", { kind, key }, key);
/** The workflow whose runs a durable kind stores, if any. */
const flowOf = kind => kind.match(/^workflow:(.*)/s)?.[1];
const size = bytes => {
  const power = Math.min(4, Math.floor(Math.log10(bytes || 1) / 3));
  return `${+(bytes / 1000 ** power).toPrecision(3)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
};

/** Indents JSON text. An object or array stays on one line if that is at most `width` long, as does an array of numbers. */
function laidOut(json, width = 80) {
  const tokens = json.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g) ?? [];
  let at = 0;
  const value = depth => {
    const first = tokens[at++], last = first === "{" ? "}" : first === "[" ? "]" : null, items = [];
    if (!last) return first ?? "";
    for (; at < tokens.length && tokens[at] !== last; at += tokens[at] === ",") {
      const item = value(depth + 1);
      items.push(tokens[at] === ":" ? (at++, `${item}: ${value(depth + 1)}`) : item);
    }
    at++;
    const line = first + items.join(", ") + last, indent = more => `\n${"  ".repeat(Math.min(depth + more, 20))}`;
    const fits = line.length <= width || items.every(item => /^[-\d]/.test(item));
    return fits ? line : first + indent(1) + items.join(`,${indent(1)}`) + indent(0) + last;
  };
  return value(0);
}

/** Shows the date behind each `SystemTime` in JSON text. The style sheet adds it, so a copy of the text is still JSON. */
const withTimes = json => json.split(/(\{\s*"secs_since_epoch":\s*\d{1,11},\s*"nanos_since_epoch":\s*\d+\s*\})/).map((part, at) => {
  if (at % 2 === 0) return part;
  const time = make("span", {}, part);
  time.dataset.time = utc(part.match(/\d+/)[0] * 1000);
  return time;
});
const jsonBlock = json => make("pre", {}, ...withTimes(laidOut(json)));

/** A long value shows its beginning, and opens on a click. */
function valueCell(json) {
  if (json === null) return cell("no JSON form", "faint");
  if (json.length <= 200) return make("td", { className: "value" }, ...withTimes(laidOut(json, Infinity)));
  const details = make("details", { subject: json }, make("summary", {}, `${json.slice(0, 100)}… `, faint(`${whole(json.length)} characters`)));
  details.addEventListener("toggle", () => details.append(jsonBlock(json)), { once: true });
  return cell(details, "value");
}

function storePath({ kind, key, field, index }) {
  const steps = [link("durable", {}, "Durable store"), kind && link("durable/keys", { kind }, kind), key && keyLink(kind, key),
    field && make("b", {}, field), index && make("b", {}, `index ${index}`)];
  return [...steps.filter(Boolean).flatMap((step, at) => at ? [faint("›"), step] : [step]),
    make("button", { className: "last", onclick: () => refresh() }, "Refresh")];
}

/** A form that changes the address. `fields` maps parameters to their hints. */
function filter(view, query, fields, orders) {
  const inputs = Object.entries(fields).map(([name, placeholder]) =>
    make("label", {}, name, make("input", { name, placeholder, value: query[name] ?? "" })));
  const order = orders ? [make("select", { name: "order", ariaLabel: "order", onchange: () => form.requestSubmit() },
    ...["ascending", "descending"].map((value, at) => make("option", { value, selected: value === query.order }, orders[at])))] : [];
  const form = make("form", { className: "filter" }, ...inputs, ...order, make("button", {}, "Search"));
  form.onsubmit = submitted => {
    submitted.preventDefault();
    go(view, { ...query, ...Object.fromEntries(new FormData(form)), after: "" });
  };
  return form;
}

/** Cursors lead only forwards, so the browser's history keeps those of the earlier pages. */
function pager(view, query, next) {
  const earlier = query.after ? history.state : [];
  const step = (text, isPossible, after, itsTrail) => !isPossible ? faint(text)
    : Object.assign(link(view, { ...query, after }, text), { onclick: () => { trail = itsTrail; } });
  return make("nav", { className: "pager", hidden: !query.after && !next }, step("First", query.after, ""),
    step("Previous", earlier?.length, earlier?.at(-1), earlier?.slice(0, -1)),
    step("Next", next, next, [...earlier ?? [], query.after ?? ""]));
}

/** A page of keys or rows. The form stays if the read fails, so that a mistake in it can be corrected. */
async function paged(view, query, title, form, list) {
  try {
    const page = await read(view, query);
    return card(title, form, pager(view, query, page.next), list(page), pager(view, query, page.next));
  } catch (error) {
    return error.status === 403 ? failure(error) : card(title, form, make("pre", { className: "outcome failed" }, error.message));
  }
}

async function kindsView() {
  const { kinds } = await read("durable");
  const index = kind => ({ name, complete }) => make("span", { className: "item" }, link("durable/index", { kind, index: name }, name),
    complete ? "" : make("span", { className: "note" }, " (being built)"));
  return [card("Kinds", table(["kind", "keys", "indexes", "state"], kinds.map(({ name, spawned, has_keys, indexes }) =>
    row(cell(link("durable/keys", { kind: name }, make("b", {}, name))), has_keys ? cell("stored") : cell("none", "faint"),
      make("td", { className: "text" }, ...indexes.length ? indexes.map(index(name)) : [faint("–")]),
      spawned ? cell("running", "good") : cell("no leader runs this kind", "bad"))), "the store has no kinds"))];
}

async function keysView(query) {
  const { kind, prefix } = query;
  return [await paged("durable/keys", query, "Keys", filter("durable/keys", query, { prefix: "the beginning of a key" }), ({ keys }) =>
    table([], keys.map(key => row(cell(keyLink(kind, key), "value"))), prefix ? "no key has this prefix" : "no keys"))];
}

async function keyView({ kind = "", key = "" }) {
  const { shard, leader, type, state, collections, pending } = await read("durable/key", { kind, key });
  const facts = make("div", { className: "faint" }, `${type ? `${type}, ` : ""}shard ${shard}, led by ${leader} · `,
    flowOf(kind) ? runLink(flowOf(kind), key, "Open its timeline") : link("servers", { kind, key }, "Call this key"));
  const stored = type === null ? make("p", {}, "No state is stored. ", link("durable/keys", { kind, prefix: key }, "List the keys with this prefix"))
    : state === null ? make("p", { className: "note" }, "The leader cannot show this state as JSON.") : jsonBlock(state);
  const collection = ({ field, log, len, first }) => row(
    cell(link("durable/rows", { kind, key, field, order: log ? "descending" : "" }, make("b", {}, field))),
    cell(log ? "log" : "map"), cell(whole(len), "n"), cell(log && len ? `${first} to ${first + len - 1}` : ""));
  const parts = [card("State", facts, stored),
    ...collections.length ? [card("Collections", table(["field", "type", ">rows", "numbers"], collections.map(collection)))] : []];
  return [make("div", { className: collections.length ? "half" : "" }, ...parts), pendingCard(pending)];
}

function pendingCard(pending) {
  const when = ({ due, repeats, set_aside, awaits_loss }) => {
    if (!due) return set_aside ? cell("set aside", "bad") : cell(awaits_loss ? "if its server is lost" : "queued");
    return make("td", {}, moment(due), repeats ? ", repeats" : "");
  };
  const rows = pending.flatMap(one => [
    row(one.reminder === null ? cell("waiting message", "faint") : nameCell(one.reminder), cell(one.message), valueCell(one.value), when(one)),
    ...one.failures ? [row(make("td", { className: "bad text sequel", colSpan: 4 },
      `↳ failed ${counted(one.failures, "time")}: ${one.last_error ?? ""}`))] : []]);
  // A leader reports no more than this.
  if (pending.length >= 300) rows.push(remark("more may be stored: only the first are listed"));
  const advice = make("p", { className: "faint", hidden: !pending.some(one => one.failures) }, "After a fix, ",
    make("code", {}, "clusterluck durable retry"), " retries the failing ones now. ", make("code", {}, "clusterluck durable discard"), " deletes them.");
  return card("Reminders and waiting messages", table(["reminder", "message", "value", "due"], rows, "none"), advice);
}

const BOUNDS = { prefix: "a value, or the start of a tuple", from: "lowest, inclusive", to: "highest, inclusive" };
const noRows = ({ prefix, from, to }) => !prefix && !from && !to ? "no rows"
  : `no rows match. ${prefix ? "A prefix matches whole values, not the start of a string. " : ""}7 is a number, and "7" is a string.`;
const keyCell = json => make("td", { className: json.length > 50 ? "value" : "value key" }, ...withTimes(laidOut(json, Infinity)));

async function rowsView(query) {
  const { kind = "", key = "", field } = query, { collections } = await read("durable/key", { kind, key });
  const { log, len } = collections.find(one => one.field === field) ?? {};
  const form = log ? filter("durable/rows", query, { from: "lowest number", to: "highest number" }, ["oldest first", "newest first"])
    : filter("durable/rows", query, BOUNDS, ["ascending", "descending"]);
  const title = len === undefined ? "Rows" : `${log ? "Log" : "Map"} of ${counted(len, "row")}`;
  return [await paged("durable/rows", query, title, form, ({ rows }) => table([log ? "number" : "key", "value"],
    rows.map(({ key, value }) => row(keyCell(key), valueCell(value))), noRows(query)))];
}

async function indexView(query) {
  const form = filter("durable/index", query, BOUNDS, ["ascending", "descending"]);
  return [await paged("durable/index", query, "Index", form, ({ rows }) => table(["indexed value", "key"], rows.map(({ key, value }) =>
    row(keyCell(key), cell(keyLink(query.kind, value), "value"))), noRows(query)))];
}

async function streamsView() {
  const { streams } = await read("durable");
  const consumer = ({ name, lag, lag_bytes, missed }) => row(nameCell(name), cell(whole(lag), "n"),
    cell(size(lag_bytes), "n"), cell(whole(missed), missed ? "n bad" : "n"));
  const cards = streams.map(({ name, events, bytes, consumers }) => make("section", { className: "stream", subject: name },
    make("div", {}, make("b", {}, name), faint(` stores ${counted(events, "event")}, ${size(bytes)}`)),
    table(["consumer", ">lag in events", ">lag in bytes", ">dropped unread"], consumers.map(consumer), "no consumers")));
  const findings = now?.findings.filter(({ code }) => /consumer|stream/.test(code)) ?? [];
  return cards.length ? [...cards, ...findings.map(findingCard)] : [make("section", { className: "faint" }, "the store has no streams")];
}
