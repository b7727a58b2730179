// The steps of console_browser.js that test what all pages share: refreshing, charts, actions and the layout.
const assert = require("node:assert/strict");

const tile = (page, label) => page.locator(`dt:text-is("${label}") + dd`);
const background = (page) => page.evaluate("getComputedStyle(document.body).backgroundColor");

// until refreshes the page, as a tab does when it becomes visible again, until the locator matches.
async function until(page, locator) {
  for (const end = Date.now() + 60000; !(await locator.isVisible()); await page.waitForTimeout(200)) {
    assert(Date.now() < end, `no refresh brought ${locator}`);
    await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))");
  }
}

async function refreshing(page, { producer, admin, shows }) {
  await admin.createTopics({ topics: [{ topic: "live", numPartitions: 20 }] });
  await shows(page, "/topic?name=live", "Last stable");
  await page.getByRole("button", { name: "Refresh off" }).click();
  await page.getByRole("button", { name: "Change retention" }).click();
  await page.fill("dialog[open] [name=retention]", "3 d");
  await producer.send({ topic: "live", messages: [{ partition: 0, value: "x" }] });
  await tile(page, "Records").getByText("1", { exact: true }).waitFor({ timeout: 60000 }); // by the timer
  await page.keyboard.type("ays");
  assert.equal(await page.inputValue("dialog[open] :focus"), "3 days");
  await page.keyboard.press("Escape");

  await page.click(".menu summary");
  await page.focus("#partitions [type=search]");
  await page.keyboard.type("typed");
  await page.evaluate("scrollTo(0, 300)");
  const state = "[scrollY > 0, Math.round(document.activeElement.getBoundingClientRect().top), " +
    "document.activeElement.value, document.querySelector('.menu').open]";
  const [, top] = await page.evaluate(state);
  await producer.send({ topic: "live", messages: [{ partition: 0, value: "x" }] });
  await until(page, tile(page, "Records").getByText("2", { exact: true }));
  assert.deepEqual(await page.evaluate(state), [true, top, "typed", true]);

  // The selected row changes its place, and the selected text would change.
  await page.goto("/topic?name=live&partitions.sort=-end");
  await page.evaluate("getSelection().selectAllChildren(document.querySelector('#partitions [data-label=End]'))");
  await producer.send({ topic: "live", messages: [0, 7, 7, 7, 7].map((partition) => ({ partition, value: "x" })) });
  await until(page, page.locator("#partitions tbody tr:first-child a:text-is('7')"));
  assert.equal(await page.evaluate("String(getSelection())"), "2");

  // A row's form must go with its row when the one above it ends.
  const serve = (...ids) => page.route("**/topic?*", (route) => route.fulfill({
    contentType: "text/html",
    body: `<main data-live=5000><button id=live aria-pressed=true></button><table>${ids.map((id) => `<tr><td>t<td>row ${id}<td><details><summary>Open</summary>
      <input type=hidden value=${id}></details>`).join("")}</table></main>`,
  }));
  await serve(1, 2, 3);
  await until(page, page.getByText("row 1"));
  await page.getByText("Open").nth(1).click();
  await serve(2, 3);
  await until(page, page.locator("tr:first-child", { hasText: "row 2" }));
  assert.equal(await page.inputValue("tr:first-child [open] input"), "2");
  await page.unrouteAll({ behavior: "wait" }); // a refresh may be under way
  await page.reload();

  await page.route("**/topic?*", (route) => route.fulfill({ contentType: "text/html", body: "<p class='note bad'>Away." }));
  await until(page, page.getByText(/These values are from \d\d:\d\d\. Away\./));
  await page.unrouteAll({ behavior: "wait" });
  await until(page, page.locator("main:has(#stale[hidden])"));
  await page.getByRole("button", { name: "Live" }).click();
}

async function settingsAndCharts(page, { submit, inspect, plain }) {
  for (const [p, typed, was] of [[plain, "36 hours", "7 days"], [page, "2 days", "36 hours"]]) {
    await p.goto("/topic/settings?name=live");
    const row = p.locator("tbody tr", { has: p.locator("[name=setting][value='retention.ms']") });
    await row.getByText("Edit").press("Enter");
    assert.equal(await row.locator("[name=value]").inputValue(), was);
    await row.locator("[name=value]").fill(typed);
    await Promise.all([p.waitForEvent("load"), row.getByRole("button", { name: "Save" }).click()]);
    assert.match(await p.innerText(".note.good"), new RegExp(`is now ${typed}; it was ${was}`));
  }
  await page.goto("/topic?name=live");
  assert.equal(await tile(page, "Retention").innerText(), "2 days");
  const plot = page.locator(".plot").first();
  const { width } = await plot.boundingBox();
  const x = Number(await plot.locator(".mark").first().getAttribute("data-x"));
  await plot.hover({ position: { x: Math.min(width - 2, Math.max(2, (width * x) / 600)), y: 50 } });
  assert.match(await page.innerText(".tip"), /^\d\d:\d\d · (.*B\/s|unknown)\n[^]*topic live got new settings/);
  await page.getByRole("button", { name: "Change retention" }).click();
  await inspect(page, "dialog");
  await submit(page, "Change retention", { retention: "30 ms" });
  assert.match(await page.innerText(".opened"), /older than 30 milliseconds: up to \d+ record/);
  await inspect(page, "question");
  await page.goto("/topic?name=live");
  await plain.goto("/topic/settings?name=live");
  await submit(plain, "Change setting", { setting: "retention.ms", value: "30" });
  await submit(plain, "Change setting", { confirm: "live" });
  assert.match(await plain.innerText(".note.good"), /is now 30 milliseconds; it was 2 days/);
  await plain.goto("/topic?name=live");
  await submit(plain, "Delete topic");
  assert.match(await plain.innerText(".opened"), /live will be deleted with all records in its \d+ partition/);
  await submit(plain, "Delete topic", { confirm: "live" });
  assert.equal(await plain.innerText(".note.good"), "Topic live was deleted.");
}

async function users(page, { submit, inspect }) {
  await page.goto("/users");
  await submit(page, "Add user", { user: "shop", role: ["producer"], topic: "orders" });
  await page.context().grantPermissions(["clipboard-read"]);
  await page.getByRole("button", { name: "Copy" }).first().click();
  assert.match(await page.evaluate("navigator.clipboard.readText()"), /^[A-Z2-7]{26}$/);
  await inspect(page, "user-added");
  await page.goto("/users");
  const row = page.locator("tbody tr", { hasText: "shop" });
  await row.locator("summary", { hasText: "Delete" }).click();
  await Promise.all([page.waitForEvent("load"), row.getByRole("button", { name: "Review" }).press("Enter")]);
  assert.match(await page.innerText(".opened"), /user shop will no longer be able to log in/);
  await submit(page, "Delete user", { confirm: "delete" });
  assert.equal(await row.count(), 0);
}

async function frame(page, { inspect, hostile, plain }) {
  await page.goto("/topics");
  for (const [typed, title] of [["SHIP", "shipping"], ["<script", hostile[0]], ["paym", "payments"]]) {
    await page.keyboard.press("Control+k");
    await page.keyboard.type(typed);
    await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
    assert.equal(await page.innerText("h1"), title);
  }
  await page.keyboard.press("Control+k");
  await page.waitForSelector("#found a");
  await inspect(page, "jump");
  await page.keyboard.press("Escape");

  const offset = async () => {
    const time = page.locator("#footer time");
    const [shown, instant] = await time.evaluate((t) => [t.textContent, t.dateTime]);
    return Math.round((Date.parse(`${shown.replace(" ", "T")}Z`) - Date.parse(instant)) / 60000) + 0;
  };
  assert.equal(await offset(), 330);
  await Promise.all([page.waitForEvent("load"), page.click("#zone")]);
  assert.equal(await offset(), 0);
  await Promise.all([page.waitForEvent("load"), page.click("#zone")]);
  await page.goto("/group/reset?name=billing");
  await page.selectOption("[name=to]", "time");
  await page.fill("[name=at]", "2024-03-05 14:30");
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  assert.equal(await page.inputValue("[name=at]"), "2024-03-05 14:30:00 +05:30");
  assert.equal(await page.locator(".note.bad").count(), 0);

  const light = await background(page);
  await page.click("#theme");
  await page.click("#theme");
  for (const path of ["/", "/group?name=shipping"]) {
    await page.goto(path);
    assert.notEqual(await background(page), light);
    await inspect(page, `dark${path.split("?")[0].replace("/", "-")}`);
  }
  await page.click("#theme");
  assert.equal(await background(page), light);

  await plain.setViewportSize({ width: 390, height: 900 });
  const link = plain.getByRole("link", { name: "Storage" });
  assert(!(await link.isVisible()));
  await plain.getByRole("button", { name: "Menu" }).click();
  await Promise.all([plain.waitForURL("/storage"), link.click()]);
  await plain.setViewportSize({ width: 1440, height: 900 });
}

module.exports = async (page, kit) => {
  for (const step of [refreshing, settingsAndCharts, users, frame]) await step(page, kit);
};
