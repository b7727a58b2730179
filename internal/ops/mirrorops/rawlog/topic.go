package rawlog

import (
	"context"
	"math"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ClusterPair holds the clients for the two clusters of a mirror. Local is the destination.
type ClusterPair struct {
	Local, Source ops.Client
	// Progress is called with the number of partitions that have been read, by one goroutine at a
	// time.
	Progress func(done, all int)
}

// ProgressCounter returns the function to call when one of n partitions is done.
func (s ClusterPair) ProgressCounter(n int) (oneDone func()) {
	var mu sync.Mutex
	done := 0
	return func() {
		mu.Lock()
		defer mu.Unlock()
		done++
		s.Progress(done, n)
	}
}

// Topic is a mirrored topic in the source cluster and in the local cluster. The two may have
// different numbers of partitions.
type Topic struct {
	kctlmsg.MirrorTopic
	Local, Source                 []*Partition
	LocalSettings, SourceSettings map[string]ops.ConfigRow
}

// CheckSourceClusterID returns an error unless Source is the cluster that the mirror was created
// for.
func (s ClusterPair) CheckSourceClusterID(ctx context.Context, m kctlmsg.Mirror) error {
	return Retry(ctx, s.Source, func(ctx context.Context) error {
		found, err := s.Source.Admin.BrokerMetadata(ctx)
		if err != nil || found.Cluster == m.SourceID {
			return operr.Wrap("the source", err)
		}
		return &operr.Error{
			Kind: operr.KindConflict, Advice: "specify the correct address with --from",
			Text: "the source address belongs to cluster " + found.Cluster + ", but the mirror's source cluster is " +
				m.SourceID,
		}
	})
}

// UnmirroredTopics lists the topics of one cluster that the selection includes but that the mirror does
// not have.
func UnmirroredTopics(ctx context.Context, c ops.Client, mirrored []kctlmsg.MirrorTopic, selected func(string) bool,
) (names []string, err error) {
	has := map[string]bool{}
	for _, t := range mirrored {
		has[t.Name] = true
	}
	err = Retry(ctx, c, func(ctx context.Context) error {
		all, err := c.Topics(ctx, nil, false)
		for _, t := range all {
			if selected(*t.Topic) && !has[*t.Topic] {
				names = append(names, *t.Topic)
			}
		}
		return err
	})
	return names, err
}

// OpenTopic looks up a mirrored topic in both clusters.
func (s ClusterPair) OpenTopic(ctx context.Context, status kctlmsg.MirrorTopic) (t Topic, err error) {
	t.MirrorTopic = status
	if t.Local, t.LocalSettings, err = open(ctx, s.Local, t.Name); err != nil {
		return t, operr.Wrap("the destination", err)
	}
	t.Source, t.SourceSettings, err = open(ctx, s.Source, t.Name)
	return t, operr.Wrap("the source", err)
}

// ConfigValue returns the value of a setting, or "" if there is none.
func ConfigValue(settings map[string]ops.ConfigRow, name string) string {
	if v := settings[name].Value; v != nil {
		return *v
	}
	return ""
}

// Compacted reports whether either side compacts the topic.
func (t Topic) Compacted() bool {
	return strings.Contains(ConfigValue(t.LocalSettings, "cleanup.policy")+ConfigValue(t.SourceSettings, "cleanup.policy"), "compact")
}

// OffsetStillMirroring is the result of MirrorEndOffset while the mirror is running.
const OffsetStillMirroring = math.MaxInt64

// MirrorEndOffset returns the offset at which the mirroring of a partition ended. A failover does
// not record that offset, but it can be found because records that were written locally have leader
// epochs far above all of the source's.
func (t Topic) MirrorEndOffset(ctx context.Context, partition int) (int64, error) {
	switch {
	case !mirrorops.HasEnded(t.State):
		return OffsetStillMirroring, nil
	case partition < len(t.Ends):
		return t.Ends[partition], nil
	case len(t.Ends) > 0:
		return 0, nil // the partition was added afterwards
	}
	end, err := t.Local[partition].EndOfEpoch(ctx, max(0, t.Source[partition].Epoch))
	if err == nil && end < 0 {
		err = &operr.Error{Kind: operr.KindPrecondition, Text: "the partition leader cannot determine the offset at " +
			"which mirroring ended"}
	}
	return end, operr.Wrap("the destination", err)
}
