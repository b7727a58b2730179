package dirstate

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/files"
)

// ManifestFile lists the partitions of a log directory with their topic ids, which the checkpoints
// do not contain.
const ManifestFile = "karst.partitions"

// PartitionManifest is the content of karst.partitions, which lists a log directory's partitions.
type PartitionManifest struct {
	// Runs are the ids of the run that wrote the file and of the run before it. Both are needed,
	// because the file is written before karst.start. If karst.start names neither, a version that
	// ignores the manifest has run since, and the manifest is out of date.
	Runs [2]uuid.UUID
	Logs []ManifestEntry
}

// ManifestEntry is one partition in a PartitionManifest.
type ManifestEntry struct {
	Partition files.TopicPartition
	ID        uuid.UUID
	RecoveryFlags
}

// RecoveryFlags determine how strictly a log is checked when it is opened.
type RecoveryFlags struct {
	Tracked  bool // see commitlog.Options.GapsTracked
	SameBoot bool // see commitlog.Options.SameBoot
}

// Encode returns the content of the manifest file, a text with these lines:
//
//	karst.partitions 1                            the version
//	run ID                                        twice; see PartitionManifest.Runs
//	log TOPIC PARTITION TOPICID TRACKED SAMEBOOT  for each partition; see RecoveryFlags
//	crc CHECKSUM
func (m PartitionManifest) Encode() []byte {
	b := make([]byte, 0, 64*(2+len(m.Logs)))
	b = fmt.Appendf(b, "%s 1\nrun %s\nrun %s\n", ManifestFile, m.Runs[0], m.Runs[1])
	for _, e := range m.Logs {
		b = append(append(append(b, "log "...), e.Partition.Topic...), ' ')
		b = append(strconv.AppendInt(b, int64(e.Partition.Partition), 10), ' ')
		b = append(append(b, e.ID.String()...), ' ')
		b = append(strconv.AppendBool(b, e.Tracked), ' ')
		b = append(strconv.AppendBool(b, e.SameBoot), '\n')
	}
	return withChecksum(string(b))
}

func parseManifest(b []byte) (m PartitionManifest, err error) {
	text, err := verifyChecksum(b)
	f := lineParser{rest: text, err: err}
	f.field(ManifestFile, func(s string) error { return expect(s, "1") })
	for i := range m.Runs {
		f.field("run", func(s string) (err error) { m.Runs[i], err = uuid.Parse(s); return err })
	}
	for f.rest != "" && f.err == nil {
		f.field("log", func(line string) error {
			w := strings.Split(line, " ")
			if len(w) != 5 || !files.ValidTopic(w[0]) {
				return fmt.Errorf("invalid entry for a log: %.60q", line)
			}
			partition, perr := files.ParseNumber(w[1], 32)
			id, err := uuid.Parse(w[2])
			m.Logs = append(m.Logs, ManifestEntry{
				files.TopicPartition{Topic: w[0], Partition: int32(partition)},
				id,
				RecoveryFlags{w[3] == "true", w[4] == "true"},
			})
			return errors.Join(perr, err)
		})
	}
	return m, f.err
}
