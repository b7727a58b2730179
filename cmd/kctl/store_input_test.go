package main

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestNoTimeIsMisreadByACommandThatDeletesOrRestores(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "today", 2)
	for _, command := range []string{"topic trim t -y --before ", "backup restore --topic t --as u --at "} {
		w.expect(command+"20240101000000", exit.Usage, "looks like a date.*2024-01-01T00:00:00Z")
		w.expect(command+"2262-10-01", exit.Usage, "interpreted as 2262-10-01T00:00:00Z.*future")
	}
	w.expect("consume t --exit -s @20240101", exit.Usage, "looks like a date")
	w.expect("topic trim t -y --before 2024-01-01T01:00+01:00", 0, "--before is 2024-01-01T00:00:00.000Z", "unchanged")
	w.expect("topic trim t -y --before 1709644029", 0, "--before is 1970-01-20T", "not seconds")
	w.assertRecordCount("t", 2)
}

func TestObjectStoreReportsEncryptionAndStoresNoSecret(t *testing.T) {
	testkit.SlowParallel(t)
	dir := t.TempDir()
	w := startSingleBroker(t, append(withStore(inDirectory(dir)), karsttest.Setting("karst.store.key", ""))...)
	w.expect("topic create t", 0)
	w.expect("config set broker 1 listener.name.plaintext.ssl.key.password=hunter2", 0)
	w.backUp()
	w.waitUntil("the store is claimed", func() bool {
		_, _, status := execute(t, "", w.argv("store status")...)
		return status == 0
	})
	w.expect("store status", 0, "new objects encrypted: no")
	w.expect("config get broker 1 karst.store.key", 0, `karst.store.key +"" +static`)
	w.expect("config get broker 1 karst.mirror.key", 0, `karst.mirror.key +\(null\) +default`)
	out, _, _ := execute(t, "", w.argv("doctor --only setting-outdated")...)
	if !strings.Contains(out, "karst.store.key") {
		t.Errorf("the doctor does not name the empty key: %s", out)
	}

	key := karsttest.Setting("karst.store.key", strings.Repeat("01", 32))
	w = startSingleBroker(t, append(withStore(inDirectory(t.TempDir())), key)...)
	w.waitUntil("the store is claimed", func() bool {
		_, _, status := execute(t, "", w.argv("store status")...)
		return status == 0
	})
	w.expect("store status", 0, "new objects encrypted: yes")
	w.expect("config get broker 1 karst.store.key", 0, `karst.store.key +\(hidden\) +static`)
	w.expect("backup restore --dry-run --at now --from file://"+dir, 0, `--at is \d{4}-`,
		"no secret settings.*listener.name.plaintext.ssl.key.password of broker 1")
}

func TestStoreStatusShowsErasureDeadline(t *testing.T) {
	testkit.SlowParallel(t)
	w := startSingleBroker(t, withStore(inDirectory(t.TempDir()))...)
	w.expect("topic create lagged -c cleanup.policy=compact -c max.compaction.lag.ms=2h", 0)
	w.expect("topic create table -c cleanup.policy=compact", 0)
	w.expect("topic create log", 0)
	w.backUp()
	w.expect("store status", 0, `ERASED WITHIN\n`, `lagged .* 2h\n`, `table .* 7d\n`, `log .* -\n`)
}
