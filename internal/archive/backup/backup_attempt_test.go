package backup

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/txn"
)

func endOf(p *archive.Backup, id metadata.PartitionID) int64 {
	c, _ := p.PartitionRange(id)
	return c.End
}

// Before each call to a leader, the test writes a record and commits a group's offset for it.
func TestBackupHasNoGroupOffsetAheadOfItsRecords(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.onStep(func(_ context.Context, to metadata.BrokerID, _ int32) error {
			if to == 2 {
				time.Sleep(time.Millisecond) // broker 3 executes its step first
				r.write(data, false)
				r.write(groups, false)
			}
			return nil
		})
		p, _ := r.backUp()
		if offsets, records := endOf(p, groups), endOf(p, data); p.Partial || offsets == 0 || offsets > records {
			t.Errorf("the point has %d offsets for %d records; partial: %v", offsets, records, p.Partial)
		}
		r.wantUploadsResumed()
	})
}

func TestTxnCommitWaitsWhileEndOffsetsAreChosen(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		commit, passed := r.begin(), make(chan struct{})
		r.once(3, stepOthers, func() {
			propose := func(context.Context, []metadata.Command) []error {
				r.apply(commit)
				close(passed)
				return nil
			}
			go r.controller().o.Gate.Propose(r.t.Context(), []metadata.Command{commit}, propose)
			time.Sleep(time.Millisecond)
		})
		began := time.Now()
		p, _ := r.backUp()
		<-passed
		if x, _ := p.Image.Txn("x"); p.Partial || x.State != metadata.TxnOngoing || time.Since(began) > time.Millisecond {
			t.Errorf("the point has the transaction as %v after %v; partial: %v", x.State, time.Since(began), p.Partial)
		}
	})
}

// Each of these events disturbs the first attempt at a backup, during or after the step that
// chooses the offset in "t". A record is written with the event, and a backup from that attempt
// would be missing it.
//
// The attempt is repeated if a transaction ended or a leader changed during it.
func TestBackupIsRetriedAfterTxnEndOrLeaderChange(t *testing.T) {
	for name, happen := range map[string]func(*testCluster, metadata.Command) error{
		"a deposed controller commits": func(r *testCluster, commit metadata.Command) error { return r.propose(commit) },
		"a leader fails":               func(*testCluster, metadata.Command) error { return errors.New("refused") },
		"a leader changes": func(r *testCluster, _ metadata.Command) error {
			return r.propose(metadata.AdoptArchives{Generation: 1, Entries: []metadata.ImportedArchivePointer{{PartitionID: data}}})
		},
		"a partition is added": func(r *testCluster, _ metadata.Command) error {
			return r.propose(metadata.CreatePartitions{ID: data.Topic, Count: 1, New: [][]metadata.BrokerID{{3}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(r *testCluster) {
				commit := r.begin()
				var happened atomic.Bool
				r.onStep(func(_ context.Context, to metadata.BrokerID, step int32) error {
					if to != 2 || step != stepOthers || happened.Swap(true) {
						return nil
					}
					time.Sleep(time.Millisecond)
					r.write(data, false)
					return happen(r, commit)
				})
				if p, _ := r.backUp(); p.Partial || endOf(p, data) != 2 || len(r.backups()) != 1 {
					t.Errorf("the point has the cuts %+v, and the store %d points", p.Ranges, len(r.backups()))
				}
				r.wantUploadsResumed()
			})
		})
	}
}

func TestTopicDeletedDuringBackupIsOmitted(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.write(data, false)
		r.once(3, stepOthers, func() { r.apply(metadata.DeleteTopic{ID: data.Topic}) })
		if p, _ := r.backUp(); p.Partial || len(p.Ranges) != 1 || p.Topics != 0 {
			t.Errorf("the point is %+v with the cuts %+v", p.BackupHeader, p.Ranges)
		}
	})
}

// The metadata shows the transaction as complete. So if its marker were missing from the backup, a
// restore would abort its records.
func TestNoEndOffsetIsChosenWhileTxnMarkerIsLost(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.apply(r.begin())
		r.apply(metadata.CompleteTxn{ID: "x", Revision: r.txn().Revision})
		p, a := r.backUp()
		if !p.Partial || !strings.Contains(fmt.Sprint(a.Backup.Lagging), "t-0 is not fully backed up: a transaction's commit") {
			t.Errorf("got %+v", a.Backup)
		}
		d := metadata.UnsyncedTxnsOf(r.image()).Decisions("x", metadata.TxnPartition(data))[0]
		_, err := r.partition(data).AppendTxnMarker(txn.MarkerBatch(d, 1, 0), replica.TxnMarkerOptions{Epoch: -1, Now: time.Now()})
		r.must(err)
		if p, _ := r.backUp(); p.Partial || endOf(p, data) != 2 {
			t.Errorf("with the marker, the cuts are %+v", p.Ranges)
		}
	})
}

func TestRecordsDeletedBeforeUploadMakeBackupPartial(t *testing.T) {
	for retention, partial := range map[string]bool{"-1": true, "1000000": false} {
		inBubble(t, func(r *testCluster) {
			r.write(data, false)
			r.write(data, false)
			r.brokers[3].purgeTo.Store(1)
			if p, _ := r.backUp(); p.Partial != partial {
				t.Errorf("with a retention of %s, the cuts are %+v", retention, p.Ranges)
			}
		}, "log.retention.ms", retention)
	}
}

func TestDeleteRecordsWaitsForBackupUploadUpToALimit(t *testing.T) {
	for upload, partial := range map[time.Duration]bool{0: false, maxDeletionDelay + time.Second: true} {
		inBubble(t, func(r *testCluster) {
			r.write(data, false)
			r.write(data, false)
			b := r.brokers[3]
			r.onStep(func(_ context.Context, to metadata.BrokerID, step int32) error {
				purge := func() { b.purgeTo.Store(1) }
				if to == 3 && step == stepUpload {
					if !b.DelayDeleteRecords(r.partition(data), purge) {
						purge()
					}
				}
				return nil
			})
			b.uploadTime.Store(int64(upload))
			if p, _ := r.backUp(); p.Partial != partial || b.purgeTo.Load() != 1 {
				t.Errorf("with an upload of %v, the cuts are %+v, and the start is %d", upload, p.Ranges, b.purgeTo.Load())
			}
			if b.DelayDeleteRecords(r.partition(data), nil) {
				t.Error("a deletion waits for a cut that is over")
			}
		}, "log.retention.ms", "-1")
	}
}

func TestUnresponsiveLeaderDoesNotBlockBackupAndIsReported(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.write(data, false)
		good, _ := r.backUp()
		r.write(data, false)
		r.write(groups, false)
		r.onStep(func(ctx context.Context, to metadata.BrokerID, step int32) error {
			if to == 3 && step > stepBegin {
				began := time.Now()
				r.controller().o.Gate.Propose(r.t.Context(), []metadata.Command{metadata.CompleteTxn{}},
					func(context.Context, []metadata.Command) []error { return nil })
				if time.Since(began) > maxTxnHold {
					t.Errorf("a transaction was held for %v", time.Since(began))
				}
				<-ctx.Done()
			}
			return nil
		})
		p, a := r.backUp()
		if !p.Partial || endOf(p, data) != 1 || !strings.Contains(fmt.Sprint(a.Backup.Lagging), "t-0 is not fully backed up: broker 3") {
			t.Errorf("got %+v with the cuts %+v", a.Backup, p.Ranges)
		}
		time.Sleep(lease)
		r.wantUploadsResumed()
		for _, id := range []metadata.BrokerID{1, 2} {
			r.elect(id)
			if s := r.controller().Status(); s.LastGood != archive.FormatObjectName(good.Name) || len(s.Failed) == 0 {
				t.Errorf("controller %d has the status %+v", id, s)
			}
		}
	})
}

func TestBackupToleratesControllerChangeAtEachStep(t *testing.T) {
	for step := int32(stepBacklog); step <= stepUpload; step++ {
		inBubble(t, func(r *testCluster) {
			r.write(data, false)
			r.once(3, step, func() {
				r.depose(2)
				time.Sleep(time.Millisecond)
			})
			if _, err := r.create(false); !errors.As(err, new(*quorum.NotLeaderError)) || len(r.backups()) > 0 {
				t.Errorf("step %d: the deposed controller answered %v, and wrote %d points", step, err, len(r.backups()))
			}
			if r.brokers[1].o.Gate.enter() != nil {
				t.Errorf("step %d: its gate is still closed", step)
			}
			if p, _ := r.backUp(); p.Partial || endOf(p, data) != 1 {
				t.Errorf("step %d: its successor cut %+v", step, p.Ranges)
			}
			r.wantUploadsResumed()
		})
	}
}

func TestBackupCoversOnlyEnabledAndFullyRestoredTopics(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		one, restored := [][]metadata.BrokerID{{3}}, uuid.UUID{4}
		r.apply(metadata.CreateTopic{
			ID: uuid.UUID{3}, Name: "off", Partitions: one, Configs: map[string]string{"karst.backup": "false"},
		})
		r.apply(metadata.AlterRestore{
			Restore: metadata.Restore{ID: "r", Topics: []metadata.RestoredTopic{{Name: "half", ID: restored}}},
			With:    []metadata.Command{metadata.CreateTopic{ID: restored, Name: "half", Partitions: one}},
		})
		if p, _ := r.backUp(); p.Partial || len(p.Ranges) != 2 || p.Defaults["retention.ms"] != "3600000" {
			t.Errorf("the point has the cuts %+v and a retention of %s", p.Ranges, p.Defaults["retention.ms"])
		}
		whole := *metadata.RestoreOf(r.image())
		whole.WholeCluster = true
		r.apply(metadata.AlterRestore{Restore: whole})
		if _, err := r.create(false); !errors.As(err, new(*archive.RejectedError)) {
			t.Errorf("while the cluster is restored, got %v", err)
		}
	}, "log.retention.hours", "1")
}
