package diskrollback

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/workload"
)

// checker holds the data against which a scenario is checked.
type checker struct {
	*scenario
	history check.History
	writes  map[int64]check.Write // by value
	txns    map[int64]check.Txn
	disks   []diskLogs // as they are now
}

func (s *scenario) checkOutcome() {
	v := checker{scenario: s, writes: map[int64]check.Write{}, txns: map[int64]check.Txn{}}
	v.history = s.History()
	v.history.Final = s.ReadTopics(s.awaitInSync().Names()...)
	for _, w := range v.history.Writes {
		v.writes[w.Value] = w
	}
	for _, x := range v.history.Txns {
		v.txns[x.ID] = x
	}
	for _, b := range s.Brokers {
		v.disks = append(v.disks, readLogs(s.t, b.Data))
	}
	v.checkNewRecordsReadOnce()
	v.checkReplicasEqual()
	v.checkNoIDOrEpochReused()
	inStrayLogs, settingLost := v.checkOldRecordsServedOrQuarantined(), v.settingRolledBack()
	s.logf("%d records were sent, %d are only kept aside; a setting went back: %t", len(v.writes), inStrayLogs, settingLost)
	if s.t.Failed() {
		return
	}
	if inStrayLogs > 0 || settingLost || s.recovered || len(s.failedStarts) > 0 {
		s.AwaitFinding("records-lost")
	}
	s.AwaitHealth()
}

// acknowledged returns when the producer learned that a record was stored, or that its transaction
// was committed.
func (v *checker) acknowledged(w check.Write) (at time.Duration, ok bool) {
	if w.Txn != 0 {
		x := v.txns[w.Txn]
		return x.Complete, x.Commit && x.Outcome == check.OutcomeOK
	}
	return w.Complete, w.Outcome == check.OutcomeOK
}

// checkNewRecordsReadOnce checks the records that were acknowledged after the restart. It also
// checks that no record of any age is duplicated, or read although it was aborted.
func (v *checker) checkNewRecordsReadOnce() {
	old := func(w check.Write) bool {
		at, ok := v.acknowledged(w)
		return w.Invoke < v.restarted && (!ok || at < v.restarted)
	}
	afterwards := v.history
	afterwards.Writes = slices.DeleteFunc(slices.Clone(afterwards.Writes), old)
	workload.ReportAnomalies(v.t, slices.Concat(
		check.Durability(v.history, check.DurabilityOptions{MayLose: old}),
		check.Order(v.history),
		check.AnomaliesOfKind(check.Transactions(v.history), check.AnomalyAbortedRead),
		check.AnomaliesOfKind(check.Transactions(afterwards), check.AnomalyPartialTransaction),
	))
}

// checkReplicasEqual compares the replicas' files, at least as far as the consumer has read. Beyond
// that offset, a marker may still be in flight.
func (v *checker) checkReplicasEqual() {
	for p, read := range v.history.Final {
		for i, d := range v.disks {
			j := (i + 1) % len(v.disks)
			mine, other := d.replicas[p], v.disks[j].replicas[p]
			if last := read[len(read)-1].Offset; int64(len(mine)) <= last {
				v.t.Errorf("%s: broker %d is in sync without offset %d", p, i+1, last)
			}
			for k := range min(len(mine), len(other)) {
				if mine[k] != other[k] {
					v.t.Errorf("%s: broker %d has %+v, and broker %d has %+v", p, i+1, mine[k], j+1, other[k])
					break
				}
			}
		}
	}
}

// checkNoIDOrEpochReused checks that new batches use no leader epoch, and no producer id and epoch,
// of any batch that was ever written. After a restart without `cluster recover`, the cluster can
// only know the batches on the disks of the brokers that started.
func (v *checker) checkNoIDOrEpochReused() {
	known := v.past
	if !v.recovered {
		present := maps.Clone(v.returned)
		for _, b := range v.failedStarts {
			delete(present, b)
		}
		known = slices.Collect(maps.Values(present))
	}
	type leadership struct {
		partition check.Partition
		epoch     int32
	}
	led, owners := map[leadership]bool{}, map[producerIdentity]int{}
	for _, d := range known {
		for p, batches := range d.replicas {
			for _, b := range batches {
				led[leadership{p, b.leaderEpoch}] = true
				if b.value != 0 {
					owners[b.producer] = v.writes[b.value].Process
				}
			}
		}
	}
	for p, batches := range v.disks[0].replicas {
		for _, b := range batches {
			w := v.writes[b.value]
			if w.Invoke < v.restarted {
				continue
			}
			if l := (leadership{p, b.leaderEpoch}); led[l] {
				v.t.Errorf("%s: the leader epoch of %+v was used before", p, b)
				delete(led, l)
			}
			if owner, used := owners[b.producer]; used && owner != w.Process {
				v.t.Errorf("%s: producer %d wrote %+v with the id and epoch of producer %d", p, w.Process, b, owner)
			}
			owners[b.producer] = w.Process
		}
	}
}

// checkOldRecordsServedOrQuarantined looks for each record that a returned disk has, with its
// commit marker if it needs one, and that was acknowledged before that disk's snapshot. It returns
// how many of these records are on disk but not visible to consumers.
func (v *checker) checkOldRecordsServedOrQuarantined() (inStrayLogs int) {
	settled := map[int64]bool{}
	for _, entries := range v.history.Final {
		for _, e := range entries {
			settled[e.Value] = true
		}
	}
	for broker, d := range v.returned {
		for p, batches := range d.replicas {
			for i, b := range batches {
				w := v.writes[b.value]
				at, ok := v.acknowledged(w)
				if settled[b.value] || !ok || at > d.at || w.Txn != 0 && !hasCommitMarker(batches[i:]) {
					continue
				}
				settled[b.value] = true
				// A transaction whose marker returned too late is aborted, and its records stay in
				// the log.
				keeps := func(l diskLogs) bool {
					return l.quarantined[b.value] || w.Txn != 0 && slices.Contains(l.replicas[p], b)
				}
				if slices.ContainsFunc(v.disks, keeps) {
					inStrayLogs++
				} else {
					v.t.Errorf("%s: broker %d came back with %+v, which is neither served nor kept", p, v.id(broker), b)
				}
			}
		}
	}
	return inStrayLogs
}

// settingRolledBack reports whether a returned disk has a later value of the topic's setting than
// the cluster.
func (v *checker) settingRolledBack() bool {
	admin := kadm.NewClient(v.Client())
	defer admin.Close()
	described, err := admin.DescribeTopicConfigs(v.t.Context(), topic)
	must(v.t, err)
	must(v.t, described[0].Err)
	settings := described[0].Configs
	i := slices.IndexFunc(settings, func(c kadm.Config) bool { return c.Key == "retention.ms" })
	retention, err := strconv.Atoi(settings[i].MaybeValue())
	must(v.t, err)
	for _, d := range v.returned {
		if retention < firstRetention+d.changes {
			return true
		}
	}
	return false
}
