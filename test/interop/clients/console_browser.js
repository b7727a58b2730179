// Uses the web console in Chromium, and checks its changes with KafkaJS.
//   node console_browser.js CHROMIUM BROKER URL
const assert = require("node:assert/strict");
const axe = require("axe-core");
const { Kafka, Partitioners, CompressionTypes, logLevel } = require("kafkajs");
const { chromium } = require("playwright-core");

const [executablePath, broker, baseURL] = process.argv.slice(2);
const hostile = [
  "<script>alert(1)</script>", '"><img src=x onerror=alert(1)>', "</title></textarea><svg onload=alert(1)>", "javascript:alert(1)",
  "{{.Token}} &amp; %41 #?=+", "..", "=1+1",
];
const pages = [
  "/", "/brokers", "/broker?id=1", "/topics", "/topic?name=orders", "/topic/messages?name=orders",
  "/topic/record?name=orders&partition=0&offset=1&as=json", "/topic/producers?name=orders", "/topic/settings?name=orders", "/groups",
  "/group?name=shipping", "/group/reset?name=billing&to=oldest", "/transactions", "/transaction?name=checkout", "/clients", "/quorum", "/events",
  "/storage", "/backups", "/moves", "/mirrors", "/config", "/doctor", "/users", "/acls", "/quotas", "/tokens", "/jump?q=o",
  "/moves/rebalance", "/schemas",
];
const kafka = new Kafka({ brokers: [broker], clientId: hostile[1], logLevel: logLevel.NOTHING, retry: { retries: 12 } });
const admin = kafka.admin();
const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
const problems = [];

async function seed() {
  await Promise.all([admin.connect(), producer.connect()]);
  await admin.createTopics({ topics: ["orders", "payments", "hostile"].map((topic) => ({ topic, numPartitions: 3 })) });
  const messages = Array.from({ length: 120 }, (_, i) => ({
    partition: i % 3, key: `order-${i}`, value: JSON.stringify({ id: i, status: "paid", total: 7 * i }), headers: { source: "shop" },
  }));
  await producer.send({ topic: "orders", messages, compression: CompressionTypes.GZIP });
  await producer.send({ topic: "hostile", messages: hostile.map((h) => ({ partition: 0, key: h, value: h, headers: { [h]: h } })) });
  await Promise.all(["shipping", "billing", ...hostile].map(async (groupId) => {
    const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 500 });
    await consumer.subscribe({ topic: "orders" });
    await consumer.run({ autoCommit: false, eachMessage: async () => {} });
    await consumer.commitOffsets([0, 1, 2].map((partition) => ({ topic: "orders", partition, offset: "30" })));
    if (groupId !== "shipping") await consumer.disconnect();
  }));
  const writer = kafka.producer({ transactionalId: "checkout", idempotent: true, transactionTimeout: 600000 });
  await writer.connect();
  await (await writer.transaction()).send({ topic: "orders", messages: [{ partition: 2, value: "pending" }] });
}

// submit opens a form by its button, which may be in the menu, and sends it.
async function submit(page, title, fields = {}) {
  const form = page.locator(`form[aria-label="${title}"]`).first();
  if (!(await form.isVisible())) {
    const opener = page.locator(`.head button[popovertarget]:text-is("${title}")`);
    if (!(await opener.isVisible())) await page.locator(".menu summary").press("Enter");
    await opener.press("Enter");
  }
  for (const [name, value] of Object.entries(fields)) {
    const field = form.locator(`[name=${name}]`);
    await (Array.isArray(value) ? field.selectOption(value) : field.fill(value));
  }
  await Promise.all([page.waitForEvent("load"), form.locator("button").press("Enter")]);
}

async function logIn(browser, options, user = "ops") {
  const page = await browser.newPage({ baseURL, viewport: { width: 1440, height: 900 }, timezoneId: "Asia/Kolkata", ...options });
  page.setDefaultTimeout(60000);
  const isQuestion = (m) => m.text().includes("status of 428");
  page.on("console", (m) => m.type() === "error" && !isQuestion(m) && problems.push(`${page.url()}: ${m.text()}`));
  page.on("pageerror", (e) => problems.push(`${page.url()}: ${e}`));
  page.on("request", (r) => r.url().startsWith(baseURL + "/") || problems.push(`external request: ${r.url()}`));
  await page.goto("/");
  if (options.javaScriptEnabled) await inspect(page, "login");
  await submit(page, "Log in", { user, password: "secret" });
  if (options.javaScriptEnabled) await page.getByRole("button", { name: "Live" }).click(); // stops the refresh, so that pages can be inspected
  return page;
}

async function inspect(page, name) {
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    if (await page.evaluate("document.documentElement.scrollWidth > innerWidth")) problems.push(`${name} overflows at ${width}`);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png` });
  }
  await page.evaluate(() => {
    document.querySelectorAll("details").forEach((d) => (d.open = true));
    document.querySelectorAll("tbody tr:nth-child(n+5)").forEach((row) => row.remove()); // more of the same only takes time
  });
  await page.evaluate(axe.source);
  for (const v of await page.evaluate("axe.run({ preload: false }).then((r) => r.violations)")) {
    problems.push(`${name}: ${v.help}: ${v.nodes[0].html.slice(0, 160)}`);
  }
}

// The cluster view may be a few seconds old.
async function shows(page, path, ...texts) {
  for (const end = Date.now() + 30000; ; await page.waitForTimeout(200)) {
    await page.goto(path);
    const shown = await page.innerText("main");
    if (texts.every((text) => shown.includes(text))) break;
    assert(Date.now() < end, `${path} is missing one of ${texts}:\n${shown}`);
  }
  assert.equal(await page.locator("body script, main img, [onload], [onerror], [href^=javascript]").count(), 0, path);
}

async function hostileText(page) {
  await shows(page, "/clients", hostile[1]);
  await shows(page, "/topic/messages?name=hostile", ...hostile);
  await shows(page, "/groups", ...hostile);
  const links = await Promise.all(hostile.map((name) => page.getByRole("link", { name, exact: true }).getAttribute("href")));
  for (const [i, text] of hostile.entries()) {
    await shows(page, links[i], text);
    assert.equal(await page.innerText("h1"), text);
    await shows(page, `/topic/record?name=hostile&partition=0&offset=${i}`, "Headers", text);
  }
}

async function mirror(page) {
  await shows(page, "/mirrors", "MIRRORING", "100%", "mirror-deletion-pending");
  await page.getByRole("link", { name: "old", exact: true }).click();
  await page.waitForURL(/mirror=old/);
  await shows(page, "/mirrors?mirror=old", "legacy", "retention.ms", "Users to create", hostile[0]);
  await inspect(page, "mirror");
}

async function backups(page) {
  await shows(page, "/backups", "Last good backup", "tiered and backed up", "topic clicks-noon", "DONE", "complete", "never");
  await page.getByRole("link", { name: "clicks", exact: true }).click();
  await page.waitForURL(/name=clicks/);
  await shows(page, "/topic?name=clicks", "Archived", "To upload");
  await inspect(page, "tiered-topic");
}

async function liveTail(page) {
  await page.goto("/topic/messages?name=payments");
  await page.getByRole("button", { name: "Live tail" }).press("Space");
  await page.getByText("Live", { exact: true }).waitFor();
  const delays = [];
  for (const value of hostile) {
    await producer.send({ topic: "payments", messages: [{ value }] });
    const sent = Date.now();
    await page.waitForFunction((text) => document.querySelector(".record .value code")?.textContent === text, value);
    delays.push(Date.now() - sent);
  }
  console.log("live tail, ms:", delays.join(" "));
  assert(Math.min(...delays.slice(1)) < 1000); // the best one, because the machine may be busy
}

async function keyboard(page) {
  await page.goto("/doctor");
  await page.keyboard.press("Tab");
  assert.equal(await page.innerText(":focus"), "Skip to content");
  await page.keyboard.type("gg");
  await page.waitForURL("/groups");
  await page.keyboard.type("/bill\n");
  await page.waitForURL(/q=bill/);
  assert.deepEqual(await page.locator("tbody a").allInnerTexts(), ["billing"]);
}

async function resetWizard(page) {
  const offsets = async () => (await admin.fetchOffsets({ groupId: "billing" }))[0].partitions.map((p) => p.offset);
  await page.goto("/group/reset?name=billing");
  await submit(page, "Preview", { to: ["offset"], at: "7" });
  assert.deepEqual(await offsets(), ["30", "30", "30"]);
  await submit(page, "Apply reset");
  assert.deepEqual(await offsets(), ["7", "7", "7"]);
}

async function main() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
  const [browser] = await Promise.all([chromium.launch({ executablePath, args }), seed()]);
  const page = await logIn(browser, { javaScriptEnabled: true });
  const plain = await logIn(browser, { javaScriptEnabled: false });
  await shows(page, "/topic?name=orders", "billing");
  await mirror(page);
  await backups(page);
  for (const path of pages) {
    for (const response of await Promise.all([page.goto(path), plain.goto(path)])) assert.equal(response.status(), 200, path);
    const headings = (p) => p.locator("h1, dt").allInnerTexts();
    assert.deepEqual(await headings(plain), await headings(page));
    await inspect(page, path.split("?")[0].slice(1).replace("/", "-") || "overview");
  }
  const kit = { producer, admin, shows, submit, inspect, hostile, plain };
  await require("./console_frame.js")(page, kit);
  await shows(plain, "/topic/messages?name=orders&filter=order-17", '"total":119');
  await hostileText(page);
  await liveTail(page);
  await keyboard(page);
  await resetWizard(plain);
  await page.goto("/transaction?name=checkout");
  await submit(page, "Abort transaction");
  assert.match(await page.innerText(".opened"), /checkout: producer \d+ will be fenced/);
  await submit(page, "Abort transaction", { confirm: "abort" });
  for (const end = Date.now() + 60000; ; await page.waitForTimeout(200)) {
    await page.goto("/transactions");
    if ((await page.locator("#open_transactions .empty, #waiting_partitions .empty").count()) === 2) break;
    assert(Date.now() < end, await page.innerText("main"));
  }
  await plain.goto("/broker?id=1");
  await submit(plain, "Set log level", { level: ["WARN"] });
  assert.equal(await plain.innerText('dt:text("Log level") + dd'), "WARN");
  await require("./console_schemas.js")(page, kit);
  const viewer = await logIn(browser, { javaScriptEnabled: false }, "viewer");
  await require("./console_actions.js")(page, { ...kit, kafka, viewer });
  await require("./console_forms.js")({ ...kit, browser, baseURL });
  await browser.close();
  assert.equal(problems.length, 0);
}

main().then(() => process.exit(0), (err) => {
  console.error(err, problems);
  process.exit(1);
});
