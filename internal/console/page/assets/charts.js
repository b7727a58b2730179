// Shows the value under the pointer, or the one that the arrow keys have reached.
import { $, on } from "./dom.js";
import { clock } from "./times.js";

const tip = Object.assign(document.createElement("div"), { className: "tip", role: "status" });
const cursor = document.createElementNS("http://www.w3.org/2000/svg", "path");
cursor.classList.add("cursor");
tip.dataset.keep = cursor.dataset.keep = "";
let share = 1; // the cursor's position, as a fraction of the chart's width

function point(plot, at) {
  const values = plot.dataset.values.split("|");
  const last = values.length - 1;
  share = Math.min(1, Math.max(0, at));
  const index = Math.round(share * last);
  const [from, , to] = [...plot.parentNode.querySelectorAll(".times time")].map((time) => Date.parse(time.dateTime));
  const near = (mark) => Math.abs(mark.dataset.x / 600 - share) < Math.max(0.02, 0.5 / last);
  const events = [...plot.querySelectorAll(".mark")].filter(near).slice(0, 4).map((mark) => mark.textContent);
  tip.textContent = [`${clock(new Date(from + ((to - from) * index) / last))} · ${values[index]}`, ...events].join("\n");
  cursor.setAttribute("d", `M${(600 * index) / last} 0V100`);
  plot.append(cursor);
  plot.parentNode.append(tip);
  const x = $(".times", plot.parentNode).offsetLeft + (plot.clientWidth * index) / last;
  tip.style.left = `${Math.max(4, share > 0.5 ? x - tip.offsetWidth - 8 : x + 8)}px`;
}

function leave(plot, event) {
  if (plot.contains(event.relatedTarget)) return;
  tip.remove();
  cursor.remove();
}

on("pointermove", ".plot", (plot, event) => {
  point(plot, (event.clientX - plot.getBoundingClientRect().left) / plot.clientWidth);
});
on("keydown", ".plot", (plot, event) => {
  const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (step) point(plot, share + step / (plot.dataset.values.split("|").length - 1));
});
on("pointerout", ".plot", leave);
on("focusout", ".plot", leave);
