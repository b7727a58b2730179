// Live tail, copying and keyboard shortcuts. Everything else works without this file.
const $ = (selector) => document.querySelector(selector);
const maxRows = 200;

const tail = $("#tail");
if (tail) {
  const rows = $("#messages tbody");
  const status = $("#tail-status");
  let source;
  const stop = (reason) => {
    source.close();
    source = null;
    tail.setAttribute("aria-pressed", "false");
    status.textContent = reason;
  };
  tail.hidden = false;
  tail.onclick = () => {
    if (source) return stop("Paused");
    tail.setAttribute("aria-pressed", "true");
    source = new EventSource(tail.dataset.url);
    source.onerror = () => stop("The connection ended");
    source.onopen = () => {
      rows.replaceChildren();
      document.querySelectorAll("#more, .empty, .note.info").forEach((e) => e.remove());
    };
    source.onmessage = (event) => {
      const update = JSON.parse(event.data);
      if (status.textContent !== update.status) status.textContent = update.status;
      rows.insertAdjacentHTML("afterbegin", update.rows); // escaped by the template that renders the page
      while (rows.children.length > maxRows) rows.lastChild.remove();
    };
  };
}

const copy = $("#copy");
if (copy) {
  copy.hidden = false;
  copy.onclick = () => {
    getSelection().selectAllChildren($("#command"));
    if (document.execCommand("copy")) copy.textContent = "Copied"; // navigator.clipboard needs HTTPS
  };
}

const places = { o: "/", b: "/brokers", t: "/topics", g: "/groups", c: "/clients" };
let previous;
addEventListener("keydown", (event) => {
  if (event.target.closest("input, select, textarea") || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "/" && $("[type=search]")) {
    event.preventDefault();
    $("[type=search]").focus();
  } else if (previous === "g" && places[event.key]) {
    location.href = places[event.key];
  }
  previous = event.key;
});
