// The steps of console_browser.js that show a plan and carry it out: mirrors, backups and skipping.
// The user "viewer" may see everything, and change nothing.
const assert = require("node:assert/strict");
const { AclOperationTypes, AclPermissionTypes, AclResourceTypes, ResourcePatternTypes } = require("kafkajs");

const follow = (page, name) =>
  Promise.all([page.waitForEvent("load"), page.getByRole("link", { name, exact: true }).click()]);

async function said(page, tone, pattern) {
  const note = await page.innerText(`main > .note.${tone}`).catch(async () => {
    assert.fail(`${page.url()} has no ${tone} note:\n${await page.innerText("main")}`);
  });
  assert.match(note, pattern);
}

async function allowViewer({ admin }) {
  const { CLUSTER, TOPIC, GROUP } = AclResourceTypes;
  const acl = [[CLUSTER, "kafka-cluster"], [TOPIC, "*"], [GROUP, "*"]].map(([resourceType, resourceName]) => ({
    resourceType, resourceName, resourcePatternType: ResourcePatternTypes.LITERAL, principal: "User:viewer", host: "*",
    operation: AclOperationTypes.DESCRIBE, permissionType: AclPermissionTypes.ALLOW,
  }));
  await admin.createAcls({ acl });
}

// assertDenied submits the page's form as the viewer, with the viewer's own token, and expects a denial.
async function assertDenied(page, { viewer }, permission) {
  const form = await page.locator(".opened form").evaluate((f) => Object.fromEntries(new FormData(f)));
  await viewer.goto("/topics");
  form.token = await viewer.locator("[name=token]").first().inputValue();
  for (const answer of [await viewer.request.get(page.url()), await viewer.request.post(page.url(), { form })]) {
    assert.equal(answer.status(), 403, page.url());
    assert.match(await answer.text(), new RegExp(`User:viewer does not have the ${permission} permission`, "i"));
  }
}

async function mirror(page, kit) {
  const { shows, submit, inspect, plain, viewer } = kit;
  await shows(page, "/topics", 'read-only: mirror "old"');
  await inspect(page, "topics-mirrored");
  await shows(page, "/topic/messages?name=legacy", 'read-only while mirror "old" copies it');
  assert.equal(await page.getByRole("button", { name: "Produce" }).count(), 0);
  await page.goto("/topic?name=legacy");
  await inspect(page, "topic-mirrored");

  await follow(page, "old");
  await follow(page, "Pause");
  assert.match(await page.innerText("#lead"), /Mirror old will stop copying 1 topic\./);
  await assertDenied(page, kit, "Alter");
  await shows(viewer, "/mirrors?mirror=old", "MIRRORING");
  assert.equal(await viewer.locator("#tabs").count(), 0);
  await inspect(page, "pause-plan");
  await submit(page, "Pause mirror");
  await said(page, "good", /^Mirror old is paused\.$/);
  assert.equal(await page.innerText("#tiles .pill"), "PAUSED");
  await inspect(page, "pause-done");

  await follow(page, "Resume");
  await said(page, "warn", /topic settings that delete records/);
  assert.match(await page.innerText("#pending_deletions"), /retention\.ms/);
  await assertDenied(page, kit, "Alter");
  await inspect(page, "resume-plan");
  await plain.goto(page.url());
  await submit(plain, "Resume mirror");
  assert.equal(await plain.innerText("#tiles .pill"), "MIRRORING");
}

async function backUpAndRestore(page, kit) {
  const { shows, submit, inspect, hostile, admin, producer, viewer } = kit;
  await admin.createTopics({ topics: [{ topic: "ledger", numPartitions: 1 }] });
  await producer.send({ topic: "ledger", messages: [{ value: "before the backup" }] });
  await shows(viewer, "/backups", "Last good backup");
  assert.equal(await viewer.locator("#tabs").count(), 0);
  await page.goto("/backups");
  await follow(page, "Back up now");
  await assertDenied(page, kit, "Alter");
  await inspect(page, "backup-plan");
  await page.getByLabel("Keep this backup").check();
  await submit(page, "Start backup");
  // On a busy machine the form does not wait for the end. The test's setup has kept one backup.
  assert.match(await page.innerText("main > .note"), /^(Backup \S+ is complete|The backup has started)/);
  await inspect(page, "backup-done");
  for (const end = Date.now() + 60000; (await page.locator("#points td:text-is('never')").count()) < 2; ) {
    assert(Date.now() < end, await page.innerText("main"));
    await page.goto("/backups");
  }

  await follow(page, "Restore a topic");
  await inspect(page, "restore-form");
  await page.getByLabel("Topic to restore").fill("ledger");
  await submit(page, "Preview", { as: "ledger-restored" });
  assert.match(await page.innerText("#lead"), /The topic ledger will be restored as ledger-restored/);
  await assertDenied(page, kit, "Alter");
  assert(!(await admin.listTopics()).includes("ledger-restored"));
  await inspect(page, "restore-plan");
  await submit(page, "Start restore");
  assert.match(await page.innerText("main > .note"), /was restored as ledger-restored|has started/);
  await inspect(page, "restore-done");
  await shows(page, "/topic/messages?name=ledger-restored", "before the backup");
  const answer = await page.request.get(`/backups/restore?topic=ledger&as=${encodeURIComponent(hostile[0])}`);
  assert.equal(answer.status(), 400);
  assert.doesNotMatch(await answer.text(), /<script>alert/);
}

async function skip(page, kit) {
  const { shows, submit, inspect, hostile, admin, kafka } = kit;
  const groupId = hostile[1];
  const committed = async () =>
    (await admin.fetchOffsets({ groupId, topics: ["hostile"] }))[0].partitions.find((p) => p.partition === 0).offset;
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topic: "hostile" });
  await consumer.run({ autoCommit: false, eachMessage: async () => {} });
  await consumer.commitOffsets([{ topic: "hostile", partition: 0, offset: "0" }]);
  await page.goto("/groups");
  await follow(page, groupId);
  await follow(page, "Skip a record");
  await submit(page, "Preview", { topic: ["hostile"], partition: "0" });
  await shows(page, page.url(), "will skip the record at offset 0", hostile[0], "The group has 1 member");
  await shows(page, page.url(), "Skip while running", "In-flight records may be processed again");
  await inspect(page, "skip-members");

  await consumer.disconnect();
  await shows(page, page.url(), "Skip this record");
  await assertDenied(page, kit, "Read");
  assert.equal(await committed(), "0");
  assert.equal(await page.locator("#record ~ .opened").count(), 1); // the record comes before the button
  await inspect(page, "skip-plan");
  await submit(page, "Skip this record");
  await said(page, "good", /offset 0 in partition 0 of hostile was skipped/);
  assert.equal(await committed(), "1");
  await inspect(page, "skip-done");
}

async function topicDefaults(page, { inspect }) {
  await page.goto("/topics");
  await page.getByRole("button", { name: "Create topic" }).click();
  const fields = page.locator("dialog[open] [placeholder*=default]");
  const hints = await fields.evaluateAll((all) => all.map((f) => f.placeholder));
  assert.deepEqual(hints, ["7 days (default)", "4 (default)", "1 (default)", "default"]);
  await inspect(page, "create-topic");
}

module.exports = async (page, kit) => {
  await allowViewer(kit);
  for (const step of [mirror, backUpAndRestore, skip, topicDefaults]) await step(page, kit);
};
