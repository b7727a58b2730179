// The live tail of a topic.
import { $ } from "./dom.js";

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
