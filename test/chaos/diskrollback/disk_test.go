package diskrollback

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/test/internal/check"
)

// diskState is a broker's data at one moment.
type diskState struct {
	diskLogs
	path    string        // of a snapshot
	at      time.Duration // shortly before that moment
	changes int           // scenario.changes at that moment
}

// diskLogs is what the segment files of a broker hold.
type diskLogs struct {
	replicas    map[check.Partition][]storedBatch
	quarantined map[int64]bool // the values in stray logs that wait for the operator
}

// storedBatch is a batch: a marker, or the one record that the producers put into a batch.
type storedBatch struct {
	offset      int64
	leaderEpoch int32
	producer    producerIdentity
	value       int64 // 0 for a marker
	commit      bool
}

type producerIdentity struct {
	id    int64
	epoch int16
}

func readLogs(t *testing.T, data string) diskLogs {
	l := diskLogs{replicas: map[check.Partition][]storedBatch{}, quarantined: map[int64]bool{}}
	segments, err := filepath.Glob(filepath.Join(data, "log", "[a-z]*-*", "*.log"))
	must(t, err)
	for _, path := range segments {
		dir := filepath.Dir(path)
		if !strings.Contains(filepath.Base(dir), ".") {
			name := files.PartitionOfDir(dir)
			p := check.Partition{Topic: name.Topic, Index: name.Partition}
			l.replicas[p] = append(l.replicas[p], readSegment(t, path)...)
		} else if _, err := os.Stat(filepath.Join(dir, "karst.keep")); err == nil {
			for _, b := range readSegment(t, path) {
				l.quarantined[b.value] = true
			}
		}
	}
	return l
}

// readSegment reads up to the first batch that is incomplete or corrupt.
func readSegment(t *testing.T, path string) (batches []storedBatch) {
	rest, err := os.ReadFile(path)
	must(t, err)
	records := batch.NewReader(1 << 20)
	defer records.Close()
	for {
		var b batch.Batch
		if b, rest, err = batch.SplitFirst(rest); err != nil || b.Check() != nil {
			return batches
		}
		s := storedBatch{offset: b.BaseOffset(), leaderEpoch: b.LeaderEpoch()}
		s.producer = producerIdentity{b.ProducerID(), b.ProducerEpoch()}
		must(t, records.Reset(b))
		if b.Control() {
			kind, _, err := batch.ParseControl(b)
			must(t, err)
			s.commit = kind == batch.ControlCommit
		} else if records.Next() {
			s.value, err = check.DecodePayload(records.Record().Value)
			must(t, err)
		}
		batches = append(batches, s)
	}
}

// hasCommitMarker reports whether the first batch's transaction is committed by a later batch.
func hasCommitMarker(batches []storedBatch) bool {
	for _, b := range batches {
		if b.value == 0 && b.producer.id == batches[0].producer.id {
			return b.commit
		}
	}
	return false
}
