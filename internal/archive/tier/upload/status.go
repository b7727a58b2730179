package upload

import (
	"cmp"
	"errors"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Status reports the uploads of this broker, in the fields HaltReason and Topics. It touches
// neither a disk nor the object store.
func (u *Uploader) Status(q kctlmsg.DescribeArchiveRequest) (a kctlmsg.ArchiveStatus) {
	if err := u.o.Owner.HaltReason(); err != nil {
		a.HaltReason, a.Starting = err.Error(), errors.Is(err, errUnclaimed) || errors.Is(err, errOwnerUnchecked)
		switch {
		case errors.Is(err, errReleased), errors.Is(err, storereader.ErrNotOwner):
			a.HaltCause = kctlmsg.CauseStoreUnclaimed
		case errors.Is(err, storereader.ErrTakeOverCancelled):
			a.HaltCause = kctlmsg.CauseTakeOverCancelled
		}
	}
	im := u.o.Replicas.Image()
	topics := im.Topics()
	if q.Topic != "" {
		t, ok := im.Topic(q.Topic)
		if !ok {
			return a
		}
		topics = slices.Values([]*metadata.Topic{t})
	}
	for t := range topics {
		if c := u.settingsOf(im, t); c.Archive.Tiered || c.Archive.Backup {
			a.Topics = append(a.Topics, u.topicStatus(im, t, c, q.Topic != ""))
		}
	}
	return a
}

// settingsOf returns a topic's settings. It takes them from a local replica if there is one, which
// saves parsing them.
func (u *Uploader) settingsOf(im *metadata.Image, t *metadata.Topic) *config.TopicConfig {
	i := slices.IndexFunc(t.Partitions, func(p metadata.Partition) bool { return slices.Contains(p.Replicas, u.o.Self) })
	if p, err := u.o.Replicas.ByID(t.ID, int32(i)); err == nil {
		return &p.Settings().Topic
	}
	c, _ := config.ParseTopic(u.o.Replicas.ConfigLayers(im, t.Name)) // the brokers with replicas log invalid settings
	return &c
}

func (u *Uploader) topicStatus(im *metadata.Image, t *metadata.Topic, c *config.TopicConfig, detailed bool,
) kctlmsg.ArchivedTopic {
	s := kctlmsg.ArchivedTopic{
		Name: t.Name, Tiered: c.Archive.Tiered, Backup: c.Archive.Backup, PartitionCount: len(t.Partitions),
	}
	if c.Retention.Compact {
		s.EraseMs = u.eraseWithin(c).Milliseconds()
	}
	for i := range int32(len(t.Partitions)) {
		s.ArchivedBytes += metadata.ArchivesOf(im).Pointer(t.ID, i).Bytes
	}
	for v := range u.ledPartitionsOf(im, t) {
		if errors.As(v.err, new(*replica.NotLeaderError)) {
			// The leader does not serve yet, for example because it is catching up with the
			// archive. No upload has failed, and the topic's upload status is unknown, as it is
			// without a leader.
			continue
		}
		p := kctlmsg.ArchivedPartition{
			Partition: v.id.Partition, LocalStart: v.LocalStart, ArchivedEnd: -1, ArchivedBytes: v.Pointer.Bytes,
			UploadStatus: u.status(v),
		}
		if v.Pointer.Exists() {
			p.ArchivedEnd = v.Pointer.End
		}
		s.LedPartitions, s.LocalBytes, s.LagBytes = s.LedPartitions+1, s.LocalBytes+p.LocalBytes, s.LagBytes+p.LagBytes
		s.LagMs, s.Error = max(s.LagMs, p.LagMs), cmp.Or(s.Error, p.Error)
		if detailed {
			s.Partitions = append(s.Partitions, p)
		}
	}
	return s
}

// status reports how far a partition's uploads are behind. The size of the records that were
// appended after the last scan is estimated from the log's average record size.
func (u *Uploader) status(v *partitionView) kctlmsg.UploadStatus {
	if v.err != nil {
		return kctlmsg.UploadStatus{Error: v.err.Error()}
	}
	var t partitionState
	u.mu.Lock()
	if known := u.mu.states[v.id]; known != nil && known.epoch == v.epoch {
		t = *known
	}
	u.mu.Unlock()
	s := kctlmsg.UploadStatus{LocalBytes: v.Bytes, LagMs: since(t.dueSince).Milliseconds()}
	if t.err != nil {
		s.Error = t.err.Error()
	}
	at := v.FirstUnarchivedOffset()
	for _, span := range t.spans {
		if span.End > at {
			s.LagBytes += estimateBytes(span.Bytes, span.End-at, span.End-span.Start)
			at = span.End
		}
	}
	if v.End > at {
		s.LagBytes += max(1, estimateBytes(v.Bytes, v.End-at, v.End-v.LocalStart))
	}
	return s
}

// estimateBytes estimates how many bytes n offsets take, from the total bytes and the total number
// of offsets of their range.
func estimateBytes(bytes, n, offsets int64) int64 {
	return int64(float64(bytes) * min(1, float64(n)/float64(max(1, offsets))))
}
