package share

import (
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/protocol/private"
)

// A record that has failed for good is kept, with the status Archiving, until its dead letter is
// written. That can take months if the dead-letter topic is set up wrongly. So kept records take no
// room in the window, and the group goes on with the later ones.

const (
	// maxKeptRuns bounds the stored state, which takes 40 bytes for each range of kept records. At
	// the bound the partition delivers no new records, since the only other way is to drop letters.
	maxKeptRuns = 10_000
	// minLetterBytes is enough for a letter without a copy, unless the names in it are very long.
	minLetterBytes = 512
	// failingFrom is the number of failures in a row that is no longer put down to single bad records.
	failingFrom = 10
)

// Headers of a dead letter.
const (
	// LetterHeader begins the names of them all.
	LetterHeader = "__dlq.errors."
	// LetterOmitted is Karst's own. It comes last, and says why the record was not copied whole.
	LetterOmitted = LetterHeader + "value.omitted"
)

// CheckDeadLetters says what is wrong with a group's dead-letter topic, if anything. The writer of
// the letters, the diagnosis and the commands that change settings all ask it. topic has that
// topic's settings, and read says that the group gets records from it.
func CheckDeadLetters(conf config.DeadLetters, topic config.Layers, exists, read bool) private.LetterTopic {
	settings, err := config.ParseTopic(topic)
	faulty := private.LetterTopic{Name: conf.Topic}
	switch {
	case conf.Topic == "":
	case metadata.IsInternal(conf.Topic) || metadata.CheckTopicName(conf.Topic) != nil:
		faulty.Fault, faulty.Prefix = private.LettersMisnamed, conf.Prefix
	case !strings.HasPrefix(conf.Topic, conf.Prefix):
		faulty.Fault, faulty.Prefix = private.LettersUnprefixed, conf.Prefix
	case !exists && !conf.AutoCreate:
		faulty.Fault = private.LettersMissing
	case exists && (err != nil || !settings.DeadLetters):
		faulty.Fault = private.LettersDisabled
	case read:
		faulty.Fault = private.LettersLoop
	case exists && settings.Retention.Compact:
		faulty.Fault = private.LettersCompacted
	case exists && settings.Records.MaxBatchBytes < minLetterBytes:
		faulty.Fault = private.LettersTooSmall
	default:
		return private.LetterTopic{}
	}
	return faulty
}

// Kept counts the records that wait for their dead letters.
func (s *State) Kept() (n int64) {
	for _, b := range s.Batches {
		if b.Status == Archiving {
			n += b.Len()
		}
	}
	return n
}

// Summary returns the state without its batches, which can be many. One batch, whose offsets mean
// nothing, stands for the Kept records, so that their number travels in Kafka's format of a state.
func (s State) Summary() *State {
	kept := s.Kept()
	s.Batches = nil
	if kept > 0 {
		s.Batches = []Batch{{Last: kept - 1, Status: Archiving}}
	}
	return &s
}

// failures counts the records that have failed for good since the last one was accepted. It leaves
// out those below an accepted one, because the retries of a few bad records all end last.
type failures struct {
	from, records, lastMs int64
}

func (f *failures) accept(b Batch) { *f = failures{from: max(f.from, b.Last+1)} }

func (f *failures) add(b Batch, nowMs int64) {
	if b.First >= f.from {
		f.records, f.lastMs = f.records+b.Len(), nowMs
	}
}

// reported is the count if it is worth a warning, and otherwise 0.
func (f *failures) reported(nowMs int64) int64 {
	if f.records < failingFrom || nowMs-f.lastMs >= private.StreakMs {
		return 0
	}
	return f.records
}
