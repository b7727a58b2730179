// Uses the console as the only administrator of a secured cluster.
//   node console_access.js CHROMIUM URL
const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");

const [executablePath, baseURL] = process.argv.slice(2);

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

async function shows(page, path, pattern) {
  for (const end = Date.now() + 120000; ; await page.waitForTimeout(200)) {
    await page.goto(path);
    const shown = await page.innerText("main");
    if (pattern.test(shown)) return;
    assert(Date.now() < end, `${path} does not match ${pattern}:\n${shown}`);
  }
}

const says = async (page, pattern) => assert.match(await page.innerText("main"), pattern);

async function inspect(page, name) {
  for (const [width, colorScheme] of [[390, "dark"], [1280, "light"]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    assert(await page.evaluate("document.documentElement.scrollWidth <= innerWidth"), `${name} overflows at ${width}`);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png` });
  }
}

async function reassignment(page) {
  await page.goto("/moves");
  await submit(page, "Move partition", { topic: "orders", partition: "0", brokers: "1, 2", throttle: "1KiB/s" });
  await shows(page, "/moves", /Copied\s+[\d.]+ [KM]iB\s+of [\d.]+ MiB.*Throttle\s+1\.0 KiB\/s\s+Time left\s+\d/s);
  await inspect(page, "move-running");
  await submit(page, "Set throttle", { rate: "1.5KiB/s" });
  await says(page, /was set to 1\.5 KiB\/s.*Throttle\s+1\.5 KiB\/s/s);

  await page.goto("/broker?id=2");
  await submit(page, "Drain");
  await shows(page, "/broker?id=2", /still leads 1 partition.*has the only replica of solo-0/s);
  await inspect(page, "drain-waiting");
  await shows(page, "/moves", /Stalled: 1 of 1 reassignment.*broker 2 is draining.*Time left\s+unknown/s);
  await inspect(page, "move-stalled");
  await page.goto("/broker?id=2");
  await submit(page, "Undrain");

  await page.goto("/moves");
  await submit(page, "Remove throttle");
  await shows(page, "/moves", /No reassignments are in progress/);
}

async function access(page) {
  await page.goto("/acls");
  await submit(page, "Add ACL", { principal: "shop", resource: "shop-*, orders" });
  await says(page, /Added: Allow User:shop to Read topic orders; Allow User:shop to Read topic shop-\*\./);
  assert.match(await page.locator("tbody tr", { hasText: "shop-" }).innerText(), /shop-\s+PREFIXED/);
  await inspect(page, "acls-added");

  await page.goto("/users");
  await submit(page, "Add user", { user: "*", role: ["consumer"], topic: "orders" });
  await says(page, /a user cannot be named \*/);
  await submit(page, "Add user", { user: "shop", role: ["none yet"] });
  await says(page, /user shop will inherit the existing ACL.*orders/);
  await inspect(page, "user-inherits");
  await submit(page, "Add user", { confirm: "shop" });
  await says(page, /User shop was added/);

  await page.goto("/acls");
  // Without a second ACL, allow.everyone.if.no.acl.found would open the cluster instead.
  await submit(page, "Add ACL", { principal: "shop", operation: ["DESCRIBE"], type: ["CLUSTER"] });
  const own = page.locator("tbody tr", { hasText: /User:admin.*kafka-cluster/s });
  await own.locator("summary").click();
  await Promise.all([page.waitForEvent("load"), own.getByRole("button", { name: "Review" }).press("Enter")]);
  await says(page, /lockout: this removes the access of User:admin.*Type lockout to confirm/s);
  await page.goto("/users");
  await submit(page, "Delete user", { user: "admin" });
  await inspect(page, "lockout");
  await submit(page, "Delete user", { confirm: "delete" });
  await says(page, /Nothing was changed\. Type lockout to confirm/);
}

async function main() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
  const browser = await chromium.launch({ executablePath, args });
  const page = await browser.newPage({ baseURL, viewport: { width: 1280, height: 800 } });
  page.setDefaultTimeout(60000);
  await page.goto("/");
  await submit(page, "Log in", { user: "admin", password: "secret" });
  await page.getByRole("button", { name: "Live" }).click(); // stops the refresh, so that pages can be inspected
  const logOut = await page.getByRole("button", { name: "Log out" }).boundingBox();
  assert(logOut.y + logOut.height <= 800, "Log out is below the fold");
  await reassignment(page);
  await access(page);
  await browser.close();
}

main().then(() => process.exit(0), (err) => {
  console.error(err);
  process.exit(1);
});
