// The steps of console_browser.js about forms: time zones, double clicks, confirmations and expired
// sessions. They use pages of their own, because some responses are errors.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const net = require("node:net");
const { pipeline } = require("node:stream");

const topic = "forms";
const records = `/topic/messages?name=${topic}`;
const end = async ({ admin }) => Number((await admin.fetchTopicOffsets(topic))[0].high);
const logIn = (page, { submit }) => submit(page, "Log in", { user: "ops", password: "secret" });

async function visitor(kit, options) {
  const page = await kit.browser.newPage({ baseURL: kit.baseURL, ...options });
  page.setDefaultTimeout(60000);
  await page.goto("/topics");
  await logIn(page, kit);
  return page;
}

async function zones(tokyo, kit) {
  const { admin, producer, submit, shot } = kit;
  const messages = [0, 1, 2, 3].map((hours) => ({ value: "v", timestamp: `${Date.UTC(2024, 0, 8, 3 * hours)}` }));
  await producer.send({ topic, messages });
  await admin.setOffsets({ groupId: topic, topic, partitions: [{ partition: 0, offset: "3" }] });
  await tokyo.goto(`/group/reset?name=${topic}`);
  await submit(tokyo, "Preview", { to: ["time"], at: "2024-01-08 9:30" });
  assert.match(await tokyo.innerText("main"), /09:30:00 Asia\/Tokyo \(2024-01-08 00:30:00 UTC\)/);
  assert.equal(await tokyo.locator("#preview ~ .opened").count(), 1); // the button comes last
  await shot(tokyo, "reset-preview");

  const newYork = await visitor(kit, { timezoneId: "America/New_York" });
  await newYork.goto(tokyo.url());
  await submit(newYork, "Preview");
  assert.match(await newYork.innerText("main"), /19:30:00 America\/New_York \(2024-01-08 00:30:00 UTC\)/);
  await submit(newYork, "Apply reset");
  assert.equal((await admin.fetchOffsets({ groupId: topic }))[0].partitions[0].offset, "1");
  await newYork.close();

  await tokyo.goto("/events");
  await submit(tokyo, "Show", { since: "2024-01-08 9:30" });
  assert.match(await tokyo.innerText("#command"), /--since 2024-01-08T00:30:00Z/);
  await tokyo.goto(`${records}&from=time&at=-1h`);
  await submit(tokyo, "Show", { at: "2024-01-08t9:30" });
  assert.match(await tokyo.innerText("main"), /Asia\/Tokyo \(2024-01-08 00:30:00 UTC\)/);
  assert.match(await tokyo.innerText("#command"), /--start 0:1 /);
  await shot(tokyo, "records-by-time");
}

// slowLink forwards connections to the console, and delays the responses to forms.
async function slowLink({ baseURL }) {
  const { hostname, port } = new URL(baseURL);
  const server = net.createServer((browser) => {
    const broker = net.connect(port, hostname);
    browser.on("data", (data) => {
      if (!data.includes("POST /topic/messages")) return;
      broker.pause();
      setTimeout(() => broker.resume(), 1000);
    });
    pipeline(browser, broker, browser, () => {});
  });
  await once(server.listen(0, hostname).unref(), "listening");
  return `http://${hostname}:${server.address().port}`;
}

async function doubleClick(kit, options) {
  const [page, before] = await Promise.all([visitor(kit, options), end(kit)]);
  await page.goto(records);
  await page.locator("#open-do-produce").press("Enter");
  await page.fill("[name=value]", "once");
  const button = page.locator("form[aria-label=Produce] button");
  await button.focus(); // scrolls to it
  const { x, y } = await button.boundingBox();
  await page.mouse.dblclick(x + 9, y + 9, { delay: 100 });
  await page.getByText(`Wrote the record at offset ${before} `).waitFor();
  assert.equal(await end(kit), before + 1);
  await kit.shot(page, `double-click-${options.javaScriptEnabled}`);
  await page.close();
}

async function expiredSession(page, kit) {
  const before = await end(kit);
  await page.goto(records);
  await page.context().clearCookies();
  await kit.submit(page, "Produce", { key: "k", value: "typed\nwith care" });
  assert.match(await page.innerText(".note.bad"), /session has expired/);
  await kit.shot(page, "session-expired");
  await logIn(page, kit);
  assert.equal(await page.inputValue("dialog[open] [name=value]"), "typed\nwith care");
  assert.equal(await end(kit), before);
  await kit.shot(page, "input-restored");
  await kit.submit(page, "Produce");
  assert.equal(await end(kit), before + 1);
}

async function recreatedTopic(page, { admin, submit, shot }) {
  await page.goto(`/topic?name=${topic}`);
  await submit(page, "Delete topic");
  await admin.deleteTopics({ topics: [topic] });
  await admin.createTopics({ topics: [{ topic, numPartitions: 1 }] });
  await submit(page, "Delete topic", { confirm: topic });
  assert.match(await page.innerText(".note.bad"), /was recreated/);
  assert((await admin.listTopics()).includes(topic));
  await shot(page, "topic-recreated");
}

async function shot(page, name) {
  if (!process.env.SCREENSHOTS) return;
  for (const [width, colorScheme] of [[390, "dark"], [1280, "light"]]) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png`, fullPage: true });
  }
}

module.exports = async (given) => {
  const kit = { ...given, shot };
  await kit.admin.createTopics({ topics: [{ topic, numPartitions: 1 }] });
  const page = await visitor(kit, { timezoneId: "Asia/Tokyo" });
  await zones(page, kit);
  const baseURL = await slowLink(kit);
  for (const javaScriptEnabled of [false, true]) await doubleClick(kit, { baseURL, javaScriptEnabled });
  for (const step of [expiredSession, recreatedTopic]) await step(page, kit);
};
