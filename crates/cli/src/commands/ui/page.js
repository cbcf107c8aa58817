// The cluster's state, which each poll brings: its findings, load, ring, members and servers.

const COLOURS = ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#8a8f98"];
const colour = at => COLOURS[at % COLOURS.length];
const dot = at => make("span", { className: "dot", style: `background: ${colour(at)}` });
const named = at => make("span", {}, dot(at), make("b", {}, now.members[at].id));

let now, before, marked, isSlow, askedAt;

// Kept for this tab alone. A cookie would go to every other server on this machine, and an address is copied by people.
sessionStorage.token = new URLSearchParams(location.search).get("token") ?? sessionStorage.token ?? "";

async function ask(path, message) {
  const answer = await fetch(path, { method: message === undefined ? "GET" : "POST", body: message,
    headers: { Authorization: `Bearer ${sessionStorage.token}` } }).catch(() => {
    throw Error("`clusterluck ui` does not answer: check that it is still running");
  });
  const text = await answer.text();
  if (!answer.ok) {
    const { message, advice } = JSON.parse(text).error;
    const says = answer.status === 502 && needsStore(path) && withLostQuorum(message) || (advice ? `${message}: ${advice}` : message);
    throw Object.assign(Error(says), { status: answer.status });
  }
  return text;
}

function needsStore(path) {
  const [first, kind] = path.split(/[/?]/).map(decodeURIComponent);
  return ["durable", "workflows"].includes(first) || ["call", "cast"].includes(first) && now?.application.durable_kinds.includes(kind);
}

/** The cause of a store's error, if it has lost its quorum. The node names only the last member that it has tried. */
function withLostQuorum(message) {
  const lost = lostQuorums().find(({ is_store }) => is_store);
  return lost && `${lost.subject} has lost its quorum: see the runbook “A lost quorum” (${message})`;
}

/** How much of something a second, between the last two looks; null at the first. */
const rate = (count, earlier) => earlier == null || count == null ? null
  : Math.max(0, count - earlier) * 1000 / (now.at_ms - before.at_ms);
// A low rate keeps one significant digit, which is all that the ticks of a plot have.
const shown = rate => rate === null ? "" : rate > 0 && rate < .1 ? `${+rate.toPrecision(1)}` : rate.toFixed(rate < 9.95 ? 1 : 0);

/** The key or run that a finding is about. */
function linked({ kind, key }) {
  if (!kind) return [];
  const flow = flowOf(kind);
  const links = flow ? [link("workflows", { kind: flow }, flow), runLink(flow, key)] : [link("durable/keys", { kind }, kind), keyLink(kind, key)];
  return [make("div", {}, links[0], faint(" › "), links[1])];
}
const findingCard = ({ severity, says, evidence, advice, code, ...about }) => make("section", { className: severity, subject: [code, about.kind, about.key].join() },
  make("b", {}, says), " ", make("span", { className: "faint" }, code), ...linked(about), make("div", {}, `→ ${advice}`),
  make("ul", {}, ...evidence.map(line => make("li", {}, line))));

/** Qualifies a conclusion that lacks the answers of some members. */
const unanswered = () => now?.silent.length ? `; no answer from ${now.silent.join(", ")}` : "";

function showFindings() {
  const found = now.findings.map(findingCard);
  for (const one of now.suspected) found.push(make("section", {}, one.says, faint(" – new, and may be transient"), ...linked(one)));
  if (!found.length) found.push(make("section", { className: "good" }, `✓ ${now.passed} checks found nothing`));
  write("found", ...found);
}

const lostQuorums = () => now?.application.lost_quorums ?? [];

/** The header, and a lost quorum, which every view shows. */
function showHealth() {
  write("title", `ring ${now.ring}, ${counted(now.members.length, "member")}`);
  $("alike").className = !now.alike ? "bad" : unanswered() ? "note" : "good";
  write("alike", !now.alike ? "members disagree on the ring"
    : unanswered() ? `ring ${now.fingerprint}${unanswered()}` : `✓ all members agree on the ring: ${now.fingerprint}`);
  write("alarm", now.findings.length ? counted(now.findings.length, "finding") : "");
  $("alarm").className = now.findings.some(({ severity }) => severity === "fault") ? "bad" : "note";
  const lost = lostQuorums(), silent = [...new Set(lost.flatMap(one => one.silent))].join(", ");
  $("quorum").hidden = !lost.length;
  write("quorum", make("b", {}, `Lost quorum of ${lost.map(({ subject }) => subject.replaceAll("`", "")).join(", ")}: no answer from ${silent}`),
    make("div", {}, `→ Restart ${silent}, which loses nothing. If they are permanently lost, follow the runbook “A lost quorum”: `,
      make("code", {}, "docs/pages/runbooks.md#a-lost-quorum")));
}

function showRing() {
  const at = (turn, radius) => [Math.sin(2 * Math.PI * turn) * radius, -Math.cos(2 * Math.PI * turn) * radius]
    .map(place => place.toFixed(1)).join(" ");
  const { parts, members } = now, all = parts.length, paths = members.map(() => "");
  for (let from = 0, to; from < all; from = to) {
    // An arc of a whole turn would begin where it ends, and be none.
    for (to = from + 1; to < all && to - from < all / 2 && parts[to] === parts[from];) to++;
    const [begin, end] = [from / all, to / all];
    paths[parts[from]] += `M${at(begin, 150)}A150 150 0 0 1 ${at(end, 150)}L${at(end, 112)}A112 112 0 0 0 ${at(begin, 112)}Z`;
  }
  const drawn = paths.map((d, at) => draw("path", { d, fill: colour(at) }, draw("title", {}, members[at].id)));
  const few = members.length <= 9 ? members : [];
  few.forEach((member, at) => {
    const y = (at - few.length / 2) * 20 + 14, id = member.id.length > 14 ? member.id.slice(0, 13) + "…" : member.id;
    drawn.push(draw("circle", { cx: -80, cy: y - 4, r: 5, fill: colour(at) }), draw("text", { x: -68, y }, id),
      draw("text", { x: 84, y, "text-anchor": "end" }, `${(member.share * 100).toFixed(1)} %`));
  });
  if (!few.length) drawn.push(draw("text", { x: 0, y: 5, "text-anchor": "middle" }, `${members.length} members`));
  if (marked) drawn.push(draw("path", { d: `M${at(marked.turn, 104)}L${at(marked.turn, 166)}`, stroke: "currentColor",
    "stroke-width": 3 }));
  write("ring", ...drawn);
}

function showMembers() {
  const widest = Math.max(...now.members.map(member => member.share), 1e-9);
  const reach = at => now.sent.filter((sent, from) => from !== at && sent && sent[at] !== null).length;
  const askable = at => now.sent.filter((sent, from) => from !== at && sent).length;
  write("members", head("id", "address", "zone", "liveness", "share", ">weight", ">up for"),
    ...now.members.map((member, at) => {
      const [by, of] = [reach(at), askable(at)], well = member.liveness === "alive" && by === of && member.uptime_ms !== null;
      const status = member.status === "member" ? member.liveness : member.status;
      return make("tr", {}, cell(named(at)), cell(make("code", {}, member.address)), cell(member.zone ?? "–"),
        cell(of ? `${status}, reached by ${by} of ${of}` : status, well ? "good" : "bad"),
        cell(make("span", { className: "bar", style: `width: ${member.share / widest * 60}px; background: ${colour(at)}` })),
        cell(whole(member.weight), "n"), cell(member.uptime_ms === null ? "no answer" : span(member.uptime_ms), "n"));
    }));
}

function showLinks() {
  const { members, sent } = now, many = members.length > 12, size = many ? "many" : "few";
  const earlier = new Map(before?.members.map((member, at) => [member.id, at]));
  const rows = members.map((from, row) => make("tr", {}, ...many ? [] : [make("th", {}, from.id)], ...members.map((to, column) => {
    const title = `${from.id} to ${to.id}`;
    if (row === column || !sent[row]) return make("td", { className: `${size} faint`, title }, many ? "" : "·");
    if (sent[row][column] === null) return make("td", { className: `${size} cut`, title: `${title}: no link` }, many ? "" : "no link");
    const a_second = rate(sent[row][column], before?.sent[earlier.get(from.id)]?.[earlier.get(to.id)]);
    return make("td", { className: size, title: `${title}: ${shown(a_second)}`,
      style: `background: rgba(var(--fill), ${Math.min(.6, .1 + (a_second ?? 0) / 90)})` }, many ? "" : shown(a_second));
  })));
  if (!many) rows.unshift(head("", ...members.map(member => member.id)));
  write("links", ...members.length > 1 ? rows : []);
}

function showServers() {
  const key = server => JSON.stringify([server.name, server.on]);
  const earlier = new Map(before?.servers.map(server => [key(server), server.handled]));
  const place = new Map(now.members.map((member, at) => [member.id, at]));
  fill("servers", ["name", "on", ">waiting", ">handled", ">per second"], now.servers.map(server =>
    make("tr", {}, cell(make("b", {}, server.name)), cell(named(place.get(server.on))), cell(whole(server.mailbox), "n"),
      cell(whole(server.handled), "n"), cell(shown(rate(server.handled, earlier.get(key(server)))), "n"))), "no named gen_servers");
}

function showData() {
  $("layers").hidden = !now.data.length;
  write("data", head("name", ">nodes", ">keys, replicas included", "state"), ...now.data.map(({ subject, nodes, keys, not_serving }) =>
    make("tr", {}, cell(make("b", {}, subject.replaceAll("`", ""))), cell(nodes, "n"), cell(whole(keys), "n"),
      lostQuorums().some(lost => lost.subject === subject) ? cell("quorum lost", "bad")
        : not_serving.length ? cell(`not serving on ${not_serving.join(", ")}`, "bad") : cell(`serving${unanswered()}`, unanswered() ? "note" : "good"))));
}

const time = seconds => seconds == null ? "–" : seconds >= 1 ? `${+seconds.toPrecision(3)} s`
  : seconds >= 1e-3 ? `${+(seconds * 1e3).toPrecision(3)} ms` : `${+(seconds * 1e6).toPrecision(2)} µs`;
const perSecond = rate => rate > 0 && rate < 9.95 ? shown(rate) : whole(Math.round(rate));
const nameCell = (name, inside = name) => make("td", { className: "name", title: name }, make("b", {}, inside));
const remark = text => make("tr", {}, make("td", { className: "faint", colSpan: 9 }, text));
const fill = (id, headings, rows, nothing) => write(id, ...rows.length ? [head(...headings), ...rows] : [remark(nothing)]);
const more = (listed, total) => total > listed.length ? [remark(`and ${whole(total - listed.length)} more`)] : [];
const LAYERS = { calls: "all calls", server: "gen_servers", keyed: "keyed servers", durable: "durable handlers",
  durable_store: "durable store", workflow: "workflows", table: "tables", lock: "locks", disk: "fsync", outgoing: "failed outgoing calls" };

/** Lines over time. Each is a label, a colour and the field of a rate. Where `missing` is null, an idle time leaves a gap. */
function plot(lines, label, missing) {
  const { history } = now.application, layer = $("layer").value, end = history.at(-1)?.at_ms ?? 0;
  const all = $("plots").clientWidth, width = innerWidth > 1000 ? (all - 14) / 2 : all, [left, top, bottom] = [56, 24, 128];
  const minutes = Math.min(10, Math.max(1, Math.ceil((end - (history[0]?.at_ms ?? 0)) / 60000)));
  const value = (point, field) => point.layers[layer]?.[field] ?? missing;
  const highest = Math.max(0, ...history.flatMap(point => lines.map(line => value(point, line[2]) ?? 0))) || 1;
  const power = 10 ** Math.floor(Math.log10(highest)), scale = [1, 2, 4, 6, 10].map(step => step * power).find(step => step >= highest);
  const x = at => width - 2 - (end - at) / (minutes * 60000) * (width - left - 2), y = of => bottom - of / scale * (bottom - top);
  const drawn = [0, scale / 2, scale].flatMap(of => [draw("line", { x1: left, x2: width, y1: y(of), y2: y(of) }),
    draw("text", { x: left - 6, y: y(of) + 4, "text-anchor": "end" }, of ? label(of) : "0")]);
  drawn.push(draw("text", { x: left, y: bottom + 15 }, `${minutes} min ago`), draw("text", { x: width, y: bottom + 15, "text-anchor": "end" }, "now"));
  lines.forEach(([name, stroke, field], at) => {
    const d = history.map((point, at) => value(point, field) === null ? ""
      : `${at && value(history[at - 1], field) !== null ? "L" : "M"}${x(point.at_ms).toFixed(1)} ${y(value(point, field)).toFixed(1)}h0`).join("");
    drawn.push(draw("path", { d, style: `stroke: ${stroke}` }), draw("text", { x: left + at * 140, y: 12, style: `fill: ${stroke}` },
      `━ ${name} ${history.length ? label(value(history.at(-1), field)) : ""}`));
  });
  return draw("svg", { viewBox: `0 0 ${width} ${bottom + 20}`, role: "img", "aria-label": lines.map(line => line[0]).join(" and ") }, ...drawn);
}

function showRates() {
  // The plots take their size from the screen.
  if (!$("plots").clientWidth) return;
  const { series, hot_keys } = now.application.activity, blue = "rgb(var(--fill))";
  write("plots", plot([["per second", blue, "per_second"], ["errors", "var(--bad)", "errors_per_second"]], perSecond, 0),
    plot([["p50", blue, "p50_seconds"], ["p99", "var(--note)", "p99_seconds"]], time, null));
  fill("series", ["layer", "name", "operation", ">per second", ">p50", ">p99", ">pending", "errors per second"], series.map(({ layer, name, operation, rate }) =>
    make("tr", {}, cell(layer.replace("_", " "), "faint"), nameCell(name), cell(operation, "name"), cell(perSecond(rate.per_second), "n"),
      cell(time(rate.p50_seconds), "n"), cell(time(rate.p99_seconds), "n"), cell(String(rate.pending), "n"),
      cell(Object.entries(rate.errors).map(([error, rate]) => `${perSecond(rate)} ${error}`).join(", "), "bad"))), "no recent calls or operations");
  write("unmeasured", now.silent.length ? `not measured, because they do not answer: ${now.silent.join(", ")}` : "");
  fill("hot", ["key", "kind", "on", ">per second", ">waiting"], hot_keys.map(({ key, kind, on, per_second, waiting }) =>
    make("tr", {}, nameCell(key, IS_READ_ONLY ? key : link("find", { key }, key)), cell(kind), cell(on), cell(perSecond(per_second), "n"), cell(waiting ?? "–", "n"))), "no hot keys");
}

function showParts() {
  const { shards, locks, groups, groups_total } = now.application;
  const lag = ({ id, voter = true, behind }) => `${id}${voter ? "" : " (learner)"}${behind === null ? " ?" : behind ? ` −${whole(behind)}` : ""}`;
  const share = ({ depth, split_bytes, split_obstacle }) => [`1/${2 ** depth}`,
    split_obstacle ? `cannot split: ${split_obstacle}` : split_bytes === null ? "" : `splitting, ${whole(Math.floor(split_bytes / 2 ** 20))} MiB copied`].filter(Boolean).join(", ");
  fill("shards", [">shard", "leader", ">keys", "share of all keys", "replicas, and entries behind"], shards.map(({ shard, leader, serving, keys, replicas, ...split }) =>
    make("tr", {}, cell(shard, "n"), cell(leader ? `${leader}${serving ? "" : ", not serving"}` : "none", serving ? "" : "bad"),
      cell(whole(keys), "n"), cell(share(split), split.split_obstacle ? "bad" : ""), cell(replicas.map(lag).join(", ")))), "");
  write("voters", locks ? `Locks: led by ${locks.leader}, voters ${locks.voters.map(lag).join(", ")}` : "");
  fill("locks", ["name", "state"], locks ? [...locks.names.map(({ name, state }) => make("tr", {}, nameCell(name), cell(state))),
    ...more(locks.names, locks.names_total)] : [], "no lock is held");
  fill("groups", ["name", "members"], [...groups.map(({ name, members }) => make("tr", {}, nameCell(name),
    cell(Object.entries(members).map(([id, count]) => `${whole(count)} on ${id}`).join(", ")))), ...more(groups, groups_total)], "");
  const present = { shards: shards.length, locks, groups: groups.length };
  for (const id in present) $(id).closest("section").hidden = !present[id];
}

function showEvents() {
  const bad = /down|unreach|lost|removed|evicted|not_stored|duplicate|minority/, today = utc(Date.now()).slice(0, 11);
  const detail = ([name, value]) => name.endsWith("_ms") ? `${name.slice(0, -3)}=${lasted(value)}` : `${name}=${value}`;
  write("events", ...now.events.map(({ at, on, event, node, details }) => make("tr", {},
    cell(utc(at).replace(today, "").slice(0, -4), "faint"), cell(on), cell(event.replaceAll("_", " "), bad.test(event) ? "bad" : ""),
    cell(make("b", {}, node ?? "")), cell(Object.entries(details).map(detail).join(" "), "faint"))));
}

function show(next) {
  // The rates of a cluster that was out of sight would be those of the time between.
  const is_new = !now || next.at_ms > now.at_ms;
  [before, now] = [is_new ? now : before, next];
  isSlow = !is_new;
  document.body.className = "";
  $("lost").hidden = true;
  showHealth();
  if (!isPaused()) showSections();
}

const showSections = () => [showFindings, showRates, showParts, showRing, showMembers, showLinks, showData, showServers, showCallForms, showEvents]
  .forEach(part => part());

async function look() {
  askedAt = Date.now();
  const late = setInterval(showPace, 1000);
  try {
    show(JSON.parse(await ask("state")));
  } catch ({ message, status }) {
    document.body.className = status === 403 ? "locked" : "lost";
    write("why", message);
    [$("lost").hidden, $("unlock").hidden] = [false, status !== 403];
  }
  clearInterval(late);
  askedAt = null;
  showPace();
}

$("layer").append(...Object.entries(LAYERS).map(([value, name]) => make("option", { value }, name)));
$("layer").onchange = onresize = () => now && showRates();
