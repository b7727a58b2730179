package dirstate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

func FuzzStartRecord(f *testing.F) {
	r := StartupRecord{
		files.MetaProperties{Version: 1, ClusterID: "c", NodeID: 1, DirectoryID: uuid.UUID{1}},
		uuid.UUID{2},
		"boot",
		map[string]uuid.UUID{"/a": {1}},
		[]uuid.UUID{{3}},
		true, nil,
	}
	f.Add(string(r.encode()))
	f.Fuzz(func(t *testing.T, s string) {
		for _, b := range [][]byte{[]byte(s), withChecksum(s), withChecksum(strings.TrimSuffix(s, "x"))} {
			if got, err := parseStartRecord(b); err == nil {
				if back, err := parseStartRecord(got.encode()); err != nil || fmt.Sprint(back) != fmt.Sprint(got) {
					t.Fatalf("%v comes back as %v: %v", got, back, err)
				}
			}
		}
	})
}

func FuzzShutdownRecord(f *testing.F) {
	r := shutdownRecord{uuid.UUID{2}, "boot", 7, map[files.TopicPartition]ClosedLog{{Topic: "orders", Partition: 0}: {
		uuid.UUID{3},
		commitlog.ShutdownState{Start: 0, End: 10, HighWatermark: 9, Stable: -1, Epoch: 4, Size: 999},
	}}}
	f.Add(string(r.encode()))
	f.Fuzz(func(t *testing.T, s string) {
		for _, b := range [][]byte{[]byte(s), withChecksum(s)} {
			if got, err := parseShutdownRecord(b); err == nil {
				if back, err := parseShutdownRecord(got.encode()); err != nil || fmt.Sprint(back) != fmt.Sprint(got) {
					t.Fatalf("%v comes back as %v: %v", got, back, err)
				}
			}
		}
	})
}

func FuzzManifest(f *testing.F) {
	entry := ManifestEntry{files.TopicPartition{Topic: "orders", Partition: 0}, uuid.UUID{1}, RecoveryFlags{Tracked: true}}
	text, _ := verifyChecksum(PartitionManifest{Logs: []ManifestEntry{entry}}.Encode())
	f.Add(text)
	f.Fuzz(func(t *testing.T, text string) {
		m, err := parseManifest(withChecksum(text))
		if err != nil {
			return
		}
		if again, err := parseManifest(m.Encode()); err != nil || again.Runs != m.Runs || !slices.Equal(again.Logs, m.Logs) {
			t.Errorf("%+v becomes %+v, %v", m, again, err)
		}
	})
}
