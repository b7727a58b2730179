package kafkaimport

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/kafkaimport/kraft"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/producer"
)

// LastRun describes the broker's last registered run.
type LastRun struct {
	SameDisks bool // a previous run exists, and had the same log directories
	Clean     bool // the previous run shut down cleanly
	// NextProducerID is the cluster's producer id counter before this run's registration took a
	// block of ids.
	NextProducerID int64
}

// FinishImport advances the producer id counter far above every id in the local logs. A new
// producer with such an id would have its batches mistaken for retries, which are acknowledged
// without being written. FinishImport runs at every startup, because an earlier release may have
// done the import, or the metadata may be older than the logs. The broker must be registered and
// its logs recovered.
//
// The result reports whether RemoveImportedTxnIDs has work to do.
func (o Options) FinishImport(ctx context.Context, c *cluster.Cluster, dirs *storage.Dirs, last LastRun) (bool, error) {
	before := o.loadState()
	s, counter := before, last.NextProducerID
	s.Unfinished = ""
	if !s.found || !last.SameDisks || !last.Clean { // otherwise the logs hold no new ids, and stay unloaded
		known := counter
		if !s.found && last.SameDisks {
			known = o.inspectEarlierImport(&s, c.ControllerView(), dirs.LogsFoundAtStartup(), counter)
		}
		if known = raiseAboveLoggedIDs(known, dirs); known > counter {
			s.NextProducerID = max(s.NextProducerID, known+cluster.ProducerIDGap)
		}
	}
	if !s.found || s.NextProducerID != before.NextProducerID || before.Unfinished != "" {
		if err := o.saveState(s); err != nil { // on a full disk the broker must still start
			o.Logger.Warn("cannot save the import state; the import will be checked again at the next startup",
				"err", err)
		}
	}
	if s.NextProducerID > counter {
		o.Logger.Info("skipping producer ids that may already appear in the logs", "from", counter, "to", s.NextProducerID)
		if err := cluster.SkipProducerIDs(ctx, c.Member, s.NextProducerID); err != nil {
			return false, fmt.Errorf("failed to skip producer ids that Kafka may have used: %w", err)
		}
	}
	return s.ReleaseTxns, nil
}

// raiseAboveLoggedIDs returns next, raised above the producer ids in the open logs.
func raiseAboveLoggedIDs(next int64, dirs *storage.Dirs) int64 {
	var ids []int64
	for _, f := range dirs.LogsFoundAtStartup() {
		if l, ok := dirs.Get(f.TopicPartition); ok {
			for _, info := range l.Producers() {
				if info.ID >= next {
					ids = append(ids, info.ID)
				}
			}
		}
	}
	slices.Sort(ids)
	return raiseAboveIDs(next, ids...)
}

// inspectEarlierImport finds the local topics that an earlier release of Karst imported, and notes
// those that were imported without their cleanup and retention settings. It changes no setting.
// next is the cluster's producer id counter. If the earlier release left that counter close to
// Kafka's, the result is a value above both. Otherwise the result is next.
func (o Options) inspectEarlierImport(s *importState, v controller.View, logs []storage.StartupLog, next int64) int64 {
	var kafka *kraft.State
	if dir, found := findInDirs(o.FS, o.dirs(), kraft.DirName); found && len(logs) > 0 {
		kafka, _ = kraft.Read(o.FS, dir) // without it, no policy is known
	}
	imported := false
	for i, l := range logs {
		t, ok := v.Image.Topic(l.Topic)
		if !ok || i > 0 && logs[i-1].Topic == l.Topic {
			continue
		}
		listed := kafka != nil && kafka.Topics[t.ID] == t.Name
		if !listed && !beganAtLaterEpoch(t) && !o.hasKafkaSnapshot(l) {
			continue
		}
		imported = true
		has := v.ConfigLayers()
		has.Topic = v.Image.Configs(topicResource(t.Name))
		if listed {
			if had := kafkaLayers(kafka, o, t.Name); policyKnown(had, false) && samePolicy(had, has) {
				continue
			}
		}
		if !metadata.IsInternal(t.Name) {
			s.UnknownPolicy = append(s.UnknownPolicy, t.ID.String())
		}
	}
	if !imported || next >= cluster.ProducerIDGap {
		return next
	}
	if kafka != nil {
		next = raiseAboveIDs(next, kafka.NextProducerID)
	}
	return next + 1
}

// beganAtLaterEpoch reports whether a topic was created with a leader epoch above 0, which only an
// import does. Every later leader change also raises the partition epoch, so the leader epoch stays
// ahead until other changes raise the partition epoch past it. The epoch jump of a cluster recovery
// does not count.
func beganAtLaterEpoch(t *metadata.Topic) bool {
	return slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool {
		return int64(p.LeaderEpoch) > int64(p.PartitionEpoch) && p.LeaderEpoch < metadata.MinRecoveryEpochJump
	})
}

// TopicsWithUnknownRetention lists the topics that were imported without their cleanup and
// retention settings, and for which nobody has set them since.
func (o Options) TopicsWithUnknownRetention(v controller.View) (topics []kctlmsg.UnknownCleanupPolicy) {
	earlier := map[string]bool{}
	for _, id := range o.loadState().UnknownPolicy {
		earlier[id] = true
	}
	l := v.ConfigLayers()
	for t := range v.Image.Topics() {
		l.Topic = v.Image.Configs(topicResource(t.Name))
		if kept := controller.HasUnknownCleanupPolicy(l.Topic); kept || earlier[t.ID.String()] && !hasExplicitRetention(l) {
			topics = append(topics, kctlmsg.UnknownCleanupPolicy{Topic: t.Name, KeepsAll: kept})
		}
	}
	return topics
}

// hasExplicitRetention reports whether a topic's retention time is set at run time, or its cleanup
// policy does not delete by time.
func hasExplicitRetention(l config.Layers) bool {
	policy, _ := l.TopicValue("cleanup.policy")
	retention, _ := l.TopicValue("retention.ms")
	return !strings.Contains(policy.Value, "delete") ||
		retention.Source != config.SourceStatic && retention.Source != config.SourceDefault
}

// hasKafkaSnapshot reports whether a partition's directory has a producer snapshot that Kafka wrote.
func (o Options) hasKafkaSnapshot(l storage.StartupLog) bool {
	dir := filepath.Join(l.Dir, l.TopicPartition.String())
	offsets, _ := inspect.ListBaseOffsets(o.FS, dir, files.SuffixSnapshot) // recovery reports a broken directory
	if len(offsets) == 0 {
		return false
	}
	b, _ := files.ReadIfExists(o.FS, files.SegmentPath(dir, offsets[0], files.SuffixSnapshot))
	_, byKarst, ok := producer.DecodeSnapshot(b, math.MaxInt)
	return ok && !byKarst
}
