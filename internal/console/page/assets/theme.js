// Runs before the first paint, so that a chosen theme does not flash.
document.documentElement.classList.add("scripted");
try {
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "Auto";
} catch {
  // storage is forbidden: the system's theme stays
}
