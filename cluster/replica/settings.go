package replica

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// Settings is a topic's effective configuration. It is parsed once and shared by all partitions of
// the topic. A change replaces it with a new Settings.
type Settings struct {
	Topic config.TopicConfig
	Log   commitlog.Config
	Rules batch.ValidationRules // the checks for an appended batch; callers copy it and set Now

	leaderThrottled, followerThrottled throttledReplicas

	retentionUnknown bool // the other brokers' defaults are not known yet, so retention is off

	ownMaxBytes bool // max.message.bytes is set on the topic itself
}

// ConfigLayers returns the layers of settings that apply to a topic, from the image and from the
// brokers' configurations.
func (s *Set) ConfigLayers(im *metadata.Image, topic string) config.Layers {
	l := s.peerDefaults.Get().ConfigLayers(im, s.self, s.static)
	l.Topic = im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})
	return l
}

// settings parses a topic's effective settings. Values were validated when they were set. If one still fails to parse, the topic's
// overrides are ignored, and nothing is deleted.
func (s *Set) settings(im *metadata.Image, topic string) *Settings {
	retentionUnknown := s.peerDefaults.Get().Incomplete
	l, keepAll := s.ConfigLayers(im, topic), retentionUnknown
	c, err := config.ParseTopic(l)
	if err != nil {
		s.logger.Error("topic settings are invalid; using the defaults, with retention and compaction suspended",
			"topic", topic, "err", err)
		tiered := strings.EqualFold(strings.TrimSpace(l.Topic["remote.storage.enable"]), "true")
		l.Topic, keepAll = nil, true
		if c, err = config.ParseTopic(l); err != nil {
			c, _ = config.ParseTopic(config.Layers{})
		}
		if tiered { // the default settings would discard the topic's archive
			c.Archive = config.TopicArchive{Tiered: true, LocalAge: -1, LocalBytes: -1}
			c.Retention.Compact = false
		}
	}
	if keepAll {
		c.Retention.Age, c.Retention.Bytes, c.Compaction.MinLag = -1, -1, math.MaxInt64
	}
	settings := newSettings(&c, l.BrokerDuration("producer.id.expiration.ms"))
	settings.retentionUnknown, settings.Log.MaxProducers = retentionUnknown, s.maxProducers
	_, settings.ownMaxBytes = l.Topic["max.message.bytes"]
	settings.Log.Internal = metadata.IsKarstInternal(topic)
	return settings
}

// newSettings derives the log's configuration, the batch rules and the throttled replicas from a topic's configuration.
func newSettings(c *config.TopicConfig, producerExpiry time.Duration) *Settings {
	return &Settings{
		Topic: *c, Log: logConfig(c, producerExpiry), Rules: batchRules(c),
		leaderThrottled:   parseThrottled(c.Replication.LeaderThrottled),
		followerThrottled: parseThrottled(c.Replication.FollowerThrottled),
	}
}

// reconfigure replaces the settings of the topics that the changed resources affect. The new
// settings apply immediately to the logs and to the validation of batches.
func (s *Set) reconfigure(im *metadata.Image, changed []metadata.Resource) {
	if slices.ContainsFunc(changed, func(r metadata.Resource) bool { return r.Type == metadata.ResourceBroker }) {
		s.applyThrottleRates(im)
		for t := range s.byID.all() {
			s.reloadSettings(im, t)
		}
		return
	}
	for _, r := range changed {
		if r.Type != metadata.ResourceTopic {
			continue
		}
		if t, ok := s.byName.get(r.Name); ok {
			s.reloadSettings(im, t)
		}
	}
}

// ReloadSettings applies a change of Options.PeerDefaults.
func (s *Set) ReloadSettings() {
	s.applying.Lock()
	defer s.applying.Unlock()
	s.reconfigure(s.Image(), []metadata.Resource{{Type: metadata.ResourceBroker}})
}

func (s *Set) reloadSettings(im *metadata.Image, t *topic) {
	t.settings.Store(s.settings(im, t.name))
	for _, slot := range *t.slots.Load() {
		if p := slot.Load(); p != nil && p.log != nil {
			s.configureLog(p, im, p.role.Load().meta.Ingest)
			p.settingsChanged()
			s.fetchers.update(p, im)
		}
	}
}

func logConfig(c *config.TopicConfig, producerExpiry time.Duration) commitlog.Config {
	flush := c.Flush.Messages
	if flush == math.MaxInt64 {
		flush = 0
	}
	return commitlog.Config{
		SegmentBytes:       c.Segment.Bytes,
		SegmentIndexBytes:  c.Segment.IndexBytes,
		IndexIntervalBytes: c.Segment.IndexIntervalBytes,
		SegmentAge:         c.Segment.Age,
		SegmentJitter:      c.Segment.Jitter,
		RetentionBytes:     c.Retention.Bytes,
		RetentionAge:       c.Retention.Age,
		Delete:             c.Retention.Delete,
		Compact:            c.Retention.Compact,
		MinDirtyRatio:      c.Compaction.MinDirtyRatio,
		MinCompactionLag:   c.Compaction.MinLag,
		MaxCompactionLag:   c.Compaction.MaxLag,
		DeleteRetention:    c.Compaction.DeleteRetention,
		FlushMessages:      flush,
		FlushInterval:      c.Flush.Interval,
		Fsync:              c.Flush.Fsync,
		FileDeleteDelay:    c.Retention.FileDeleteDelay,
		Replicated:         true,
		Preallocate:        c.Segment.Preallocate,
		ProducerExpiry:     producerExpiry,
		Archive: commitlog.ArchiveConfig{
			Tiered: c.Archive.Tiered, LocalBytes: c.Archive.LocalBytes, LocalAge: c.Archive.LocalAge,
		},
	}
}

func batchRules(c *config.TopicConfig) batch.ValidationRules {
	r := batch.ValidationRules{
		MaxBytes:                   int(c.Records.MaxBatchBytes),
		MaxDecompressedRecordBytes: int(c.Records.MaxDecompressedBytes),
		Compacted:                  c.Retention.Compact,
		LogAppendTime:              c.Records.LogAppendTime,
		BeforeMax:                  c.Records.BeforeMax,
		AfterMax:                   c.Records.AfterMax,
		HeaderOnly:                 c.Records.HeaderOnly,
	}
	target, known := batch.ParseCodec(c.Records.Codec)
	if !known {
		r.KeepProducerCodec = true
		return r
	}
	r.Target = target
	switch target {
	case batch.Gzip:
		r.Level = max(c.Records.GzipLevel, 0) // -1: the default
	case batch.LZ4:
		r.Level = c.Records.LZ4Level
	case batch.Zstd:
		r.Level = c.Records.ZstdLevel
	}
	return r
}
