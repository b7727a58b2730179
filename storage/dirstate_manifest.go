package storage

import (
	"errors"
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/uuid"
)

// manifestFile lists the partitions of a log directory with their topic ids, which the checkpoints lack.
const manifestFile = "karst.partitions"

// manifest is the content of that file.
type manifest struct {
	// runs are the run that wrote the file and the one before, since it is written ahead of karst.start. If karst.start
	// names neither, a version that ignores the file has run since.
	runs [2]uuid.UUID
	logs []manifestEntry
}

type manifestEntry struct {
	tp TopicPartition
	id uuid.UUID
	logTrust
}

// logTrust says how strictly a log is checked when it is opened.
type logTrust struct {
	tracked  bool // see Options.Tracked
	sameBoot bool // see Options.SameBoot
}

func (m manifest) encode() []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "%s 1\nrun %s\nrun %s\n", manifestFile, m.runs[0], m.runs[1])
	for _, e := range m.logs {
		fmt.Fprintf(&b, "log %s %d %s %t %t\n", e.tp.Topic, e.tp.Partition, e.id, e.tracked, e.sameBoot)
	}
	return seal(b.String())
}

func parseManifest(b []byte) (m manifest, err error) {
	text, err := unseal(b)
	f := sealedFields{rest: text, err: err}
	f.word(manifestFile, func(s string) error { return expect(s, "1") })
	for i := range m.runs {
		f.word("run", func(s string) (err error) { m.runs[i], err = uuid.Parse(s); return err })
	}
	for f.rest != "" && f.err == nil {
		f.word("log", func(line string) error {
			w := strings.Split(line, " ")
			if len(w) != 5 || !validTopic(w[0]) {
				return fmt.Errorf("log line %.60q", line)
			}
			partition, perr := number(w[1], 32)
			id, err := uuid.Parse(w[2])
			m.logs = append(m.logs, manifestEntry{TopicPartition{w[0], int32(partition)}, id, logTrust{w[3] == "true", w[4] == "true"}})
			return errors.Join(perr, err)
		})
	}
	return m, f.err
}
