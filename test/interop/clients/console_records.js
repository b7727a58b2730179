// Uses the console's pages of records in Chromium. With "timed", it only measures a search by key.
//   node console_records.js CHROMIUM BROKER URL [timed]
const assert = require("node:assert/strict");
const axe = require("axe-core");
const { Kafka, Partitioners, logLevel } = require("kafkajs");
const { chromium } = require("playwright-core");

const [executablePath, broker, baseURL, timed] = process.argv.slice(2);
const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING, retry: { retries: 12 } });
const createPartitioner = Partitioners.DefaultPartitioner;
const markup = '</code></summary><img src=x onerror=alert(1)>';
const exact = `{"big": 12345678901234567890123,\r\n "${markup}": ["${markup}"]}`;
const problems = [];

async function seed() {
  const producer = kafka.producer({ createPartitioner, transactionalId: "t", idempotent: true });
  await producer.connect();
  for (const end of ["abort", "commit"]) {
    const transaction = await producer.transaction();
    await transaction.send({ topic: "mixed", messages: end === "abort" ? [{ key: "undone", value: '{"total":5}' }] : [
      { key: "gone", value: null },
      { key: "binary", value: Buffer.from("\xff\xd8\xff\xe0\0\x10JFIF\0\x01\x01\0\0\x01\0\x01\0\0", "latin1") },
      { key: "unknown", value: Buffer.from("\0\0\0\0\x63\x02abcd", "latin1") },
      { key: Buffer.from("0020000000000001", "hex"), value: "GET /index.html 200\nsecond line" },
      { key: markup, value: exact, headers: { [markup]: markup } },
    ] });
    await transaction[end]();
  }
}

async function open(browser, options) {
  const page = await browser.newPage({ baseURL, viewport: { width: 1440, height: 900 }, ...options });
  page.setDefaultTimeout(60000);
  page.on("console", (m) => m.type() === "error" && !m.text().includes("400") && problems.push(m.text()));
  page.on("pageerror", (e) => problems.push(`${page.url()}: ${e}`));
  page.on("request", (r) => r.url().startsWith(baseURL + "/") || problems.push(`external request: ${r.url()}`));
  return page;
}

const loads = (page, action) => Promise.all([page.waitForEvent("load"), action()]);
const lines = (page) => page.locator(".record > summary");

async function search(page, topic, name, text) {
  await page.goto(`/topic/messages?name=${topic}`);
  await page.fill(`#search [name=${name}]`, text);
  await loads(page, () => page.press(`#search [name=${name}]`, "Enter"));
}

async function inspect(page, name) {
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: width === 390 ? 1300 : 900 });
    if (await page.evaluate("document.documentElement.scrollWidth > innerWidth")) problems.push(`${name} overflows`);
    for (const colorScheme of process.env.SCREENSHOTS ? ["dark", "light"] : []) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${colorScheme}-${width}.png` });
    }
  }
  assert.equal(await page.locator("main img, [onerror]").count(), 0, name);
  await page.evaluate(() => document.querySelectorAll(".record:nth-child(n+7)").forEach((r) => r.remove()));
  await page.evaluate(axe.source);
  for (const v of await page.evaluate("axe.run('main', { preload: false }).then((r) => r.violations)")) {
    problems.push(`${name}: ${v.help}: ${v.nodes[0].html}`);
  }
}

async function withoutScripts(page) {
  await search(page, "orders", "key", "customer-17");
  assert.deepEqual(await page.locator(".record .key").allInnerTexts(), Array(3).fill("customer-17"));
  assert.match(await page.innerText("#searched"), /partition \d of 6 first/);
  await loads(page, () => page.getByRole("link", { name: "status", exact: true }).click());
  assert.deepEqual(await page.locator(".record .column").allInnerTexts(), ["PAID", "SHIPPED", "REFUNDED"]);
  await lines(page).last().click();
  const tree = page.locator(".record[open] .tree").first();
  assert.match(await tree.innerText(), /id: 9007199254741010\n[^]*name: "Müller"/);
  await tree.locator("summary", { hasText: "customer" }).click();
  assert.doesNotMatch(await tree.innerText(), /Müller/);
  await loads(page, () => page.getByRole("link", { name: "Resend…" }).click());
  await loads(page, () => page.locator('form[aria-label="Resend"] button').click());
  await search(page, "orders", "where", "id = 9007199254741010");
  assert.equal(await lines(page).count(), 2);
}

async function lists(page) {
  await page.goto("/topic/messages?name=orders");
  assert.equal(await lines(page).count(), 50);
  assert((await page.locator("#lines").boundingBox()).height < 50 * 36, "a record takes more than a line");
  await inspect(page, "messages");
  await page.goto("/topic/messages?name=orders&text=refunded&columns=status,total,customer.name");
  assert.equal(await page.locator(".record .column mark").first().innerText(), "REFUNDED");
  await lines(page).nth(1).click();
  await inspect(page, "messages-search");

  await page.goto("/topic/messages?name=mixed");
  assert.deepEqual(await page.locator(".record .key").allInnerTexts(),
    [markup, "9007199254740993", "unknown", "binary", "gone", "undone"]);
  assert.deepEqual(await page.locator(".record .pill").allInnerTexts(), ["not decoded", "aborted"]);
  await inspect(page, "messages-mixed");
  await page.getByRole("button", { name: "Open all" }).click();
  assert.match(await page.locator(".tree").first().innerText(), /big: 12345678901234567890123\n/);
  await page.evaluate(() => addEventListener("copy", (e) => (window.copied = e.clipboardData.getData("text/plain"))));
  await page.getByTitle("Copy Value").first().click();
  assert.equal(await page.evaluate("copied"), exact);
  await inspect(page, "messages-opened");
}

async function schemas(page) {
  const other = await open(page.context().browser(), {});
  await page.goto("/topic/messages?name=payments&where=method=cash");
  await page.getByRole("button", { name: "Live tail" }).click();
  await page.getByText("Live", { exact: true }).waitFor();
  await other.goto("/topic/messages?name=payments");
  await other.getByRole("button", { name: "Produce" }).click();
  const form = other.locator('form[aria-label="Produce"]');
  for (const value of ['{"id":"x","method":"cash"}', '{"id":9007199254740993,"method":"cash"}']) {
    await form.locator("[name=value]").fill(value);
    if (value.includes("x")) await inspect(other, "produce");
    await loads(other, () => form.locator("button").click());
    assert.match(await other.innerText(".note"), value.includes("x") ? /field "id"/ : /Wrote the record at offset 1 /);
  }
  await lines(page).click();
  assert.match(await page.innerText(".record"), /Avro.*schema id 1[^]*id: 9007199254740993/);
  await loads(page, () => page.getByRole("link", { name: "Details" }).click());
  await inspect(page, "record");
  await loads(page, () => page.getByRole("link", { name: "schema id 1" }).click());
  assert.match(await page.innerText("main"), /payments-value/);
}

async function plainProtobuf(page) {
  const suggestions = (name) => page.locator(`#search [name=${name}]`).evaluate((i) => [...i.list.options].map((o) => o.value));
  const submit = async (name, text) => {
    await page.fill(`#search [name=${name}]`, text);
    await loads(page, () => page.press(`#search [name=${name}]`, "Enter"));
  };
  await page.goto("/topic/messages?name=invoices");
  assert.doesNotMatch(await page.innerText("#lines"), /PAID/);
  await page.getByText("Decode Protobuf without a schema id").click();
  assert((await suggestions("proto_subject")).includes("invoices-value"));
  await submit("proto_subject", "invoices-value");
  assert.deepEqual(await suggestions("proto_message"), ["shop.Reminder", "shop.Invoice", "shop.Invoice.Line", "shop.Money"]);
  await inspect(page, "protobuf-choice");
  await submit("proto_message", "shop.Invoice");
  assert.equal(await lines(page).count(), 3);
  assert.deepEqual(await page.locator(".record .pill").allInnerTexts(), ["not decoded"]);
  await page.getByRole("button", { name: "Open all" }).click();
  await inspect(page, "protobuf");
  await submit("where", "lines.price.cents < 0");
  await lines(page).click();
  await loads(page, () => page.getByRole("link", { name: "Details" }).click());
  await page.locator(".tree summary", { hasText: "price" }).click();
  assert.match(await page.innerText("#record"),
    /Protobuf shop.Invoice[^]*id: "9007199254740993"[^]*cents: "-250"[^]*"2026-01-31T14:00:05.120Z"[^]*"Müller"/);
  await inspect(page, "protobuf-record");

  await page.goto("/topic/messages?name=invoices&proto_subject=invoices-value&proto_message=Invoice");
  await page.getByRole("button", { name: "Live tail" }).click();
  await page.getByText("Live", { exact: true }).waitFor();
  const producer = kafka.producer({ createPartitioner });
  await producer.connect();
  await producer.send({ topic: "invoices", messages: [{ value: Buffer.from("1801", "hex") }] });
  assert.match(await lines(page).innerText(), /PAID/);
}

async function measure(page) {
  await page.goto("/topic/messages?name=big");
  await page.fill("#search [name=key]", "customer-17");
  const began = Date.now();
  await loads(page, () => page.press("#search [name=key]", "Enter"));
  const found = await page.locator(".record .value").allInnerTexts();
  const took = Date.now() - began;
  console.log(`${took} ms: ${await page.innerText("#searched")}`);
  assert.deepEqual(found, ["needle"]);
  assert(took < 2000);
}

async function main() {
  const args = [
    "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync",
  ];
  const [browser] = await Promise.all([chromium.launch({ executablePath, args }), timed || seed()]);
  const page = await open(browser, {});
  if (timed) {
    await measure(page);
  } else {
    await withoutScripts(await open(browser, { javaScriptEnabled: false }));
    await lists(page);
    await schemas(page);
    await plainProtobuf(page);
  }
  await browser.close();
  assert.equal(problems.length, 0);
}

main().then(() => process.exit(0), (err) => {
  console.error(err, problems);
  process.exit(1);
});
