// Takes screenshots of the console for manual review: every page, light and dark, at 1360 and 390
// pixels, and contact sheets of them (sheet-*.png). It starts brokers of its own.
//   node console_shots.js CHROMIUM KCTL DIR [PATTERN]
// PATTERN selects screenshots by names such as empty-overview, healthy-topic, down-broker-3 (one of three
// brokers killed) and lost-topics (two). clerk-* and watcher-* are what users with few permissions see.
// LOAD_SECONDS lets the charts fill first.
const { execFile, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const { Kafka, Partitioners, logLevel } = require("kafkajs");
const { chromium } = require("playwright-core");

const [executablePath, kctl, out, pattern = ""] = process.argv.slice(2);
const data = fs.mkdtempSync(`${require("node:os").tmpdir()}/karst-shots-`);
const pages = {
  overview: "/", brokers: "/brokers", "broker-3": "/broker?id=3", topics: "/topics", topic: "/topic?name=orders",
  "topic-scratch": "/topic?name=scratch", messages: "/topic/messages?name=orders",
  record: "/topic/record?name=orders&partition=0&offset=1", producers: "/topic/producers?name=orders",
  settings: "/topic/settings?name=orders", groups: "/groups", group: "/group?name=shipping",
  reset: "/group/reset?name=billing&to=oldest", schemas: "/schemas", subject: "/schemas/subject?name=orders-value",
  transactions: "/transactions", transaction: "/transaction?name=checkout", clients: "/clients", quorum: "/quorum", events: "/events",
  storage: "/storage", backups: "/backups", moves: "/moves", rebalance: "/moves/rebalance",
  mirrors: "/mirrors", mirror: "/mirrors?mirror=old", config: "/config", doctor: "/doctor",
  skip: "/group/skip?name=billing&topic=orders&partition=0", "backup-now": "/backups/create",
  restore: "/backups/restore?topic=orders&as=orders-restored", pause: "/mirrors/pause?mirror=old",
  users: "/users", acls: "/acls", quotas: "/quotas", tokens: "/tokens", jump: "/jump?q=or",
};
const click = (text) => (page) => page.getByText(text, { exact: true }).first().click();
const moments = {
  create: ["/topics", click("Create topic")],
  menu: ["/topic?name=orders", click("More")],
  edit: ["/topic/settings?name=orders&settings.q=retention", (page) => page.locator(".inline summary").first().click()],
  palette: ["/groups", (page) => page.keyboard.press("Control+k").then(() => page.waitForSelector("#found a"))],
  opened: ["/topic/messages?name=orders", async (page) => {
    for (const field of ["id", "status", "total"]) {
      await Promise.all([page.waitForEvent("load"), page.locator(".choices a", { hasText: field }).first().click()]);
    }
    await page.locator(".record > summary").nth(2).click({ position: { x: 20, y: 12 } });
  }],
  pointer: ["/", (page) => page.locator(".plot").first().press("ArrowLeft")],
  burger: ["/groups", (page) => page.evaluate("menu.showPopover()")],
  "add-user": ["/users", click("Add user")],
  added: ["/users", async (page) => {
    await click("Add user")(page);
    await page.fill("dialog[open] [name=user]", "invoices");
    await page.fill("dialog[open] [name=topic]", "orders");
    await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  }],
};
const processes = [];
const taken = [];

async function freeAddress() {
  const server = net.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = `127.0.0.1:${server.address().port}`;
  await once(server.close(), "close");
  return address;
}

async function serve(count, flags) {
  const brokers = [];
  for (let id = 1; id <= count; id++) {
    const [kafka, sasl, http, cluster, gossip] = await Promise.all([1, 2, 3, 4, 5].map(freeAddress));
    brokers.push({ id, kafka, sasl, http, cluster, gossip });
  }
  for (const b of brokers) {
    const args = `serve --id ${b.id} --data ${data}/${count}-${b.id} --http-addr ${b.http} ${flags(b, brokers)}`;
    processes.push((b.process = spawn(kctl, args.split(" "), { stdio: "ignore" })));
    b.process.on("exit", (status) => status && (console.error(`kctl ${args} failed`), process.exit(1)));
  }
  for (const b of brokers) while (!(await fetch(`http://${b.http}/readyz`).catch(() => ({}))).ok) await sleep(200);
  return brokers;
}

const secured = (b, all) => `--listen PLAINTEXT://${b.kafka},SASL_PLAINTEXT://${b.sasl} --cluster-addr ${b.cluster} ` +
  `--gossip-addr ${b.gossip} --rack eu-central-1${"abc"[b.id - 1]} ` +
  `--bootstrap-expect 3 --join ${all.map((other) => other.gossip)} ` +
  `--store file://${data}/store --set karst.cluster.name=shop-prod --set super.users=User:ANONYMOUS;User:ops ` +
  "--set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer " +
  "--set offsets.topic.num.partitions=6 --set transaction.state.log.num.partitions=6 " +
  `--set group.initial.rebalance.delay.ms=0 --set karst.backup=true --set karst.store.key=${"A".repeat(43)}=`;

const run = (broker, line) => promisify(execFile)(kctl, [...line.split(" "), "-b", broker]);
const order = (i) => ({
  key: `customer-${(i * 37) % 400}`, headers: { source: "shop" },
  value: JSON.stringify({
    id: 10000 + i, status: ["PAID", "SHIPPED", "PAID", "REFUNDED"][i % 4], total: ((i * 733) % 20000) / 100,
    items: [{ sku: `A-${i % 90}`, quantity: 1 + (i % 3) }], gift: i % 7 === 0,
  }),
});

async function seed(broker) {
  fs.writeFileSync(`${data}/password`, "secret");
  for (const line of [
    "topic create orders -p 6 -r 3", "topic create payments -p 3 -r 3 -c retention.ms=30d", "topic create clicks -p 6 -r 2",
    "topic create customers -p 3 -r 3 -c cleanup.policy=compact", "topic create scratch -p 3 -r 1",
    `user create ops --password-file ${data}/password`, "user create shop --generate",
    "acl create --allow shop --role producer --topic orders",
    ...["clerk", "watcher"].flatMap((user) => [
      `user create ${user} --password-file ${data}/password`,
      `acl create --allow ${user} --role consumer --topic orders --group shipping`,
    ]),
    "acl create --allow watcher --op describe --cluster", "topic create invoices returns -r 3",
  ]) await run(broker, line);
  for (const fields of ['{"name":"id","type":"long"}', '{"name":"id","type":"long"},{"name":"n","type":"int","default":1}']) {
    fs.writeFileSync(`${data}/order.avsc`, `{"type":"record","name":"Order","fields":[${fields}]}`);
    await run(broker, `schema register orders-value -f ${data}/order.avsc`).catch((err) => console.error(err.message));
  }
  const kafka = new Kafka({ brokers: [broker], clientId: "shop", logLevel: logLevel.NOTHING, retry: { retries: 12 } });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  let sent = 0;
  const send = (topic, length, age = 0) => producer.send({
    topic, messages: Array.from({ length }, () => ({ ...order(sent++), timestamp: Date.now() - age })),
  });
  await send("orders", 900, 6e6);
  await Promise.all([["shipping", "orders"], ["billing", "orders"], ["analytics", "clicks"]].map(async ([groupId, topic]) => {
    const consumer = kafka.consumer({ groupId });
    await consumer.subscribe({ topic });
    await consumer.run({ eachBatch: () => sleep(groupId === "analytics" ? 2000 : 0) });
    if (groupId !== "billing") return;
    await consumer.commitOffsets([0, 1, 2, 3, 4, 5].map((partition) => ({ topic, partition, offset: `${25 * partition}` })));
    await consumer.disconnect();
  }));
  const writer = kafka.producer({ transactionalId: "checkout", idempotent: true, transactionTimeout: 900000 });
  await writer.connect();
  await (await writer.transaction()).send({ topic: "payments", messages: [order(0)] });
  setInterval(() => {
    const wave = 1.3 + Math.sin(Date.now() / 25000);
    for (const [topic, n] of [["orders", 20], ["clicks", 50], ["payments", 5]]) send(topic, Math.ceil(n * wave)).catch(() => {});
  }, 1000);
}

async function shoot(page, name, path, prepare) {
  if (!name.match(pattern)) return;
  await page.goto(path);
  await prepare?.(page);
  for (const width of [1360, 390]) {
    await page.setViewportSize({ width, height: 900 });
    const [wide, height] = await page.evaluate("[document.documentElement.scrollWidth, document.body.scrollHeight]");
    if (wide > width) console.log(`${name} overflows at ${width}`);
    const cut = await page.$$eval(".scroll", (all) => all.filter((e) => e.scrollWidth > e.clientWidth).map((e) => e.ariaLabel));
    if (cut.length) console.log(`${name} cuts off ${cut} at ${width}`);
    await page.setViewportSize({ width, height: Math.min(height, width === 390 ? 1500 : 1150) });
    for (const colorScheme of ["light", "dark"]) {
      await page.emulateMedia({ colorScheme });
      await page.evaluate("new Promise((painted) => requestAnimationFrame(() => requestAnimationFrame(painted)))");
      await page.screenshot({ path: `${out}/${name}-${colorScheme}-${width}.png` });
    }
  }
  await page.setViewportSize({ width: 1360, height: 900 });
  taken.push(name);
}

async function shootAll(page, state, names = Object.keys(pages)) {
  for (const name of names) await shoot(page, `${state}-${name}`, pages[name]);
}

async function sheets(page) {
  await page.setViewportSize({ width: 2000, height: 500 });
  for (const [kind, columns, size] of [["light-1360", 2, 6], ["dark-1360", 3, 12], ["light-390", 8, 16], ["dark-390", 8, 16]]) {
    for (let i = 0; i < taken.length; i += size) {
      const pictures = taken.slice(i, i + size).map((name) => `<div>${name}<img width=100% src="${name}-${kind}.png"></div>`);
      const style = `display:grid;grid-template-columns:repeat(${columns},1fr);gap:8px;margin:0;background:#999`;
      fs.writeFileSync(`${out}/sheet.html`, `<body style="${style}">${pictures.join("")}`);
      await page.goto(`file://${fs.realpathSync(out)}/sheet.html`);
      await page.screenshot({ path: `${out}/sheet-${kind}-${i / size}.png`, fullPage: true });
    }
  }
}

async function until(page, path, text) {
  while (!(await (await page.request.get(path)).text()).includes(text)) await sleep(500);
}

async function logIn(page, user) {
  await page.goto("/");
  await page.fill("[name=user]", user);
  await page.fill("[name=password]", "secret");
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}

async function main() {
  fs.mkdirSync(out, { recursive: true });
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-background-networking"] });
  const open = async (broker) => {
    const page = await browser.newPage({ baseURL: `http://${broker.http}`, timezoneId: "Europe/Ljubljana" });
    page.on("pageerror", (err) => console.log(page.url(), err));
    return page;
  };
  const [[alone], brokers] = await Promise.all([serve(1, (b) => `--listen ${b.kafka}`), serve(3, secured)]);
  const empty = ["overview", "topics", "groups", "schemas", "backups", "users"];
  await Promise.all([open(alone).then((page) => shootAll(page, "empty", empty)), seed(brokers[0].kafka)]);
  await run(alone.kafka, "topic create legacy -p 2");
  await run(brokers[0].kafka, `mirror create old --from ${alone.kafka}`);
  await run(brokers[0].kafka, "backup create");
  const page = await open(brokers[0]);
  await shoot(page, "healthy-login", "/");
  await logIn(page, "ops");
  await sleep(1000 * (process.env.LOAD_SECONDS ?? 6));
  await shootAll(page, "healthy");
  for (const [name, moment] of Object.entries(moments)) await shoot(page, `healthy-${name}`, ...moment);
  for (const user of ["clerk", "watcher"]) {
    const theirs = await open(brokers[1]);
    await logIn(theirs, user);
    await shootAll(theirs, user, ["overview", "topics", "topic", "producers", "group"]);
    await theirs.close();
  }
  const any = (state) => Object.keys(pages).some((name) => `${state}-${name}`.match(pattern));
  if (any("down") || any("lost")) {
    brokers[2].process.kill("SIGKILL");
    await until(page, "/brokers?format=json", '"fenced"');
    await shootAll(page, "down");
  }
  if (any("lost")) {
    brokers[1].process.kill("SIGKILL");
    await until(page, "/?format=json", "no-controller");
    await shootAll(page, "lost", ["overview", "brokers", "topics", "topic", "groups", "quorum"]);
  }
  processes.forEach((p) => p.kill("SIGKILL"));
  await sheets(page);
  await browser.close();
}

process.on("exit", () => {
  processes.forEach((p) => p.kill("SIGKILL"));
  fs.rmSync(data, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
main().then(() => process.exit(0), (err) => {
  console.error(err);
  process.exit(1);
});
