// Every action goes through `act`, which runs it once and shows its outcome in the view that it began in.

const DOUBLE_CLICK_MS = 500;

/**
 * Runs `work` for a button, and shows its outcome in the element `id`. It returns `{ text, style }`, or nothing if the operator has declined.
 * A view runs one action at a time. A reply may be faster than the second click, so a prompt repetition is ignored too.
 */
async function act(button, id, subject, work) {
  const began = visit, { last } = began, at = performance.now();
  const values = JSON.stringify([...button.form?.elements ?? []].map(({ value, checked }) => [value, checked]));
  if (began.isActing || last?.button === button && last.values === values && at - last.at < DOUBLE_CLICK_MS) return;
  setActing(began, true);
  $(id).hidden = true;
  const outcome = await work(began).catch(({ message }) => ({ text: message, style: "failed" }));
  began.last = outcome && { button, values, at };
  setActing(began, false);
  if (began !== visit || !outcome) return;
  report(id, subject, outcome);
  // A selection would pause the view, and hide the effect.
  refresh();
}

// The buttons are not `disabled`, which would take the focus from them.
function setActing(of, isActing) {
  of.isActing = isActing;
  document.querySelector("main").ariaBusy = visit.isActing ? "true" : null;
}

const MARKS = { done: "✓", failed: "✗ failed:", refused: "✗ the reply is an Err:", unchanged: "–" };

function report(id, subject, { text, style = "done" }) {
  Object.assign($(id), { hidden: false, className: `outcome wide ${style}`, role: MARKS[style][0] === "✗" ? "alert" : "status" });
  $(id).dataset.caption = visible(`${MARKS[style]} ${subject}`);
  write(id, ...withTimes(text));
}

/** A browser's dialog shows the text as it is, so it is escaped like the page. */
const agrees = question => confirm(visible(question));
const post = (path, query, json = "") => ask(`${path}?${new URLSearchParams(query)}`, json);
const fields = form => Object.fromEntries(new FormData(form));

/** The handler gets the button that has submitted the form. */
function onSubmit(id, handler) {
  $(id).onsubmit = submitted => {
    submitted.preventDefault();
    handler(submitted.submitter ?? $(id).querySelector("button:not([type])"));
  };
}

// After the first click of a double click, another button may be under the pointer. A held key repeats likewise.
addEventListener("click", click => {
  if (click.detail < 2 || !click.target.closest("button")) return;
  click.preventDefault();
  click.stopPropagation();
}, true);
addEventListener("keydown", key => {
  if (key.repeat && key.key === "Enter") key.preventDefault();
}, true);
