package share

import (
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A record that has failed for good is kept, with the status Archiving, until its dead letter is
// written. That can take months if the dead-letter topic is set up wrongly. So kept records take no
// room in the window, and the group goes on with the later ones.

const (
	// maxArchivingRuns bounds the stored state, which takes 40 bytes for each range of kept records. At
	// the bound the partition delivers no new records, since the only other way is to drop letters.
	maxArchivingRuns = 10_000
	// minDeadLetterBytes is enough for a letter without a copy, unless the names in it are very long.
	minDeadLetterBytes = 512
	// failureStreakThreshold is the number of failures in a row that is no longer put down to single bad records.
	failureStreakThreshold = 10
)

// Headers of a dead letter.
const (
	// DeadLetterHeaderPrefix begins the names of them all.
	DeadLetterHeaderPrefix = "__dlq.errors."
	// DeadLetterOmittedHeader is Karst's own. It comes last, and says why the record was not copied whole.
	DeadLetterOmittedHeader = DeadLetterHeaderPrefix + "value.omitted"
)

// CheckDeadLetterTopic says what is wrong with a group's dead-letter topic, if anything. The writer of
// the letters, the diagnosis and the commands that change settings all ask it. topic has that
// topic's settings, and read says that the group gets records from it.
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

// ArchivingCount counts the records that wait for their dead letters.
func (s *State) ArchivingCount() (n int64) {
	for _, b := range s.Batches {
		if b.Status == Archiving {
			n += b.Len()
		}
	}
	return n
}

// Summary returns the state without its batches, which can be many. One batch, whose offsets mean
// nothing, stands for the ArchivingCount records, so that their number travels in Kafka's format of a state.
func (s State) Summary() *State {
	kept := s.ArchivingCount()
	s.Batches = nil
	if kept > 0 {
		s.Batches = []Batch{{Last: kept - 1, Status: Archiving}}
	}
	return &s
}

// failureStreak counts the records that have failed for good since the last one was accepted. It leaves
// out those below an accepted one, because the retries of a few bad records all end last.
type failureStreak struct {
	from, records, lastMs int64
}

func (f *failureStreak) accept(b Batch) { *f = failureStreak{from: max(f.from, b.Last+1)} }

func (f *failureStreak) add(b Batch, nowMs int64) {
	if b.First >= f.from {
		f.records, f.lastMs = f.records+b.Len(), nowMs
	}
}

// reported is the count if it is worth a warning, and otherwise 0.
func (f *failureStreak) reported(nowMs int64) int64 {
	if f.records < failureStreakThreshold || nowMs-f.lastMs >= kctlmsg.DiscardStreakMs {
		return 0
	}
	return f.records
}
