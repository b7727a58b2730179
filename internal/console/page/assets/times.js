// The server writes UTC. This file writes the browser's zone instead, unless the user chose UTC.
import { $, on, remember } from "./dom.js";

const utc = remember("zone") === "UTC";
const zone = utc ? "UTC" : Intl.DateTimeFormat().resolvedOptions().timeZone;
const offset = (date) => (utc ? 0 : -date.getTimezoneOffset());
const written = (date) => new Date(+date + offset(date) * 60000).toISOString().replace("T", " ");
export const clock = (date) => written(date).slice(11, 16);

// lastAt returns the latest occurrence of a UTC time of day that is at most an hour ahead.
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
  for (const name of root.querySelectorAll("[data-zone]")) name.textContent = zone;
  for (const sentences of root.querySelectorAll(".lead, .note, td.prose, td small")) {
    const texts = document.createTreeWalker(sentences, NodeFilter.SHOW_TEXT);
    for (let text; (text = texts.nextNode()); ) {
      const local = text.data.replace(/(?<!\d[ :])\b(\d\d):(\d\d) UTC\b/g, (_, h, m) => clock(lastAt(h, m)));
      if (local !== text.data) text.data = local;
    }
  }
}
localize(document);
new MutationObserver(() => $("time:not([title])") && localize(document))
  .observe(document.body, { childList: true, subtree: true });

// The server reads a date that is typed without a zone in the zone in which dates are shown.
on("formdata", "form", (form, { formData }) => {
  if ([...form.querySelectorAll("[data-time]")].some((field) => field.value)) formData.set("zone", zone);
});

if (utc && $("#zone")) $("#zone span").textContent = "UTC";
on("click", "#zone", () => {
  remember("zone", utc ? "Local" : "UTC");
  location.reload();
});
