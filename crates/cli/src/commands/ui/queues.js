// The view of the queues of workflows.

async function queuesView() {
  const { queues } = await read("workflows/queues"), names = queues.filter(({ obstacle }) => !obstacle).map(({ name }) => name);
  if (`${names}` !== `${[...$("queue").options].map(option => option.value)}`) $("queue").replaceChildren(...names.map(value => make("option", { value }, value)));
  $("limiting").hidden = !names.length;
  return queues.length ? queues.map(queueCard) : [make("section", { className: "faint" }, "the store has no queues")];
}

function queueCard({ name, obstacle, paused, limits, declared, running, waiting, granted, tenants, permits }) {
  if (obstacle) return make("section", { className: "warning" }, make("b", {}, name), " ", obstacle);
  const tenant = ({ name, running, waiting, concurrency, rate }) => row(nameCell(name || "–"), cell(whole(running), "n"), cell(whole(waiting), "n"),
    cell([concurrency !== null && `${concurrency} at once`, rate].filter(Boolean).join(", ")));
  const permit = ({ run, operation, granted }) => row(cell(relative(run), "name"), cell(operation ?? "the whole run"), cell(when(granted)));
  const toggle = make("button", { className: "plain", onclick: () => changeQueue(paused ? "resume" : "pause", { queue: name }) }, paused ? "Resume" : "Pause");
  const facts = { limits: limits.says, declared: declared.says !== limits.says && declared.says,
    permits: `${whole(running)} held, ${whole(waiting)} awaited, ${whole(granted)} granted in all` };
  return make("section", { className: paused ? "queue warning" : "queue" }, toggle, make("b", {}, name), " ", paused ? make("span", { className: "badge note" }, "paused") : "",
    make("dl", {}, ...Object.entries(facts).flatMap(([heading, fact]) => fact ? [make("dt", {}, heading), make("dd", {}, fact)] : [])),
    make("div", { className: "half" }, table(["tenant", ">running", ">waiting", "limits"], tenants.map(tenant), "no tenant waits"),
      table(["held by", "operation", "since"], permits.map(permit), "no permit is held")));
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
