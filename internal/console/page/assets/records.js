// Copy, "Open all", the permalink and the live tail of the record pages. The pages also work without this file.
import { copy } from "./console.js";
import { $, on } from "./dom.js";

on("click", "[data-text]", (button) => copy(JSON.parse(button.dataset.text), button));

const isPressed = (button) => button.getAttribute("aria-pressed") === "true";
const press = (button, down) => button.setAttribute("aria-pressed", down);

on("click", "#open-all", (button) => {
  press(button, !isPressed(button));
  for (const record of $("#lines").children) record.open = isPressed(button);
});

// The address bar gets the link to these offsets, so that a copied address shows the same records.
// With hundreds of partitions it can be too long for a proxy, and a reload would fail.
if ($("#pinned")?.href.length < 8000) history.replaceState(null, "", $("#pinned").href);

const maxLines = 500;
const quietMillis = 3000; // the broker sends several updates per second
const deadMillis = 20000;
const retryMillis = 1000;

let tail; // what the list shows: its search, its position, and the counts of what it omits
let running; // the AbortController that pauses the tail

function setStatus(text) {
  if ($("#tail-status").textContent !== text) $("#tail-status").textContent = text;
}

const isRunning = () => !!running && !running.signal.aborted;

function setButton(label) {
  $("#tail").textContent = label;
  $("#tail").classList.toggle("primary", isRunning());
}

function stop(reason) {
  running.abort();
  setButton("Resume");
  setStatus(reason);
}

// typedSearch returns the search form as a query. The columns stay those of the list's headings.
function typedSearch() {
  const fields = new FormData($("#search"));
  fields.set("columns", $("#search [name=columns]").defaultValue);
  for (const name of ["from", "at", "zone"]) fields.delete(name);
  return String(new URLSearchParams([...fields].filter(([, value]) => value)));
}

function show(update) {
  const lines = $("#lines");
  if (!tail.resume) { // the links, exports and command describe the records that are replaced here
    lines.replaceChildren();
    const stale = "#more, #searched, #written, #shell, #messages :is(.empty, .export, .neighbours, .choices)";
    document.querySelectorAll(stale).forEach((e) => e.remove());
    history.replaceState(null, "", `?${tail.search}`);
  }
  tail.resume = update.resume ?? tail.resume;
  tail.omitted += update.omitted;
  lines.insertAdjacentHTML("afterbegin", update.rows); // escaped by the template that renders the page
  for (const line of [...lines.children].slice(maxLines)) {
    if (line.open) continue; // somebody is reading it
    tail.removed += line.matches(".record");
    line.remove();
  }
  const totals = [];
  if (tail.omitted) totals.push(`Not displayed because of gaps: ${tail.omitted.toLocaleString("en")}.`);
  if (tail.removed) totals.push(`Older records removed from this list: ${tail.removed.toLocaleString("en")}.`);
  Object.assign($("#tail-gaps"), { textContent: totals.join(" "), hidden: !totals.length });
  setStatus(update.status);
}

// stream shows updates until the connection ends. It stops the tail if a retry cannot succeed.
async function stream(paused) {
  const dead = new AbortController();
  let timers = [];
  const watch = () => {
    timers.forEach(clearTimeout);
    timers = [
      setTimeout(() => paused.aborted || setStatus("Not live: the broker is not responding"), quietMillis),
      setTimeout(() => dead.abort(), deadMillis),
    ];
  };
  try {
    watch();
    const response = await fetch(`/topic/tail?${tail.search}&${tail.resume}`,
      { headers: { Accept: "text/html" }, signal: AbortSignal.any([paused, dead.signal]) });
    if (response.status >= 500) return;
    if (response.headers.get("Content-Type") !== "text/event-stream") {
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      if ($(".bare form, #sign-on", page)) return stop("Stopped: log in again in another tab, and then resume.");
      if (response.status === 400) tail.search = null; // the position is not valid either
      return stop(`Stopped: ${$(".note.bad", page)?.textContent ?? response.statusText}`);
    }
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let pending = "", chunk; !(chunk = await reader.read()).done && !paused.aborted; watch()) {
      const events = (pending + chunk.value).split("\n\n");
      pending = events.pop();
      for (const event of events) show(JSON.parse(event.slice("data: ".length)));
    }
  } finally {
    timers.forEach(clearTimeout);
  }
}

async function start() {
  running?.abort();
  running = new AbortController();
  const paused = running.signal;
  if (tail?.search !== typedSearch()) tail = { search: typedSearch(), resume: "", omitted: 0, removed: 0 };
  setButton("Pause");
  setStatus("Connecting");
  while (!paused.aborted) {
    await stream(paused).catch(() => {}); // the connection has failed
    if (!paused.aborted) setStatus("Not live: reconnecting");
    await new Promise((resolve) => setTimeout(resolve, retryMillis));
  }
}

on("click", "#tail", () => (isRunning() ? stop("Paused") : start()));
on("change", "#search", () => isRunning() && tail.search !== typedSearch() && start());
