// Fetches the page again and changes only what differs, so that scroll, focus, selection, open menus
// and typed text stay.
import { $, on, remember } from "./dom.js";
import { clock, localize } from "./times.js";

const main = $("main");
const selected = (node) => !getSelection().isCollapsed && getSelection().containsNode(node, true);
const opened = "dialog[open], details[open]";
const inUse = (node) => node.contains(document.activeElement) || selected(node) || !!node.querySelector?.(opened);

// key matches a new node with an old one. Nodes with the same key are paired in order. A row's
// form is part of its key, or an open form could end up beside the values of another row.
function key(node) {
  if (node.localName === "tr") {
    const values = [...node.querySelectorAll("[type=hidden]:not([data-keep])")].map((input) => input.value);
    return JSON.stringify([node.cells[0]?.textContent, ...values]);
  }
  return `${node.nodeName} ${node.getAttribute?.("id") ?? ""}`;
}

// Fields are patched like the rest: the browser keeps what was typed when a default changes.
function patch(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data && !selected(old)) old.data = fresh.data;
    return;
  }
  if (old.matches(`[data-keep], ${opened}`) || old.isEqualNode(fresh)) return;
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  patchChildren(old, fresh);
}

// Moving a node would take the focus and the selection from it, so the others move around it.
function patchChildren(parent, fresh) {
  const unused = Map.groupBy(parent.childNodes, key);
  const wanted = [...fresh.childNodes].map((node) => {
    const old = unused.get(key(node))?.shift();
    if (old) patch(old, node);
    return old ?? node;
  });
  for (const gone of [...unused.values()].flat()) if (!gone.matches?.("[data-keep]")) gone.remove();
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next || (node.parentNode === parent && inUse(node))) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

async function fetchPage() {
  const response = await fetch(location.href, { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(30000) });
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
  if ($("main[data-live]", fresh)) return $("main", fresh);
  throw $(".note.bad", fresh)?.textContent ?? ($(".bare form", fresh) ? "Your session has ended." : response.statusText);
}

let shownAt = new Date();
let timer, busy;
async function refresh() {
  clearTimeout(timer);
  if (busy || document.hidden || $("#live").ariaPressed !== "true") return;
  const began = Date.now();
  busy = true;
  try {
    const fresh = await fetchPage();
    localize(fresh);
    patchChildren(main, fresh);
    main.dataset.live = fresh.dataset.live;
    shownAt = new Date();
    $("#stale").hidden = true;
  } catch (reason) {
    const why = typeof reason === "string" ? reason : "This broker is not responding.";
    const text = `These values are from ${clock(shownAt)}. ${why}`;
    if ($("#stale").textContent !== text) $("#stale").textContent = text;
    $("#stale").hidden = false;
  }
  busy = false;
  timer = setTimeout(refresh, Math.max(main.dataset.live, 2 * (Date.now() - began))); // backs off if the broker is busy
}

function setLive(live) {
  $("#live").ariaPressed = live;
  remember("live", live ? "Live" : "Paused");
  $("#live").textContent = live ? "Live" : "Refresh off"; // "Paused" could be mistaken for a mirror's state
}

if (main.dataset.live) {
  setLive(remember("live") !== "Paused");
  timer = setTimeout(refresh, main.dataset.live);
  document.addEventListener("visibilitychange", refresh);
  on("click", "#live", (button) => {
    setLive(button.ariaPressed !== "true");
    refresh();
  });
}
