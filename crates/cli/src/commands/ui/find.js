// The search for a key in every layer.

async function enterFind({ key = "" }) {
  const began = visit;
  $("key").value = key;
  if (!key) $("key").focus();
  if (!key || IS_READ_ONLY) return showOwner(key);
  showOwner("");
  write("states", faint("searching …"));
  const found = await read("key", { key }).catch(({ message }) => [{ layer: "", name: "", error: message }]);
  if (began !== visit || key !== $("key").value) return;
  began.readAt = Date.now();
  showPace();
  write("states", ...found.length ? found.map(one => foundCard(key, one))
    : [make("div", { className: "faint" }, `no server, run, name, table or lock has this key${unanswered()}`)]);
  // The ring does not place durable keys and locks.
  if (!found.length || found.some(({ layer }) => !["durable", "lock"].includes(layer))) showOwner(key);
}

function foundCard(key, { layer, name, on, state, error }) {
  const flow = layer === "durable" && flowOf(name), place = on ? ` ${layer === "durable" ? "led by" : "on"} ${on}` : "";
  const title = flow ? ["run of ", make("b", {}, flow)] : [`${layer} `, make("b", {}, layer === "durable" ? link("durable/key", { kind: name, key }, name) : name)];
  // The stored state of a run is internal.
  const content = error ? make("pre", { className: "outcome failed" }, layer === "durable" && withLostQuorum(error) || error)
    : flow ? make("p", {}, runLink(flow, key, "Open its timeline")) : make("pre", {}, ...withTimes(state));
  return make("div", {}, ...title, place, content);
}

/** Marks a key on the ring, or none. */
async function showOwner(key) {
  const mark = (found, says) => {
    marked = found;
    write("holders", says);
    if (now) showRing();
  };
  mark(null, "");
  if (!key) return;
  const found = await read("owner", { key }).catch(error => ({ error }));
  if (key !== $("key").value) return;
  if (found.error) return mark(null, found.error.message);
  mark(found, `as a keyed server or a table's row, owned by ${found.holders.map(({ id }) => id).join(", then ")}`);
}

onSubmit("find", () => go("find", { key: $("key").value }));
$("key").oninput = () => {
  write("states");
  showOwner("");
};
