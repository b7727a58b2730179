package replica

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// loseRewoundFile removes the marker file in which the broker's only log records its rewinds.
func (s *ingestBroker) loseRewoundFile() {
	s.t.Helper()
	found := s.dirs.LogsFoundAtStartup()[0]
	dir := filepath.Join(found.Dir, found.TopicPartition.String())
	entries, err := s.fs.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "karst.rewound-in-epoch-") {
			if err = s.fs.Remove(filepath.Join(dir, e.Name())); err == nil {
				return
			}
		}
	}
	s.t.Fatalf("no file is removed from %s: %v", dir, err)
}

// restartIn starts the broker again, after changes of the metadata that it has not seen.
func (s *ingestBroker) restartIn(missed ...metadata.Command) {
	s.t.Helper()
	err := s.dirs.Close()
	for _, c := range missed {
		var applyErr error
		s.im, _, applyErr = s.im.Apply(s.im.Index()+1, c)
		err = errors.Join(err, applyErr)
	}
	s.start()
	if err := errors.Join(err, s.Apply(s.t.Context(), s.im, metadata.Delta{})); err != nil {
		s.t.Fatal(err)
	}
}

func (s *ingestBroker) partition() metadata.Partition {
	t, _ := s.im.TopicByID(s.id)
	return t.Partitions[0]
}

func (s *ingestBroker) rewindTo(offset int64) metadata.Command {
	return metadata.AlterIngest{Changes: []metadata.IngestChange{
		{TopicID: s.id, Step: metadata.IngestStepRewind, LeaderEpoch: s.partition().LeaderEpoch, To: offset},
	}}
}

func TestOnlyReplicaKeepsItsRecordsWithoutTheRewoundFile(t *testing.T) {
	for _, history := range []string{"", "rewound", "ended", "rewound, ended"} {
		s := newIngestBroker(t, 1, 1)
		s.mustIngest(0, keyed(t, 0, "k", "v", 0))
		if strings.Contains(history, "rewound") {
			s.apply(s.rewindTo(1))
		}
		s.mustIngest(0, keyed(t, 1, "k", "v", 0))
		if strings.Contains(history, "ended") {
			s.step(metadata.IngestChange{Step: metadata.IngestStepEnd})
			s.step(metadata.IngestChange{Step: metadata.IngestStepClear, LeaderEpoch: s.state(0).Epoch})
		}
		for range 2 { // the second time shows that the file was written again
			s.loseRewoundFile()
			s.restart()
			if got := s.state(0).End; got != 2 {
				t.Fatalf("history %q: the log ends at %d", history, got)
			}
		}
	}
}

func TestLeaderOfAdoptedLogAppliesMissedRewind(t *testing.T) {
	for _, to := range []int64{0, 1} {
		s := newIngestBroker(t, 1, 1)
		s.id = s.topic("adopted", 1, nil)
		s.put("adopted", 0, 1)
		s.put("adopted", 0, 1)
		s.step(metadata.IngestChange{Step: metadata.IngestStepBegin, Ingest: runningIngest})
		s.restartIn(s.rewindTo(to))
		if got := s.get("adopted", 0).log.End(); got != to {
			t.Errorf("after a rewind to %d the log ends at %d", to, got)
		}
	}
}

// newFollowerWithoutRewoundFile returns an in-sync follower that has restarted with one record.
func newFollowerWithoutRewoundFile(t *testing.T) *ingestBroker {
	s := newIngestBroker(t, 1, 2, 1)
	if _, err := s.get("c", 0).log.AppendAsFollower(100, keyed(t, 0, "k", "v", 0)); err != nil {
		t.Fatal(err)
	}
	s.loseRewoundFile()
	s.restartIn()
	if f := s.findFailures(); len(f.unservable) != 1 || len(f.unrewound) > 0 {
		t.Fatalf("the follower does not leave the ISR first: %+v", f)
	}
	return s
}

func TestFollowerWithoutTheRewoundFileQuarantinesItsLog(t *testing.T) {
	s := newFollowerWithoutRewoundFile(t)
	s.apply(s.rewindTo(1)) // it leaves only the leader in the ISR
	for _, p := range s.findFailures().unrewound {
		s.rebuildUnrewoundLog(t.Context(), p)
	}
	if p := s.get("c", 0); p.Offline() || p.log.End() != 0 || !s.dirs.HasPreRebuildLogs() {
		t.Errorf("offline: %t; the log ends at %d; set aside: %v", p.Offline(), p.log.End(), s.StrayLogs())
	}
}

func TestFollowerWithoutTheRewoundFileKeepsItsRecordsIfItIsElected(t *testing.T) {
	s := newFollowerWithoutRewoundFile(t)
	p, m := s.get("c", 0), s.partition()
	self, _ := s.im.Broker(1)
	s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
		TopicID: s.id, LeaderEpoch: m.LeaderEpoch, PartitionEpoch: m.PartitionEpoch,
		Leader: 1, Replicas: m.Replicas, ISR: []metadata.Member{{Broker: 1, Incarnation: self.Incarnation}},
	}}})
	s.reopen(t.Context(), s.findFailures().unopened)
	if got := s.state(0); got.End != 1 || !p.IsRemoved() {
		t.Errorf("the new leader has %+v", got)
	}
}

func TestRewindClearsDifferenceInTruncatedRecords(t *testing.T) {
	for to, differs := range []bool{false, false, true} {
		s := newIngestBroker(t, 1, 1)
		for offset := range int64(3) {
			s.mustIngest(0, keyed(t, offset, "k", "v", 0))
		}
		p := s.get("c", 0)
		p.diagnostics.differs.Store(&DivergentRange{From: 1, To: 3})
		s.apply(s.rewindTo(int64(to)))
		if got := p.DivergentRange(); (got != nil) != differs {
			t.Errorf("after a rewind to %d the difference is %+v", to, got)
		}
	}
}
