// Ctrl-K: shows the matches from /jump as the user types.
import { $, on } from "./dom.js";

const palette = $("#palette");
const input = $("#palette input");
const found = $("#found");
let asking, answered;

function select(option) {
  for (const other of found.children) other.ariaSelected = other === option;
  input.setAttribute("aria-activedescendant", option?.id ?? "");
  option?.scrollIntoView({ block: "nearest" });
}

function option({ name, kind, address }, i) {
  const element = (tag, properties) => Object.assign(document.createElement(tag), properties);
  const link = element("a", { id: `found-${i}`, href: address, role: "option", tabIndex: -1 });
  link.append(element("span", { textContent: name }), element("small", { textContent: kind }));
  return link;
}

async function search() {
  asking?.abort();
  const { signal } = (asking = new AbortController());
  let matches = [];
  let status = "The broker is not responding, or your session has ended.";
  try {
    const response = await fetch(`/jump?format=json&q=${encodeURIComponent(input.value)}`, { signal });
    matches = [...(await response.json()).matches];
    status = matches.length ? "↑ ↓ to choose, Enter to open" : "Nothing matches.";
  } catch {
    if (signal.aborted) return;
  }
  found.replaceChildren(...matches.map(option));
  $("p", palette).textContent = status;
  select(found.firstChild);
}

function open(_, event) {
  event.preventDefault();
  if (!palette.open) palette.showModal();
  input.select();
  answered = search();
}

on("click", "#jump", open);
on("keydown", "body:not(.bare)", (body, event) => (event.ctrlKey || event.metaKey) && event.key === "k" && open(body, event));
on("input", "#palette input", () => (answered = search()));
on("keydown", "#palette input", async (_, event) => {
  const chosen = () => $("[aria-selected=true]", found);
  if (event.key === "Enter") {
    await answered; // so that the matches are those of the complete input
    chosen()?.click();
  } else if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    event.preventDefault();
    select(chosen()?.[event.key === "ArrowUp" ? "previousSibling" : "nextSibling"] ?? chosen());
  }
});
