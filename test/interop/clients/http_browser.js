// Uses the HTTP API from pages in Chromium.
//   node http_browser.js CHROMIUM stream PAGE API   prints "open", and then each 1,000th count of records
//   node http_browser.js CHROMIUM origins PAGE OTHER_PAGE API MANUAL
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { chromium } = require("playwright-core");

const [executablePath, mode, ...args] = process.argv.slice(2);
const brokerHost = new URL(args[mode === "stream" ? 1 : 2]).hostname;

// The topic's values are the numbers below 100,000.
async function stream(page, pageURL, api) {
  page.on("console", (message) => message.type() === "log" && console.log(message.text()));
  await page.goto(pageURL);
  const { opens, partitions } = await page.evaluate((url) => new Promise((resolve, reject) => {
    const events = new EventSource(url), seen = new Set(), next = [];
    let opens = 0;
    events.onopen = () => opens++ || console.log("open");
    events.onerror = (e) => (e.data || events.readyState === EventSource.CLOSED) && reject(new Error(e.data ?? "closed"));
    events.onmessage = (event) => {
      const { partition, offset, value } = JSON.parse(event.data), expected = next[partition] ?? 0;
      if (offset > expected) reject(new Error(`partition ${partition} jumps from ${expected} to ${offset}`));
      next[partition] = Math.max(expected, offset + 1);
      if (seen.has(value)) return;
      if (seen.add(value).size % 1000 === 0) console.log(seen.size);
      if (seen.size === 100000) resolve({ opens, partitions: next.length });
    };
  }), `${api}/v1/topics/numbers/records`);
  assert.ok(opens > 1, "the stream was never interrupted");
  assert.equal(partitions, 4);
}

async function origins(page, pageURL, otherURL, api, manual) {
  const records = `${api}/v1/topics/orders/records`;
  const attempts = () => page.evaluate(async ([records, registry]) => {
    const outcome = (promise) => promise.then((answer) => answer.status, () => "blocked");
    const schema = JSON.stringify({ schema: '"string"' });
    await outcome(fetch(records, { method: "POST", mode: "no-cors", body: location.origin }));
    await outcome(fetch(registry, { method: "POST", mode: "no-cors", body: schema }));
    document.body.innerHTML = `<iframe name="f"></iframe><form target="f" method="post" action="${records}"></form>`;
    await new Promise((sent) => { document.querySelector("iframe").onload = sent; document.forms[0].submit(); });
    return [
      await outcome(fetch(records, { method: "POST", headers: { "Content-Type": "application/x-ndjson" }, body: "{}" })),
      await outcome(fetch(records)),
      await outcome(fetch(registry, { method: "POST", headers: { "Content-Type": "application/json" }, body: schema })),
      await outcome(fetch(registry)),
      await new Promise((resolve) => {
        const events = new EventSource(`${records}?start=start`);
        events.onmessage = () => { events.close(); resolve(200); };
        events.onerror = () => resolve("blocked");
      }),
    ];
  }, [records, `${api}/registry/subjects/s/versions`]);
  const get = async (path) => (await fetch(api + path)).json();
  const write = (body) => fetch(records, { method: "POST", body });

  await write("secret");
  await page.goto(otherURL);
  assert.deepEqual(await attempts(), Array(5).fill("blocked"));
  // If the page's own host name resolves to the broker, both have the same origin.
  assert.equal((await page.goto(records.replace(brokerHost, "rebound.test"))).status(), 421);
  assert.equal((await get("/v1/topics/orders")).partitions[0].end, 1);
  assert.deepEqual(await get("/registry/subjects"), []);
  await page.goto(pageURL);
  assert.deepEqual(await attempts(), Array(5).fill(200));

  // The manual's programs, with this broker's address.
  for (const [, code] of fs.readFileSync(manual, "utf8").matchAll(/```js\n(.*?)```/gs)) {
    await page.goto(pageURL);
    const logged = page.waitForEvent("console", { predicate: (message) => message.text() === "new", timeout: 60000 });
    await page.addScriptTag({ type: "module", content: `const token = "t";\n${code.replaceAll("http://localhost:8082", api)}` });
    const writer = setInterval(write, 100, "new");
    await logged.finally(() => clearInterval(writer));
  }
}

(async () => {
  const browser = await chromium.launch({
    executablePath, args: ["--no-sandbox", "--no-proxy-server", `--host-resolver-rules=MAP rebound.test ${brokerHost}`],
  });
  try {
    await { stream, origins }[mode](await browser.newPage(), ...args);
  } finally {
    await browser.close();
  }
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
