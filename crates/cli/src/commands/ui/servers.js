// The forms that call gen_servers, keyed servers and durable servers.

function enterServers({ kind, key = "" }) {
  choose($("kind"), kind);
  $("of").value = key;
  offerMethods();
  offerMessages();
}

function showCallForms() {
  // Runs and queues have their own views, and their messages are internal.
  const kinds = now.application.kinds.filter(kind => !/^workflow(-queue)?:/.test(kind));
  const [kind, server] = [$("kind").value, $("server").value];
  $("calling").hidden = IS_READ_ONLY || !kinds.length;
  $("call").hidden = IS_READ_ONLY || !now.servers.length;
  offer($("kind"), kinds);
  offer($("server"), now.servers.map(({ name, on }) => JSON.stringify([name, on])), value => JSON.parse(value).join(" on "));
  if ($("kind").value !== kind) offerMethods();
  if ($("server").value !== server) offerMessages();
}

/** The messages of the server that a select shows. It is null if another was selected meanwhile. */
async function messagesOf(select, query, outcome) {
  const chosen = select.value;
  if (!chosen || IS_READ_ONLY || visit.view !== VIEWS.servers) return null;
  const messages = await read("messages", query(chosen)).catch(({ message }) => {
    if (chosen === select.value) report(outcome, "list the messages", { text: message, style: "failed" });
    return [];
  });
  return chosen === select.value ? messages : null;
}

// The JSON form of each method of the selected kind. The name stays free text, because a server in Python lists none.
let shapes = new Map();

async function offerMethods() {
  showMethods([]);
  const messages = await messagesOf($("kind"), server => ({ server }), "result");
  if (messages) showMethods(messages.filter(({ tag }) => tag !== "*"));
}

function showMethods(messages) {
  shapes = new Map(messages.map(({ tag, shape }) => [tag, shape]));
  const use = tag => {
    $("tag").value = tag;
    showShape();
    $("body").focus();
  };
  offer($("tags"), [...shapes.keys()]);
  write("methods", ...[...shapes.keys()].map(tag => make("button", { type: "button", className: "plain", onclick: () => use(tag) }, tag)));
  showShape();
}

async function offerMessages() {
  $("message").replaceChildren();
  const messages = await messagesOf($("server"), chosen => ({ server: JSON.parse(chosen)[0], on: JSON.parse(chosen)[1] }), "reply");
  if (!messages) return;
  $("message").replaceChildren(...messages.map(({ tag, version, call, shape }) =>
    make("option", { value: JSON.stringify([call ? "call" : "cast", `${tag}@${version}`]), title: shape ?? "" }, tag)));
  showShape();
}

function showShape() {
  $("body").placeholder = visible(shapes.get($("tag").value) ?? "JSON");
  $("json").placeholder = $("message").selectedOptions[0]?.title ?? "";
}

/** `recipient` reads the form's controls that name the server. A reply never stands under the name of another. */
function send(button, id, recipient, [how, server, message], query, json) {
  const name = recipient();
  act(button, id, `${how} ${message} of ${name}`, async () => {
    const reply = await post([how, server, message].map(encodeURIComponent).join("/"), query, json || "null");
    const style = /^\{\s*"Err"\s*:/.test(reply) && Object.keys(JSON.parse(reply)).length === 1 ? "refused" : "done";
    return { style, text: how === "cast" ? "accepted" : name === recipient() ? laidOut(reply) : "not shown, because the form now names another server" };
  });
}

onSubmit("keyed", button => send(button, "result", () => `${$("kind").value}/${$("of").value}`,
  [button.value, $("kind").value, $("tag").value], { key: $("of").value }, $("body").value));
onSubmit("call", button => {
  if (!$("message").value) return offerMessages();
  const [server, on] = JSON.parse($("server").value), [how, message] = JSON.parse($("message").value);
  send(button, "reply", () => $("server").selectedOptions[0]?.text, [how, server, message], { on }, $("json").value);
});
$("of").oninput = () => $("result").hidden = true;
$("kind").onchange = () => {
  $("result").hidden = true;
  $("tag").value = "";
  offerMethods();
};
$("server").onchange = () => {
  $("reply").hidden = true;
  offerMessages();
};
$("tag").oninput = $("message").onchange = showShape;
