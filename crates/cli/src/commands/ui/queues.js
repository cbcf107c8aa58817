// The view of the queues of workflows, and of the workers of their tasks.

async function queuesView() {
  const began = visit, { queues } = await read("workflows/queues"), names = queues.filter(({ obstacle }) => !obstacle).map(({ name }) => name);
  began.queues = queues;
  offer($("queue"), names);
  $("limiting").hidden = !names.length;
  return queues.length ? queues.map(queueCard) : [make("section", { className: "faint" }, "the store has no queues")];
}

const tenantLimits = ({ concurrency, rate }) => [concurrency !== null && `${concurrency} at once`, rate].filter(Boolean).join(", ");

function queueCard({ name, obstacle, paused, limits, declared, running, waiting, granted, tenants, permits, task }) {
  if (obstacle) return make("section", { className: "warning" }, make("b", {}, name), " ", obstacle);
  const tenant = one => row(nameCell(one.name || "–"), cell(whole(one.running), "n"), cell(whole(one.waiting), "n"), cell(tenantLimits(one)));
  const permit = ({ run, operation, granted }) => row(cell(relative(run), "name"), cell(operation ?? "the whole run"), cell(moment(granted)));
  const onclick = ({ currentTarget }) => changeQueue(currentTarget, paused ? "resume" : "pause", { queue: name });
  const toggle = make("button", { className: "plain", onclick }, paused ? "Resume" : "Pause");
  const facts = { limits: limits.says, declared: declared.says !== limits.says && declared.says,
    permits: `${whole(running)} held, ${whole(waiting)} awaited, ${whole(granted)} granted in all`,
    workers: task && (task.worker_count ? `${whole(task.worker_count)}, with ${counted(task.slots, "slot")}` : "none"),
    backlog: task && (waiting ? `${counted(waiting, "task")}; the oldest has waited ${span(task.oldest_waiting_ms)}` : "none"),
    excluded: task?.excluded.join(", ") };
  const state = paused ? "paused" : task?.overdue ? `${whole(task.overdue)} overdue` : task && waiting && !task.worker_count ? "no worker" : "";
  return make("section", { className: state ? "queue warning" : "queue", subject: name }, toggle, make("b", {}, name), " ", state && make("span", { className: "badge note" }, state),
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

function changeQueue(button, change, query, question) {
  act(button, "acted", `the queue ${query.queue}`, async () => {
    if (question && !agrees(question())) return;
    const { name, paused } = JSON.parse(await post(`workflows/queue/${change}`, query));
    return { text: `changed ${name}${paused ? ", which is paused" : ""}` };
  });
}

const LIMITS = { concurrency: "at once", rate: "as the rate", per_tenant: "at once per tenant", rate_per_tenant: "as the rate per tenant" };

/** It names the limits that are lost. */
function limitsQuestion(change, form) {
  const { limits, declared, tenants } = visit.queues.find(({ name }) => name === form.queue), own = tenants.find(({ name }) => name === form.tenant);
  const subject = `${form.tenant ? `the tenant "${form.tenant}" in ` : ""}the queue ${form.queue}`;
  const present = form.tenant ? own && tenantLimits(own) : limits.says, current = present ? ` It now has: ${present}.` : "";
  if (change === "reset") return `Reset ${subject} to ${form.tenant ? "the limits of all tenants" : `its declared limits (${declared.says})`}?${current}`;
  const typed = Object.entries(LIMITS).filter(([name]) => form[name]).map(([name, meaning]) => `${form[name]} ${meaning}`);
  if (!typed.length) throw Error("the form has no limit: type at least one");
  return `Give ${subject} ${typed.join(", ")}?${current}`;
}

onSubmit("limiting", button => {
  const form = fields($("limiting")), { queue, tenant } = form;
  changeQueue(button, button.value, button.value === "reset" ? { queue, tenant } : form, () => limitsQuestion(button.value, form));
});
