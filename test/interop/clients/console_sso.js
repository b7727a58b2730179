// Logs in to the web console in Chromium, through an OpenID provider on another site.
//   node console_sso.js CHROMIUM URL PROVIDER
const assert = require("node:assert/strict");
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const [executablePath, baseURL, provider] = process.argv.slice(2);

async function inspect(page, name) {
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    assert.ok(await page.evaluate("document.documentElement.scrollWidth <= innerWidth"), `${name} overflows at ${width}`);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png` });
  }
  await page.evaluate(axe.source);
  assert.deepEqual(await page.evaluate("axe.run({ preload: false }).then((r) => r.violations.map((v) => v.help))"), []);
}

async function signOn(page, name) {
  await page.click("text=Log in with single sign-on");
  await page.waitForURL(`${provider}/login?**`);
  await page.fill("[name=name]", name);
  await page.click("button");
  await page.waitForURL(`${baseURL}/topics?internal=1`);
  assert.equal(await page.innerText("header bdi"), name);
}

async function createTopic(page, name) {
  await page.click("#open-do-create_topic");
  await page.fill("[name=topic]", name);
  const [response] = await Promise.all([
    page.waitForResponse((r) => r.request().method() === "POST"), page.waitForEvent("load"), page.click("dialog button.primary"),
  ]);
  return response.status();
}

async function main() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
  const browser = await chromium.launch({ executablePath, args });
  const page = await browser.newPage({ baseURL, ignoreHTTPSErrors: true });
  page.setDefaultTimeout(120000);
  while (!(await page.request.get("/readyz")).ok()) await page.waitForTimeout(100);
  await page.goto("/login/callback?state=old");
  await inspect(page, "signon-failed");
  await page.goto("/topics?internal=1");
  await inspect(page, "signon");

  await signOn(page, "bob");
  assert.equal(await createTopic(page, "of-bob"), 403);
  await Promise.all([page.waitForEvent("load"), page.click("text=Log out")]);
  await page.goto("/topics?internal=1");
  await signOn(page, "ann");
  assert.equal(await createTopic(page, "of-ann"), 303);

  const [cookie] = await page.context().cookies(baseURL);
  assert.ok(cookie.secure && cookie.httpOnly);
  await browser.close();
}

main().then(() => process.exit(0), (err) => {
  console.error(err);
  process.exit(1);
});
