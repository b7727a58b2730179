package commitlog

import (
	"context"
	"log/slog"
	"math"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/iosched"
)

// Config holds the topic settings that apply to a log. SetConfig replaces it as a whole. Start from DefaultConfig.
type Config struct {
	SegmentBytes       int32         // segment.bytes: maximum size of a segment
	SegmentIndexBytes  int32         // segment.index.bytes: a full index rolls its segment
	IndexIntervalBytes int32         // index.interval.bytes: log bytes per index entry
	SegmentAge         time.Duration // segment.ms: the active segment is rolled when its first batch is this old
	SegmentJitter      time.Duration // segment.jitter.ms: rolls come up to this much earlier
	RetentionBytes     int64         // retention.bytes: -1 for no bound
	RetentionAge       time.Duration // retention.ms: negative for no bound
	Delete, Compact    bool          // cleanup.policy; old segments are deleted only with Delete
	MinDirtyRatio      float64       // min.cleanable.dirty.ratio: uncompacted share of the log at which a pass is due
	MinCompactionLag   time.Duration // min.compaction.lag.ms: younger records are not compacted
	MaxCompactionLag   time.Duration // max.compaction.lag.ms: older records are compacted at any ratio; 0 for no bound
	DeleteRetention    time.Duration // delete.retention.ms: how long tombstones and markers stay after their first cleaning
	FlushMessages      int64         // flush.messages: an append syncs when this many records are unsynced; 0 never
	FlushInterval      time.Duration // flush.ms: maximum age of unsynced records; 0 for none
	Fsync              bool          // karst.durability=fsync: the high watermark follows SyncedEnd
	FileDeleteDelay    time.Duration // file.delete.delay.ms: delay before a deleted segment's files are unlinked
	Preallocate        bool          // preallocate: a new segment's file is created with its full length
	ProducerExpiry     time.Duration // producer.id.expiration.ms: idle producers expire after this time
	MaxProducers       int           // maximum number of producers; beyond it, the longest idle are dropped

	// Replicated indicates that the log is a replica of a partition. retention.ms and
	// retention.bytes then apply only while this replica is the leader; see
	// LogStartState.SetIsLeader.
	Replicated bool
	// Internal indicates that the log holds the broker's own state, and may therefore use the disk
	// reserve.
	Internal bool

	// The next three fields are not topic settings. They come from the state of a partition that
	// ingests its records from another cluster or from a backup.
	SuspendCleanup     bool  // neither retention nor compaction removes anything
	Ingesting          bool  // compaction stops at Compactor.CompactionAllowedBelow
	KeepProducersBelow int64 // producers with a lower id do not expire

	Archive ArchiveConfig
}

const (
	defaultSegmentBytes  = 1 << 30
	defaultIndexBytes    = 10 << 20
	defaultIndexInterval = 4096
)

// DefaultMaxProducers is the default of Config.MaxProducers.
const DefaultMaxProducers = 100_000

// DefaultConfig returns Kafka's defaults.
func DefaultConfig() Config {
	return Config{
		SegmentBytes: defaultSegmentBytes, SegmentIndexBytes: defaultIndexBytes, IndexIntervalBytes: defaultIndexInterval,
		SegmentAge: 7 * 24 * time.Hour, RetentionBytes: -1, RetentionAge: 7 * 24 * time.Hour, Delete: true,
		MinDirtyRatio: 0.5, DeleteRetention: 24 * time.Hour,
		FileDeleteDelay: time.Minute, ProducerExpiry: 24 * time.Hour, MaxProducers: DefaultMaxProducers,
	}
}

// withDefaults returns c with defaults in place of unset or invalid values.
func (c Config) withDefaults() Config {
	if c.SegmentBytes <= 0 {
		c.SegmentBytes = defaultSegmentBytes
	}
	if c.SegmentIndexBytes <= 0 {
		c.SegmentIndexBytes = defaultIndexBytes
	}
	c.IndexIntervalBytes = max(c.IndexIntervalBytes, 0)
	if c.SegmentAge <= 0 {
		c.SegmentAge = math.MaxInt64
	}
	if c.RetentionBytes == 0 && c.RetentionAge == 0 {
		c.RetentionBytes, c.RetentionAge = -1, -1
	}
	if c.MaxCompactionLag <= 0 {
		c.MaxCompactionLag = math.MaxInt64
	}
	if c.ProducerExpiry <= 0 {
		c.ProducerExpiry = 24 * time.Hour
	}
	if c.MaxProducers <= 0 {
		c.MaxProducers = DefaultMaxProducers
	}
	return c
}

// ShutdownState holds a log's offsets and size. It is recorded at a clean shutdown, so that the
// broker need not open the log's files when it restarts.
type ShutdownState struct {
	Start, End    int64
	HighWatermark int64
	Stable        int64 // first offset of the oldest open or unreplicated transaction, -1 when there is none
	Epoch         int32 // leader epoch of the last batch, -1 for none
	Size          int64 // bytes of all segments
}

// Options holds the location of a log, the state that its log directory has recorded about it, and
// its callbacks.
type Options struct {
	FS              vfs.FS
	Dir             string // the partition's directory; created if it is missing
	DirEntryDurable bool   // the directory's entry in its parent is durable
	Topic           string
	Partition       int32
	TopicID         uuid.UUID // the creator of the directory writes it to partition.metadata
	Config          Config

	// These offsets come from the log directory's checkpoint files. Each is 0 if its file is
	// missing or corrupt.
	RecoveryPoint, LogStart, HighWatermark int64
	Cleaned                                int64 // compaction has processed all offsets below this one

	CleanShutdown bool           // the last shutdown was clean, so no batches are verified
	AtShutdown    *ShutdownState // the state at a clean shutdown; no file is then opened until the log is used

	// SameBoot indicates that there was no power loss and no failed sync since the log was last
	// opened. Everything that was written must then be present, and recovery may remove only an
	// incomplete last batch.
	SameBoot bool
	// GapsTracked indicates that the last program to write the log recorded each intentional offset
	// gap (offset_gaps.go), and lowered the checkpoints before each truncation. Any other gap, or a
	// log end below the checkpoints, is then corruption. Kafka and earlier versions of Karst do
	// neither.
	GapsTracked bool

	// AlreadySynced indicates that the whole file system was synced after the previous process last
	// wrote to it. Recovery then syncs only its own changes.
	AlreadySynced bool
	// SyncAfterOpen weakens AlreadySynced: the caller syncs the file system only after Open, but
	// before it uses the log. It requires SameBoot. Open then fails unless the log has only a few
	// bytes above its recovery point, and none of them are torn. After an error, open the log again
	// once the sync is done.
	SyncAfterOpen bool
	// NewDir indicates that Dir was just created, and that the caller syncs the whole file system
	// before it uses the log. Open then reads nothing and syncs nothing.
	NewDir bool

	Configs *ConfigPool // shared by the logs of a process; may be nil
	// Cache limits the open files of all logs in the process. If it is nil, this log gets its own
	// cache.
	Cache *FileCache
	// Queue schedules the I/O on the log's disk. It may be nil.
	Queue   *iosched.Queue
	Space   *DiskSpace                        // decides which appends fail with FullError; nil rejects none
	Stalled *atomic.Pointer[files.StallError] // set while the disk is stalled: appends and truncations fail with it
	Wall    func() time.Time                  // nil is time.Now
	// ExpiryCutoff returns the wall clock time since which the cluster has been up for a total
	// duration of term. Producers and tombstones expire relative to it, so that downtime does not
	// count. If it is nil, the cluster is assumed to have had no downtime.
	ExpiryCutoff func(term time.Duration) time.Time
	Logger       *slog.Logger // nil discards

	// OnSynced is called, without locks, after a sync, with the end that is now on disk.
	OnSynced func(l *Log, end int64)
	// BeforeTruncate is called before the log's end is moved down to a smaller offset. The recorded recovery point and high
	// watermark must not lie above it when BeforeTruncate returns; an error keeps the log as it is.
	BeforeTruncate func(l *Log, to int64) error
	// LeaveJournal is called before bytes of the segments are removed or replaced, once all of the
	// log's records in the journal are also synced in the segments. After it has returned nil, a
	// replay of the journal must never write those bytes back. An error leaves the log unchanged.
	LeaveJournal func(l *Log) error
	// BeforeLongRecovery is called before a log of more than 1 MiB is recovered from a crash. It
	// may block, to limit how many such recoveries run at a time.
	BeforeLongRecovery func()
	// OnRetentionDue is called when ApplyRetention should run soon: AdvanceStartOffset has left a
	// whole segment to delete, the archive has grown while the disk is full or during a restore, or
	// retention was shortened while the disk is nearly full. It must not block.
	OnRetentionDue func(l *Log)
	// OnCorruption is called, without locks, when a read finds corrupt batches, or when segment
	// files have disappeared.
	OnCorruption func(l *Log, d Corruption)
	// OnOffline is called once, without locks, with the first I/O error after which the directory
	// cannot be trusted.
	OnOffline func(error)
}

// retainedOptions is the part of Options that a log needs for as long as it is open. The other
// options are dropped once the log is loaded, to save memory: a broker may have 100,000 logs.
type retainedOptions struct {
	Topic        string
	Partition    int32
	Wall         func() time.Time
	ExpiryCutoff func(time.Duration) time.Time
	Logger       *slog.Logger
	Configs      *ConfigPool
	OnSynced     func(l *Log, end int64)
	OnCorruption func(l *Log, d Corruption)
}

// ConfigPool lets logs with equal settings share one copy of their Config. It remembers only the
// last Config, which is enough because the logs of a topic are opened and configured together.
type ConfigPool struct {
	mu      sync.Mutex
	last    *Config
	scratch Config // the argument of get; kept here so that comparing it allocates nothing
}

// get returns c with its defaults. The result must not be changed. A nil pool shares nothing.
func (p *ConfigPool) get(c Config) *Config {
	if p == nil {
		return new(c.withDefaults())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// A Config with ArchiveConfig.Owned is never equal, because that is a func.
	if p.scratch = c.withDefaults(); !reflect.DeepEqual(p.last, &p.scratch) {
		p.last = new(p.scratch)
	}
	return p.last
}

// partitionNameHandler adds a log's topic and partition to each log message. Logger.With would do
// the same, but would keep them formatted, which costs 300 bytes for each log.
type partitionNameHandler struct {
	slog.Handler
	options *retainedOptions
}

func (h partitionNameHandler) withPartition() slog.Handler {
	return h.Handler.WithAttrs([]slog.Attr{
		slog.String("topic", h.options.Topic), slog.Int("partition", int(h.options.Partition)),
	})
}

func (h partitionNameHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.withPartition().Handle(ctx, r)
}

func (h partitionNameHandler) WithAttrs(as []slog.Attr) slog.Handler {
	return h.withPartition().WithAttrs(as)
}

func (h partitionNameHandler) WithGroup(name string) slog.Handler {
	return h.withPartition().WithGroup(name)
}
