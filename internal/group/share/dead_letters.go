package share

import (
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A record that has failed permanently stays in the state RecordArchiving until its dead-letter
// record is written. That can take months if the dead-letter topic is misconfigured. So such
// records take no room in the in-flight window, and the group continues with the later records.

const (
	// maxArchivingRuns bounds the stored state, which takes 40 bytes for each range of
	// RecordArchiving records. At the limit the partition delivers no new records, since the only
	// alternative is to drop dead-letter records.
	maxArchivingRuns = 10_000
	// minDeadLetterBytes is enough for a dead-letter record without a copy of the original, unless
	// the names in it are very long.
	minDeadLetterBytes = 512
	// failureStreakThreshold is the number of consecutive failures that is no longer attributed to
	// individual bad records.
	failureStreakThreshold = 10
)

// The headers of a dead-letter record.
const (
	// DeadLetterHeaderPrefix is the prefix of all their names.
	DeadLetterHeaderPrefix = "__dlq.errors."
	// DeadLetterOmittedHeader is specific to Karst. It comes last, and gives the reason why the
	// record was not copied in full.
	DeadLetterOmittedHeader = DeadLetterHeaderPrefix + "value.omitted"
)

// CheckDeadLetterTopic returns the problem with a group's dead-letter topic, if there is one. The
// dead-letter writer, the group's diagnosis and the commands that change settings all use it. topic
// holds the dead-letter topic's settings, and read indicates that the group consumes that topic.
func CheckDeadLetterTopic(conf config.DeadLetters, topic config.Layers, exists, read bool) kctlmsg.DeadLetterTopic {
	settings, err := config.ParseTopic(topic)
	faulty := kctlmsg.DeadLetterTopic{Name: conf.Topic}
	switch {
	case conf.Topic == "":
	case metadata.IsInternal(conf.Topic) || metadata.CheckTopicName(conf.Topic) != nil:
		faulty.Fault, faulty.Prefix = kctlmsg.DLQInvalidName, conf.Prefix
	case !strings.HasPrefix(conf.Topic, conf.Prefix):
		faulty.Fault, faulty.Prefix = kctlmsg.DLQMissingPrefix, conf.Prefix
	case !exists && !conf.AutoCreate:
		faulty.Fault = kctlmsg.DLQNotFound
	case exists && (err != nil || !settings.DeadLetters):
		faulty.Fault = kctlmsg.DLQDisabled
	case read:
		faulty.Fault = kctlmsg.DLQLoop
	case exists && settings.Retention.Compact:
		faulty.Fault = kctlmsg.DLQCompacted
	case exists && settings.Records.MaxBatchBytes < minDeadLetterBytes:
		faulty.Fault = kctlmsg.DLQMaxBytesTooSmall
	default:
		return kctlmsg.DeadLetterTopic{}
	}
	return faulty
}

// PendingDeadLetterCount counts the records that are waiting to be written to the dead-letter
// topic.
func (s *State) PendingDeadLetterCount() (n int64) {
	for _, b := range s.Batches {
		if b.Status == RecordArchiving {
			n += b.Len()
		}
	}
	return n
}

// WithoutBatches returns the state without its batches, which can be many. One placeholder batch,
// whose offsets are meaningless, represents the RecordArchiving records, so that their number can
// be sent in Kafka's format of a state.
func (s State) WithoutBatches() *State {
	kept := s.PendingDeadLetterCount()
	s.Batches = nil
	if kept > 0 {
		s.Batches = []StateBatch{{Last: kept - 1, Status: RecordArchiving}}
	}
	return &s
}

// failureStreak counts the records that have failed permanently since the last record was accepted.
// It leaves out those below an accepted record, because the retries of a few bad records all finish
// last, and would look like a streak.
type failureStreak struct {
	from, records, lastMs int64
}

func (f *failureStreak) accept(b StateBatch) { *f = failureStreak{from: max(f.from, b.Last+1)} }

func (f *failureStreak) add(b StateBatch, nowMs int64) {
	if b.First >= f.from {
		f.records, f.lastMs = f.records+b.Len(), nowMs
	}
}

// reported returns the count if it justifies a warning, and otherwise 0.
func (f *failureStreak) reported(nowMs int64) int64 {
	if f.records < failureStreakThreshold || nowMs-f.lastMs >= kctlmsg.DiscardStreakMs {
		return 0
	}
	return f.records
}
