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

// MaxInputFile bounds files that are read whole: plans, offsets, manifests and properties.
const MaxInputFile = 256 << 20

// ReadText reads a file, or stdin for "-", as UTF-8 without a byte order mark.
func (s *Session) ReadText(file string) ([]byte, error) {
	in, err := s.Open(s.Interrupt, file)
	if err != nil {
		return nil, exit.Usagef("%s", err)
	}
	defer func() { _ = in.Close() }()
	b, err := io.ReadAll(io.LimitReader(in, MaxInputFile+1))
	if len(b) > MaxInputFile {
		return nil, exit.Usagef("%s is larger than %s", InputName(file), humanize.Size(MaxInputFile))
	}
	if err == nil {
		b, err = textfile.Decode(b)
	}
	return b, InputError(file, err)
}

func InputName(file string) string {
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
	return exit.Usagef("%s: %s", InputName(file), strings.ReplaceAll(err.Error(), "\n", "\n  "))
}

// WarnFuncFor returns a function that prints warnings about a file, each kind at most once.
func (s *Session) WarnFuncFor(file string) textfile.Warn {
	seen := map[string]bool{}
	return func(format string, args ...any) {
		if !seen[format] {
			seen[format] = true
			s.Warn("%s: "+format, append([]any{InputName(file)}, args...)...)
		}
	}
}

func ReadJSONFile[T any](s *Session, file string, v *T) error {
	text, err := s.ReadText(file)
	if err != nil {
		return err
	}
	return InputError(file, ExplainKafkaOutput(text, textfile.JSON(text, 1, v, s.WarnFuncFor(file))))
}

// ReadProperties reads a file in Java's format. As in Java, the last value of a name wins.
func (s *Session) ReadProperties(file string) (map[string]string, error) {
	text, err := s.ReadText(file)
	if err != nil {
		return nil, err
	}
	lines, err := javaproperties.Parse(string(text))
	for _, l := range javaproperties.Mask(lines, func(string) bool { return false }) {
		if l.Masked && javaproperties.ContainsSecret(string(text)) { // a broker would quote the name in its error
			return nil, InputError(file, fmt.Errorf("%s: %s", l.Name, javaproperties.MaskedAdvice))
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
