// Package ui handles kctl's interaction with the user and the process environment. A [Session]
// holds the standard streams, the terminal's properties, the environment variables and the clock,
// so that tests can replace them. The package also reads input files, prompts for confirmations and
// passwords, and wraps, colours and escapes text for the terminal.
package ui

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/fileowner"
)

// Session holds a command's streams, environment and clock. Tests supply their own.
type Session struct {
	In       io.Reader     // standard input; read through Open
	Out      *bufio.Writer // results; flushed at the end and whenever a stream of records pauses
	Stderr   io.Writer     // progress, warnings, errors
	stderrMu sync.Mutex    // the client's callbacks write to Stderr too
	InTTY    bool
	OutTTY   bool
	ErrTTY   bool
	columns  int  // of the terminal; 0 without one
	Colours  bool // colours on Stderr
	Getenv   func(string) string
	Now      func() time.Time
	Build    BuildInfo

	// OutColours indicates whether stdout may use colours; see ColourByState.
	OutColours bool
	// Interrupt is closed at Ctrl-C or SIGTERM, and ends every wait for input.
	Interrupt <-chan struct{}
	// FinalNote is printed to stderr after the result, where it does not scroll out of sight.
	FinalNote string

	ClientFile map[string]string // properties from --command-config; nil until the file is read
	// ProviderOrigins lists, for each client property, the files and variables that config
	// providers have read to resolve it.
	ProviderOrigins map[string][]ValueOrigin
	warned          sync.Map // the warnings that WarnOnce has printed
	// NoController indicates that the cluster was found to have no controller. That is then the
	// likely cause of a timeout, and a longer --timeout or another address would not help.
	NoController atomic.Bool
	// Owners tracks the owners of a broker's directories, so that ReportError can restore the
	// ownership of the files in them. A command must add each directory before it writes there.
	Owners fileowner.Tracker
}

// NewSession returns the session of this process.
func NewSession(build BuildInfo) *Session {
	return &Session{
		Build:   build,
		In:      os.Stdin,
		Out:     bufio.NewWriterSize(os.Stdout, 64<<10),
		Stderr:  os.Stderr,
		InTTY:   isTerminal(os.Stdin),
		OutTTY:  isTerminal(os.Stdout),
		ErrTTY:  isTerminal(os.Stderr),
		columns: max(terminalColumns(os.Stdout), terminalColumns(os.Stderr)),
		Getenv:  os.Getenv,
		Now:     time.Now,
	}
}

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// Flush writes the buffered output to stdout. A closed pipe (kctl ... | head) ends the command, but
// is not a failure.
func (s *Session) Flush() error {
	if err := s.Out.Flush(); err != nil {
		return fmt.Errorf("write to stdout: %w", err)
	}
	return nil
}

// Info writes a progress or status line to stderr. On a terminal it is wrapped. Control characters
// are escaped, except in the arguments that come from Colourise.
func (s *Session) Info(format string, args ...any) {
	text := EscapeControlChars(fmt.Sprintf(format, args...))
	for _, arg := range args {
		if word, ok := arg.(ColouredText); ok {
			text = strings.Replace(text, EscapeControlChars(string(word)), string(word), 1)
		}
	}
	if s.ErrTTY {
		text = wrap("", text, s.TerminalWidth())
	}
	s.stderrMu.Lock()
	defer s.stderrMu.Unlock()
	fmt.Fprintln(s.Stderr, text)
}

// ProgressPrinter returns a function that prints a progress line at intervals: first after 3 s,
// then every 2 s on a terminal and every 10 s elsewhere.
func (s *Session) ProgressPrinter() func(line string) {
	interval, next := 10*time.Second, s.Now().Add(3*time.Second)
	if s.ErrTTY {
		interval = 2 * time.Second
	}
	return func(line string) {
		if s.Now().After(next) {
			s.Info("%s", line)
			next = s.Now().Add(interval)
		}
	}
}

func (s *Session) Warn(format string, args ...any) {
	s.Info("%s %s", s.Colourise("33", "warning:"), exit.ReplaceLibraryPhrases(fmt.Sprintf(format, args...)))
}

// WarnOnce is like Warn, but prints each distinct message only once.
func (s *Session) WarnOnce(format string, args ...any) {
	if _, seen := s.warned.LoadOrStore(fmt.Sprintf(format, args...), true); !seen {
		s.Warn(format, args...)
	}
}

// ColouredText is text whose only control characters are the escape sequences for its colour.
type ColouredText string

// Colourise wraps a word in an SGR colour when colours are on.
func (s *Session) Colourise(sgr, word string) ColouredText {
	if !s.Colours {
		return ColouredText(EscapeToOneLine(word))
	}
	return ColouredText(withSGR(sgr, EscapeToOneLine(word)))
}

// ReportError prints an error and returns the status of the process.
func (s *Session) ReportError(err error) int {
	if err := s.Owners.RestoreOwner(); err != nil {
		s.Warn("%v; run chown on these files before starting the broker", err)
	}
	_ = s.Out.Flush() // for a failed command; a successful one has already called Flush
	if s.FinalNote != "" {
		s.Info("%s", s.FinalNote)
	}
	// the broken pipe is stdout, not a broker connection
	if err == nil || errors.Is(err, syscall.EPIPE) && !errors.As(err, new(*net.OpError)) {
		return exit.OK
	}
	status, advice := exit.Classify(err)
	if status == exit.Interrupted || status == exit.Usage && isClosed(s.Interrupt) { // the interrupt truncated an input
		return exit.Interrupted
	}
	if status == exit.Timeout && s.NoController.Load() {
		advice = exit.NoControllerAdvice
	}
	if f, ok := errors.AsType[*exit.Error](err); !ok || !f.Printed {
		s.Info("%s %s", s.Colourise("31", "error:"), exit.ErrorText(err))
	}
	if advice != "" {
		s.Info("%s %s", s.Colourise("36", "try:"), advice)
	}
	return status
}

// BindAction binds a command's function to the session.
func (s *Session) BindAction(run func(*Session, *cli.Context) error) cli.ActionFunc {
	return func(c *cli.Context) error { return run(s, c) }
}

// BuildInfo identifies the binary.
type BuildInfo struct {
	Version, Commit, Date string
	Modified              bool // built from a tree with changes that are not committed
}
