// Prevents a form from being submitted twice, and preserves its input while its user logs in again.
import { $, on } from "./dom.js";

// The server applies a form once in any case. But the browser would drop the first response, which
// may show a password that is not shown again. The lock expires, because a request can be stopped.
const lockMillis = 20000;
let sent = {};
addEventListener("pageshow", () => (sent = {}));

on("submit", "main form[method=post]", (form, event) => {
  const fields = [...new FormData(form)].filter(([name]) => form.elements[name].type !== "password");
  const text = JSON.stringify([...new FormData(form)]);
  if (text === sent.text && Date.now() - sent.at < lockMillis) return event.preventDefault();
  sent = { text, at: Date.now() };
  if (!atLogin) keep({ action: form.action, values: Object.fromEntries(fields) });
});

// keep stores a submitted form in this tab, and returns the one that was stored before.
function keep(submitted) {
  try {
    const before = JSON.parse(sessionStorage.getItem("form"));
    sessionStorage.removeItem("form");
    if (submitted) sessionStorage.setItem("form", JSON.stringify(submitted));
    return before;
  } catch {
    return null; // storage is forbidden or full
  }
}

function restore({ action, values }) {
  const form = [...document.querySelectorAll("main form[aria-label]")]
    .find((f) => f.action === action && f.elements.do?.value === values.do);
  if (!form) return;
  for (const field of form.querySelectorAll("[name]:not([type=hidden])")) {
    if (field.type === "checkbox") field.checked = field.name in values;
    else field.value = values[field.name] ?? "";
    if (field.value) field.closest(".fold")?.setAttribute("open", "");
  }
  const note = Object.assign(document.createElement("p"), { className: "wide note warn", role: "status" });
  note.textContent = "Your session had expired, so nothing was changed. Check this form and submit it again.";
  form.prepend(note);
  form.closest("dialog")?.showModal();
}

// A stored form lasts only until the next page, unless that page has rejected it as unauthenticated.
// A login page without an error follows a form that was applied, and has ended its own session.
const atLogin = !!$(".bare form, #sign-on");
const last = keep();
if (last && atLogin && (last.expired || $(".note.bad"))) keep({ ...last, expired: true });
else if (last?.expired) restore(last);
