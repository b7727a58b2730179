package ui

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/util/humanize"
	javaproperties "github.com/karstlog/karst/internal/util/properties"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// MaxInputFileBytes bounds files that are read whole: plans, offsets, manifests and properties.
const MaxInputFileBytes = 256 << 20

// ReadText reads a file, or stdin for "-", as UTF-8 without a byte order mark.
func (s *Session) ReadText(file string) ([]byte, error) {
	in, err := s.Open(s.Interrupt, file)
	if err != nil {
		return nil, exit.Usagef("%s", err)
	}
	defer func() { _ = in.Close() }()
	b, err := io.ReadAll(io.LimitReader(in, MaxInputFileBytes+1))
	if len(b) > MaxInputFileBytes {
		return nil, exit.Usagef("%s is larger than %s", InputDisplayName(file), humanize.Size(MaxInputFileBytes))
	}
	if err == nil {
		b, err = textfile.DecodeText(b)
	}
	return b, InputError(file, err)
}

func InputDisplayName(file string) string {
	if file == "-" {
		return "standard input"
	}
	return file
}

// InputError converts a problem in an input file into a usage error. It returns nil if err is nil.
func InputError(file string, err error) error {
	if err == nil {
		return nil
	}
	return exit.Usagef("%s: %s", InputDisplayName(file), strings.ReplaceAll(err.Error(), "\n", "\n  "))
}

// WarnFuncFor returns a function that prints warnings about a file, each kind at most once.
func (s *Session) WarnFuncFor(file string) textfile.WarnFunc {
	seen := map[string]bool{}
	return func(format string, args ...any) {
		if !seen[format] {
			seen[format] = true
			s.Warn("%s: "+format, append([]any{InputDisplayName(file)}, args...)...)
		}
	}
}

func ReadJSONFile[T any](s *Session, file string, v *T) error {
	text, err := s.ReadText(file)
	if err != nil {
		return err
	}
	return InputError(file, ExplainIfKafkaToolOutput(text, textfile.DecodeJSONDocument(text, 1, v, s.WarnFuncFor(file))))
}

// ReadProperties reads a file in Java's format. As in Java, the last value of a name wins.
func (s *Session) ReadProperties(file string) (map[string]string, error) {
	text, err := s.ReadText(file)
	if err != nil {
		return nil, err
	}
	lines, err := javaproperties.Parse(string(text))
	for _, l := range javaproperties.MaskPossibleSecrets(lines, func(string) bool { return false }) {
		if l.Masked && javaproperties.ContainsSecret(string(text)) { // a broker would quote the name in its error
			return nil, InputError(file, fmt.Errorf("%s: %s", l.Name, javaproperties.MaskedPropertyHint))
		}
	}
	values := map[string]string{}
	for _, l := range lines {
		values[l.Name] = l.Value
	}
	return values, InputError(file, err)
}

// ParsePastTime parses the flag that gives the time up to which a command deletes or restores, and
// prints how it has interpreted that time.
func (s *Session) ParsePastTime(c *cli.Context, flag string) (time.Time, error) {
	text, now := c.String(flag), s.Now()
	t, err := timeparse.PastTime(text, now)
	if err != nil {
		return t, exit.Usagef("--%s: %s", flag, err)
	}
	s.Info("--%s is %s (%s)", flag, humanize.Timestamp(t.UnixMilli()), units.FormatAgo(t, now))
	if timeparse.MayBeSecondsOrYear(text) {
		s.Warn(timeparse.WrongUnitWarning, text)
	}
	return t, nil
}
