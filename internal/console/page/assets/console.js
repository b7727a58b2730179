// Progressive enhancement: every page can be read and used without JavaScript.
import "./charts.js";
import "./forms.js";
import "./jump.js";
import "./live.js";
import { $, on, remember } from "./dom.js";
import "./times.js";

// copy puts text on the clipboard, and confirms that on the button. navigator.clipboard needs HTTPS.
export function copy(text, button) {
  const put = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", put, { once: true });
  if (!document.execCommand("copy") || !button || "keep" in button.dataset) return;
  const label = [...button.childNodes];
  button.dataset.keep = "";
  button.textContent = "Copied";
  setTimeout(() => {
    button.replaceChildren(...label);
    delete button.dataset.keep;
  }, 1500);
}
on("click", "[data-copy]", (button) => {
  copy(button.dataset.copy || $("code", button.closest(".card")).textContent, button);
});

// A dialog is a popover, which needs no script. Here it becomes modal, so that it holds the focus.
on("click", "[popovertarget]", (button, event) => {
  const dialog = button.popoverTargetElement;
  if (dialog.localName !== "dialog") return;
  event.preventDefault();
  if (dialog.open) return dialog.close();
  closeMenu();
  dialog.showModal();
  firstField(dialog)?.focus();
});
on("mousedown", "dialog", (dialog, { target, x, y }) => {
  const box = dialog.getBoundingClientRect();
  if (target === dialog && (x < box.left || x > box.right || y < box.top || y > box.bottom)) dialog.close();
});
on("click", ".inline summary", (summary) => setTimeout(() => firstField(summary.parentNode)?.focus()));
const firstField = (within) => $("input:not([type=hidden]), select, textarea", within);

function closeMenu() {
  const menu = $(".menu[open]");
  if (menu?.contains(document.activeElement)) $("summary", menu).focus();
  menu?.removeAttribute("open");
}
addEventListener("click", (event) => event.target.closest?.(".menu") || closeMenu());

const themes = ["Auto", "Light", "Dark"];
const root = document.documentElement.dataset;
if ($("#theme")) $("#theme span").textContent = root.theme ?? themes[0];
on("click", "#theme", (button) => {
  root.theme = themes[(themes.indexOf(button.textContent) + 1) % themes.length];
  $("span", button).textContent = remember("theme", root.theme);
});

// The key "/" goes to the search field, and "g" followed by one of these keys opens its page.
const places = { o: "/", b: "/brokers", t: "/topics", g: "/groups", c: "/clients" };
let previous;
addEventListener("keydown", (event) => {
  if (event.key === "Escape") closeMenu();
  if (event.target.closest("input, select, textarea, dialog") || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "/" && $("[type=search]")) {
    event.preventDefault();
    $("[type=search]").focus();
  } else if (previous === "g" && places[event.key]) {
    location.href = places[event.key];
  }
  previous = event.key;
});
