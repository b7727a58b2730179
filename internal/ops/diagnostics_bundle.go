package ops

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
)

// DiagnosticsBundle is a diagnostics archive for a bug report. Users send it outside their
// organization, so it is built from an allowlist of fields; nothing is copied whole and redacted
// afterwards. That is why it contains no broker files, logs or heap profiles.
type DiagnosticsBundle struct {
	Parts   []BundlePart
	Missing []health.MissingInput
}

// BundlePart is one JSON file of a DiagnosticsBundle.
type BundlePart struct {
	Name, Doc string
	text      []byte
}

// AddBundlePart adds value to the bundle as a JSON file, and notes err. A part can have both a
// value and an error, and is then incomplete.
func AddBundlePart[T any](b *DiagnosticsBundle, name, doc string, value T, err error) {
	text, encodeErr := json.MarshalIndent(value, "", "  ")
	if err = errors.Join(err, encodeErr); err != nil {
		b.Missing = append(b.Missing, health.MissingInput{What: name, Why: strings.ReplaceAll(err.Error(), "\n", "; ")})
	}
	if empty := len(text) == 0 || string(text) == "null" || string(text) == "{}"; err == nil || !empty {
		b.Parts = append(b.Parts, BundlePart{name, doc, append(text, '\n')})
	}
}

// Contents returns a text that lists the parts of the bundle, and those that are missing or
// incomplete.
func (b *DiagnosticsBundle) Contents() string {
	var text strings.Builder
	text.WriteString("Contents:\n")
	for _, p := range b.Parts {
		fmt.Fprintf(&text, "  %-14s %s\n", p.Name, p.Doc)
	}
	if len(b.Missing) > 0 {
		text.WriteString("Missing or incomplete:\n")
	}
	for _, g := range b.Missing {
		fmt.Fprintf(&text, "  %s: %s\n", g.What, g.Why)
	}
	text.WriteString("The bundle contains the names of hosts, paths, topics, groups and transactions.\nIt contains " +
		"no records, passwords, keys, users or ACLs. Broker logs and metrics\nare not included; review them before " +
		"you attach them.\n")
	return text.String()
}

// Write writes the bundle as a tar.gz, with its contents in README.txt.
func (b *DiagnosticsBundle) Write(w io.Writer, now time.Time) error {
	packed := gzip.NewWriter(w)
	archive := tar.NewWriter(packed)
	for _, p := range append([]BundlePart{{Name: "README.txt", text: []byte(b.Contents())}}, b.Parts...) {
		header := &tar.Header{Name: "karst-bundle/" + p.Name, Size: int64(len(p.text)), Mode: 0o640, ModTime: now}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := archive.Write(p.text); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), packed.Close())
}
