package output

import (
	"bufio"
	"cmp"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// PrintReportAction returns the action of a command whose result is one object, and which prints
// custom text instead of a table. If find returns both a result and an error, the result is printed
// first.
func PrintReportAction[T any](s *ui.Session, columns []Column[T], find func(*ui.Session, *cli.Context) (*T, error),
	text func(*ui.Session, *Printer, T) error,
) cli.ActionFunc {
	return func(c *cli.Context) error {
		p, err := NewPrinter(s, c)
		if err != nil {
			return err
		}
		if p.Format == "schema" {
			return PrintJSONKeyDocs(p, columns)
		}
		result, failure := find(s, c)
		p.Single = true
		switch {
		case result == nil:
		case p.IsTable() && text != nil:
			err = text(s, p, *result)
		default:
			err = PrintRows(p, columns, []T{*result})
		}
		if failure != nil {
			return failure
		}
		return err
	}
}

// IsTable reports whether the format is one of the human-readable ones, table or wide.
func (p *Printer) IsTable() bool { return p.Format == "table" || p.Format == "wide" }

// PrintMessagesAction returns the action of a command that prints plain-text messages about what it
// does, and has one object as its result. With a format other than table or wide, the messages go
// to stderr and the object to stdout. KCTL_OUTPUT does not apply, because scripts that set it parse
// the messages of these commands.
func PrintMessagesAction[T any](s *ui.Session, columns []Column[T], do func(*ui.Session, *cli.Context) (*T, error),
) cli.ActionFunc {
	return func(c *cli.Context) error {
		if IsTextFormat(c.String("output")) {
			_, err := do(s, c)
			return err
		}
		return PrintReportAction(s, columns, func(s *ui.Session, c *cli.Context) (*T, error) {
			stdout := s.Out
			defer func() { s.Out = stdout }()
			s.Out = bufio.NewWriter(s.Stderr)
			result, err := do(s, c)
			return result, cmp.Or(err, s.Flush())
		}, nil)(c)
	}
}

// IsTextFormat reports whether a PrintMessagesAction prints its messages to stdout with the given
// value of --output.
func IsTextFormat(format string) bool { return format == "" || format == "table" || format == "wide" }
