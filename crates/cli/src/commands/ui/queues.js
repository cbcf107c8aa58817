// The view of the queues of workflows, and of the workers of their tasks.

async function queuesView() {
  const { queues } = await read("workflows/queues"), names = queues.filter(({ obstacle }) => !obstacle).map(({ name }) => name);
  if (`${names}` !== `${[...$("queue").options].map(option => option.value)}`) $("queue").replaceChildren(...names.map(value => make("option", { value }, value)));
  $("limiting").hidden = !names.length;
  return queues.length ? queues.map(queueCard) : [make("section", { className: "faint" }, "the store has no queues")];
}

function queueCard({ name, obstacle, paused, limits, declared, running, waiting, granted, tenants, permits, task }) {
  if (obstacle) return make("section", { className: "warning" }, make("b", {}, name), " ", obstacle);
  const tenant = ({ name, running, waiting, concurrency, rate }) => row(nameCell(name || "–"), cell(whole(running), "n"), cell(whole(waiting), "n"),
    cell([concurrency !== null && `${concurrency} at once`, rate].filter(Boolean).join(", ")));
  const permit = ({ run, operation, granted }) => row(cell(relative(run), "name"), cell(operation ?? "the whole run"), cell(when(granted)));
  const toggle = make("button", { className: "plain", onclick: () => changeQueue(paused ? "resume" : "pause", { queue: name }) }, paused ? "Resume" : "Pause");
  const facts = { limits: limits.says, declared: declared.says !== limits.says && declared.says,
    permits: `${whole(running)} held, ${whole(waiting)} awaited, ${whole(granted)} granted in all`,
    workers: task && (task.worker_count ? `${whole(task.worker_count)}, with ${counted(task.slots, "slot")}` : "none"),
    backlog: task && (waiting ? `${counted(waiting, "task")}; the oldest has waited ${span(task.oldest_waiting_ms)}` : "none"),
    excluded: task?.excluded.join(", ") };
  const state = paused ? "paused" : task?.overdue ? `${whole(task.overdue)} overdue` : task && waiting && !task.worker_count ? "no worker" : "";
  return make("section", { className: state ? "queue warning" : "queue" }, toggle, make("b", {}, name), " ", state && make("span", { className: "badge note" }, state),
    make("dl", {}, ...Object.entries(facts).flatMap(([heading, fact]) => fact ? [make("dt", {}, heading), make("dd", {}, fact)] : [])),
    task?.worker_count ? workersTable(task) : "",
    make("div", { className: "half" }, table(["tenant", ">running", ">waiting", "limits"], tenants.map(tenant), "no tenant waits"),
      table(["held by", "operation", "since"], permits.map(permit), "no permit is held")));
}

function workersTable({ workers, worker_count }) {
  const state = ({ excluded, draining, probation }) =>
    excluded ? cell("excluded", "note") : draining ? cell("draining", "note") : probation ? cell("probation", "bad") : cell("active");
  const rows = workers.map(({ name, slots, running, overdue, succeeded, failed, silent_ms, ...flags }) => row(nameCell(name), state(flags),
    cell(whole(slots), "n"), cell(whole(running), "n"), cell(whole(overdue), overdue ? "n bad" : "n"),
    cell(whole(succeeded), "n"), cell(whole(failed), "n"), cell(`${span(silent_ms)} ago`, "n")));
  if (worker_count > workers.length) rows.push(remark(`and ${whole(worker_count - workers.length)} more`));
  return make("div", { className: "workers" }, table(["worker", "state", ">slots", ">running", ">overdue", ">succeeded", ">failed", ">last seen"], rows));
}

async function changeQueue(change, query) {
  const said = await ask(`workflows/queue/${change}?${new URLSearchParams(query)}`, "").then(JSON.parse)
    .then(({ name, paused }) => [`changed ${name}${paused ? ", which is paused" : ""}`, "good"], ({ message }) => [message, "bad"]);
  reply(said[0], "acted").className = `wide ${said[1]}`;
  load(visit);
}

$("limiting").onsubmit = submitted => {
  submitted.preventDefault();
  changeQueue(submitted.submitter.value, Object.fromEntries(new FormData($("limiting"))));
};
