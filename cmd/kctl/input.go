package main

import (
	"io"
	"os"
	"strings"

	javaproperties "github.com/karstlog/karst/internal/properties"
	"github.com/karstlog/karst/internal/textfile"
)

// maxInputFile bounds files that are read whole: plans, offsets, manifests and properties.
const maxInputFile = 256 << 20

// readText reads a file, or stdin for "-", as UTF-8 without a byte order mark.
func (s *session) readText(file string) ([]byte, error) {
	in := s.in
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, usage("%s", err)
		}
		defer f.Close()
		in = f
	}
	b, err := io.ReadAll(io.LimitReader(in, maxInputFile+1))
	if len(b) > maxInputFile {
		return nil, usage("%s is larger than %s", inputName(file), formatSize(maxInputFile))
	}
	if err == nil {
		b, err = textfile.Decode(b)
	}
	return b, badInput(file, err)
}

func inputName(file string) string {
	if file == "-" {
		return "the input"
	}
	return file
}

// badInput turns a problem in a file into a usage error; nil stays nil.
func badInput(file string, err error) error {
	if err == nil {
		return nil
	}
	return usage("%s: %s", inputName(file), strings.ReplaceAll(err.Error(), "\n", "\n  "))
}

// warnAbout returns a function that prints warnings about a file, each kind at most once.
func (s *session) warnAbout(file string) textfile.Warn {
	said := map[string]bool{}
	return func(format string, args ...any) {
		if !said[format] {
			said[format] = true
			s.warn("%s: "+format, append([]any{inputName(file)}, args...)...)
		}
	}
}

func readJSONFile[T any](s *session, file string, v *T) error {
	text, err := s.readText(file)
	if err != nil {
		return err
	}
	return badInput(file, textfile.JSON(text, 1, v, s.warnAbout(file)))
}

// readJSONOption reads the file named by a required option of one of Kafka's tools.
func readJSONOption[T any](a *aliasCall, option string, v *T) error {
	if a.value(option) == "" {
		return usage("Missing required option --%s", option)
	}
	return readJSONFile(a.s, a.value(option), v)
}

// readProperties reads a file in Java's format. As in Java, the last value of a name wins.
func (s *session) readProperties(file string) (map[string]string, error) {
	text, err := s.readText(file)
	if err != nil {
		return nil, err
	}
	lines, err := javaproperties.Parse(string(text))
	values := map[string]string{}
	for _, l := range lines {
		values[l.Name] = l.Value
	}
	return values, badInput(file, err)
}
