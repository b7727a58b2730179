package plan

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A restore keeps the guarantees of the old brokers' defaults or warns about them, and its extended
// retention stays until a user resets it.
func TestOldBrokerDefaultsAreKeptOrReported(t *testing.T) {
	backup := backupWith(t, 0, 10, map[string]string{"cleanup.policy": "compact"})
	backup.Defaults = map[string]string{
		"karst.durability": "fsync", "max.compaction.lag.ms": "86400000", "segment.ms": "604800000",
	}
	in := Input{Source: SourceBackups{Base: backup}, Request: kctlmsg.RestoreRequest{Topic: "orders"}}
	in.View.StaticConfig = map[string]string{"karst.durability": "cache"}
	im, p := restored(t, in)
	got := maps.Clone(im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: "orders"}))
	delete(got, "karst.backup")
	deadline := config.StoredValue{Value: "86400000", Origin: config.OriginInherited}.Text()
	if !maps.Equal(got, map[string]string{"cleanup.policy": "compact", "max.compaction.lag.ms": deadline}) {
		t.Errorf("restored with %q", got)
	}
	if !slices.ContainsFunc(p.Begin.Restore.Notes, func(n metadata.RestoreNote) bool {
		return strings.Contains(n.Text, "karst.durability=fsync")
	}) {
		t.Errorf("the warnings are %v", p.Begin.Restore.Notes)
	}
}

func TestSecondRestoreRemembersTheOriginalRetention(t *testing.T) {
	for before, set := range map[string]map[string]string{"": {}, "5": {retentionMs: "5"}} {
		raiseLimit(set, retentionMs, 60)
		raiseLimit(set, retentionMs, 70)
		want := config.StoredValue{Value: "70", Origin: config.OriginRetentionRaisedByRestore, Before: before}
		if got := config.ParseStoredValue(set[retentionMs]); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
