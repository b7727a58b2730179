package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestEncryptionIsReportedPerBroker(t *testing.T) {
	a := ArchiveReports{
		{Broker: 4, Store: "s", Encrypts: new(true)},
		{Broker: 1, Store: "s", Encrypts: new(true)},
		{Broker: 2, Store: "s", Encrypts: new(false)},
		{Broker: 5},
	}
	const want = "new objects encrypted: no, karst.store.key is not set (broker 2); yes (brokers 1,4)"
	if got := a.EncryptionText(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestEncryptionKeyIsUnneededOnlyIfAllObjectsAreCounted(t *testing.T) {
	e := &kctlmsg.EncryptionStatus{Keys: map[string]kctlmsg.ObjectCount{"new": {Objects: 1}}}
	a := ArchiveReports{
		{Broker: 1, Keys: []string{"new", "old"}, Backups: &kctlmsg.BackupStatus{Encryption: e}},
		{Broker: 2, Keys: []string{"old"}},
		{Broker: 3, Encrypts: new(true)},
	}
	expectText := func(want string) {
		t.Helper()
		if got := strings.Join(a.DescribeEncryptionKeys(), "\n"); !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}
	expectText("unknown")
	e.CountedMs = 1
	expectText("MISSING on broker 2; encrypts new objects on broker 1")
	expectText("key old: needed by no objects; encrypts new objects on broker 2; at position 2 in karst.store.key on broker 1")
	e.Unknown.Objects = 1
	expectText("key old: may be needed")
}
