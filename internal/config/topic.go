package config

import (
	"math"
	"slices"
	"time"
)

// TopicConfig is a topic's effective settings, typed. Durations of -1 and sizes of -1 mean "no limit".
type TopicConfig struct {
	Retention   Retention
	Segment     Segment
	Flush       Flush
	Records     Records
	Compaction  Compaction
	Replication Replication
	Archive     TopicArchive
	Schemas     TopicSchemas
	DeadLetters bool // errors.deadletterqueue.group.enable: share groups may write dead-letter records here
}

// Retention configures which records are deleted, and when.
type Retention struct {
	Delete  bool          // cleanup.policy has delete
	Compact bool          // cleanup.policy has compact
	Bytes   int64         // retention.bytes, per partition; -1: no limit
	Age     time.Duration // retention.ms; -1: no limit
	// FileDeleteDelay is how long a deleted file stays on disk after its rename (file.delete.delay.ms).
	FileDeleteDelay time.Duration
}

// Segment configures when a segment is rolled, and how its files are created.
type Segment struct {
	Bytes              int32         // segment.bytes
	IndexBytes         int32         // segment.index.bytes
	IndexIntervalBytes int32         // index.interval.bytes
	Age                time.Duration // segment.ms
	Jitter             time.Duration // segment.jitter.ms: the most that is subtracted from Age, to spread out segment rolls
	Preallocate        bool
}

// Flush configures when written records are synced to disk.
type Flush struct {
	Fsync    bool          // karst.durability=fsync: records are synced before they are acknowledged or visible
	Messages int64         // flush.messages; math.MaxInt64: never by count
	Interval time.Duration // flush.ms, or karst.flush.interval.ms while that is at its default; 0: never by time
}

// Records configures the validation and the stored form of records.
type Records struct {
	MaxBatchBytes        int32         // max.message.bytes: a batch as stored, header included; never 0
	MaxDecompressedBytes int32         // max.decompressed.message.bytes, where the broker decompresses
	LogAppendTime        bool          // message.timestamp.type
	BeforeMax, AfterMax  time.Duration // message.timestamp.before.max.ms, .after.max.ms
	// Codec is compression.type: "producer" (keep the producer's codec), "uncompressed", "gzip", "snappy", "lz4" or "zstd".
	Codec                          string
	GzipLevel, LZ4Level, ZstdLevel int  // compression.*.level; gzip -1: the codec's default
	HeaderOnly                     bool // karst.record.validation=header: a batch's header and CRC are checked, its records are not
}

// Compaction configures the cleaning of a compacted topic.
type Compaction struct {
	MinDirtyRatio   float64       // min.cleanable.dirty.ratio
	DeleteRetention time.Duration // delete.retention.ms: how long tombstones stay
	MinLag, MaxLag  time.Duration // min.compaction.lag.ms, max.compaction.lag.ms
}

// Replication configures the minimum ISR size, unclean leader election and replication throttles.
type Replication struct {
	MinInsyncReplicas int32 // 0 if it is not set; see Layers.ConfiguredMinISR
	UncleanElection   bool
	// LeaderThrottled and FollowerThrottled are "*" or partition:broker pairs; nil: none.
	LeaderThrottled, FollowerThrottled []string
}

// ParseTopic returns the typed settings of the topic whose own settings are l.Topic. It returns a
// *ValueError for an invalid value, and a *ConflictError for two values that contradict each other.
// Neither happens if the layers were validated when they were stored.
func ParseTopic(l Layers) (TopicConfig, error) {
	p := parser{layers: &l, scope: ScopeTopic}
	c := TopicConfig{
		Retention:   p.retention(),
		Segment:     p.segment(),
		Flush:       p.flush(),
		Records:     p.records(),
		Compaction:  p.compaction(),
		Replication: p.replication(),
		Schemas:     p.topicSchemas(),
		DeadLetters: p.bool(DeadLetterEnableKey),
	}
	c.Archive = p.topicArchive(&c.Retention)
	if p.err == nil && c.Compaction.MinLag > c.Compaction.MaxLag {
		p.err = &ConflictError{
			Names:  []string{"min.compaction.lag.ms", "max.compaction.lag.ms"},
			Reason: "min.compaction.lag.ms is larger than max.compaction.lag.ms",
		}
	}
	return c, p.err
}

func (p *parser) retention() Retention {
	policy := p.list("cleanup.policy")
	bytes, age := p.retentionLimits()
	return Retention{
		Delete:          slices.Contains(policy, "delete"),
		Compact:         slices.Contains(policy, "compact"),
		Bytes:           bytes,
		Age:             age,
		FileDeleteDelay: p.duration("file.delete.delay.ms"),
	}
}

func (p *parser) segment() Segment {
	return Segment{
		Bytes:              p.int32("segment.bytes"),
		IndexBytes:         p.int32("segment.index.bytes"),
		IndexIntervalBytes: p.int32("index.interval.bytes"),
		Age:                p.duration("segment.ms"),
		Jitter:             p.duration("segment.jitter.ms"),
		Preallocate:        p.bool("preallocate"),
	}
}

// flush reads a topic's flush settings. flush.ms applies only if some layer sets it. Its
// default, "never", would leave acknowledged records in the page cache for as long as the
// kernel likes, so karst.flush.interval.ms applies in its place.
func (p *parser) flush() Flush {
	f := Flush{Fsync: p.string("karst.durability") == "fsync", Messages: p.int64("flush.messages")}
	ms, src := p.int64("flush.ms"), p.source("flush.ms")
	if src == SourceDefault {
		b := parser{layers: p.layers, scope: ScopeBroker, err: p.err}
		ms = b.int64("karst.flush.interval.ms")
		p.err = b.err
	} else if ms == 0 {
		ms = 1 // "as soon as possible"; 0 is "never" in Flush
	}
	if ms > 0 && ms < math.MaxInt64 {
		f.Interval = millis(ms)
	}
	return f
}

func (p *parser) records() Records {
	return Records{
		MaxBatchBytes:        p.maxBatchBytes(),
		MaxDecompressedBytes: p.int32("max.decompressed.message.bytes"),
		LogAppendTime:        p.string("message.timestamp.type") == "LogAppendTime",
		BeforeMax:            p.duration("message.timestamp.before.max.ms"),
		AfterMax:             p.duration("message.timestamp.after.max.ms"),
		Codec:                p.string("compression.type"),
		GzipLevel:            int(p.int32("compression.gzip.level")),
		LZ4Level:             int(p.int32("compression.lz4.level")),
		ZstdLevel:            int(p.int32("compression.zstd.level")),
		HeaderOnly:           p.string("karst.record.validation") == "header",
	}
}

func (p *parser) compaction() Compaction {
	return Compaction{
		MinDirtyRatio:   p.float("min.cleanable.dirty.ratio"),
		DeleteRetention: p.duration("delete.retention.ms"),
		MinLag:          p.duration("min.compaction.lag.ms"),
		MaxLag:          p.duration("max.compaction.lag.ms"),
	}
}

func (p *parser) replication() Replication {
	var minimum int32
	if p.isSet(MinInsyncReplicas) {
		minimum = p.int32(MinInsyncReplicas)
	}
	return Replication{
		MinInsyncReplicas: minimum,
		UncleanElection:   p.bool("unclean.leader.election.enable"),
		LeaderThrottled:   p.list("leader.replication.throttled.replicas"),
		FollowerThrottled: p.list("follower.replication.throttled.replicas"),
	}
}
