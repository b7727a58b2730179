// Pages through records and follows a live tail in Chromium, while brokers fail.
//   node console_tail.js CHROMIUM URL
const assert = require("node:assert/strict");
const fs = require("node:fs/promises");
const readline = require("node:readline");
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const [executablePath, baseURL] = process.argv.slice(2);
const responses = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const problems = [];

// ask lets the Go test act on the cluster.
async function ask(request) {
  console.log(request);
  return JSON.parse((await responses.next()).value);
}

async function open(browser, path) {
  const page = await browser.newPage({ baseURL, viewport: { width: 1440, height: 900 } });
  page.setDefaultTimeout(90000);
  page.on("pageerror", (e) => problems.push(`${page.url()}: ${e}`));
  await page.goto(path);
  return page;
}

async function inspect(page, name) {
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    if (await page.evaluate("document.documentElement.scrollWidth > innerWidth")) problems.push(`${name} overflows`);
    for (const colorScheme of process.env.SCREENSHOTS ? ["dark", "light"] : []) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${colorScheme}-${width}.png` });
    }
  }
}

const numbersIn = (text) => [...text.matchAll(/"n"+:(\d+)/g)].map((m) => Number(m[1]));
const shown = async (page) => numbersIn((await page.locator(".record > summary").allTextContents()).join());
const sorted = (numbers) => numbers.toSorted((a, b) => a - b);
const range = (from, to) => Array.from({ length: to - from }, (_, i) => from + i);
const follow = (page, name) => Promise.all([page.waitForEvent("load"), page.locator(`main a:text-is("${name}")`).first().click()]);
const status = (page, text) => page.locator("#tail-status", { hasText: text }).waitFor();

async function tailShows(page, from, to) {
  const want = range(from, to).filter((n) => n % 5 === 0);
  await page.locator(".record").nth(want.length - 1).waitFor();
  await status(page, /^Live$/);
  assert.deepEqual(sorted(await shown(page)), want);
  assert.deepEqual(await page.locator(".gap").allInnerTexts(), []);
}

async function pinnedList(page) {
  const first = await shown(page);
  await ask("produce 30");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "as CSV" }).click()]);
  assert.deepEqual(numbersIn(await fs.readFile(await download.path(), "utf8")), first);
  await page.reload();
  assert.deepEqual(await shown(page), first);
  await inspect(page, "pinned");
  await follow(page, "Older");
  const printed = await ask(await page.innerText("#command"));
  assert.deepEqual(sorted(printed.map((value) => value.n)), sorted(await shown(page)));
  await follow(page, "Newer");
  assert.deepEqual(await shown(page), first);
  await page.goto("/topic/record?name=t&partition=0&offset=1");
  await follow(page, "Newer");
  assert.match(await page.innerText("#record"), /n: 6\n/);
  await inspect(page, "neighbours");
}

// A page whose partition has no leader in time reports that, and a later page has its records.
async function searchDuringLeaderChange(page) {
  await page.goto("/topic/messages?name=t&where=n>=0");
  const found = await shown(page);
  await ask("kill 2");
  while (await page.locator("#more").count()) {
    await follow(page, "Continue");
    found.push(...(await shown(page)));
  }
  assert.deepEqual(sorted(found), range(0, 150));
}

async function main() {
  const args = [
    "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync",
  ];
  const [browser] = await Promise.all([chromium.launch({ executablePath, args }), ask("produce 120")]);
  const list = await open(browser, "/topic/messages?name=t");
  await pinnedList(list);

  const page = await open(browser, "/topic/messages?name=t");
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  await page.fill("#search [name=where]", "fifth = true"); // and not submitted
  await press("Live tail");
  await status(page, /^Live$/);
  await searchDuringLeaderChange(list);
  await ask("produce 600");
  await tailShows(page, 150, 750);

  await ask("start");
  await press("Pause");
  await status(page, "Paused");
  await ask("produce 30");
  await press("Resume");
  await tailShows(page, 150, 780);

  await ask("kill 1");
  await status(page, "Not live");
  await ask("start");
  await ask("produce 30");
  await tailShows(page, 150, 810);

  await ask("freeze 1");
  await status(page, "not responding");
  await inspect(page, "tail-frozen");
  await ask("thaw 1");
  await status(page, /^Live$/);

  await press("Pause");
  await ask("produce 1300");
  await press("Resume");
  await page.getByText("Not displayed because of gaps: 10.").waitFor();
  assert.deepEqual(await page.locator(".gap").allInnerTexts(),
    ["Skipped 10 matching records: more records arrived than a live tail can display."]);
  await page.evaluate(() => document.querySelectorAll(".record:nth-child(n+4)").forEach((r) => r.remove()));
  await inspect(page, "tail-gap");
  await page.evaluate(axe.source);
  problems.push(...(await page.evaluate("axe.run('main', { preload: false }).then((r) => r.violations.map((v) => v.help))")));
  await browser.close();
  assert.deepEqual(problems, []);
}

main().then(() => process.exit(0), (err) => {
  console.error(err, problems);
  process.exit(1);
});
