// The server writes UTC. This file writes the browser's zone instead, unless the user chose UTC.
import { $, on, remember } from "./dom.js";

const utc = remember("zone") === "UTC";
const offset = (date) => (utc ? 0 : -date.getTimezoneOffset());
const written = (date) => new Date(+date + offset(date) * 60000).toISOString().replace("T", " ");
export const clock = (date) => written(date).slice(11, 16);

// lastAt is the time of day in UTC that is at most an hour ahead.
function lastAt(hours, minutes) {
  const date = new Date();
  date.setUTCHours(hours, minutes, 0, 0);
  return date - Date.now() > 3600000 ? new Date(date - 86400000) : date;
}

export function localize(root) {
  if (utc) return;
  for (const time of root.querySelectorAll("time[datetime]:not([title])")) {
    const date = new Date(time.dateTime);
    if (!(date.getUTCFullYear() > 0 && date.getUTCFullYear() < 9999)) continue;
    time.title = time.dateTime;
    time.textContent = written(date).slice("short" in time.dataset ? 11 : 0).slice(0, time.textContent.length);
  }
  for (const zone of root.querySelectorAll("[data-zone]")) {
    zone.textContent = Intl.DateTimeFormat().resolvedOptions().timeZone;
  }
  for (const sentences of root.querySelectorAll(".lead, .note, td.prose, td small")) {
    const texts = document.createTreeWalker(sentences, NodeFilter.SHOW_TEXT);
    for (let text; (text = texts.nextNode()); ) {
      const local = text.data.replace(/(?<!\d )\b(\d\d):(\d\d) UTC\b/g, (_, h, m) => clock(lastAt(h, m)));
      if (local !== text.data) text.data = local;
    }
  }
}
localize(document);
new MutationObserver(() => $("time:not([title])") && localize(document))
  .observe(document.body, { childList: true, subtree: true });

// A date that is typed without a zone means the zone in which dates are shown.
on("submit", "form", ({ elements: { at } }) => {
  const typed = at?.value.trim().match(/^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d[:.\d]*))?$/);
  const minutes = typed && offset(new Date(`${typed[1]}T${typed[2] ?? "00:00"}`));
  if (!minutes) return;
  const zone = new Date(Math.abs(minutes) * 60000).toISOString().slice(11, 16);
  at.value = `${typed[1]} ${typed[2] ?? "00:00"} ${minutes < 0 ? "-" : "+"}${zone}`;
});

if (utc && $("#zone")) $("#zone span").textContent = "UTC";
on("click", "#zone", () => {
  remember("zone", utc ? "Local" : "UTC");
  location.reload();
});
