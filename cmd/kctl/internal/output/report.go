package output

import (
	"bufio"
	"cmp"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// ReportAction is the action of a command whose result is one object, with a text of its own in place of
// a table. A result that comes with an error is printed before it.
func ReportAction[T any](s *ui.Session, columns []Column[T], find func(*ui.Session, *cli.Context) (*T, error),
	text func(*ui.Session, *Printer, T) error,
) cli.ActionFunc {
	return func(c *cli.Context) error {
		p, err := NewPrinter(s, c)
		if err != nil {
			return err
		}
		if p.Format == "schema" {
			return PrintSchema(p, columns)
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

// IsTable reports whether the output is for people.
func (p *Printer) IsTable() bool { return p.Format == "table" || p.Format == "wide" }

// TextAction is the action of a command that tells people in sentences what it does, and has one
// object as its result. With another format than a table the sentences go to stderr. KCTL_OUTPUT
// does not apply, because scripts that set it read the sentences of these commands.
func TextAction[T any](s *ui.Session, columns []Column[T], do func(*ui.Session, *cli.Context) (*T, error),
) cli.ActionFunc {
	return func(c *cli.Context) error {
		if IsTextFormat(c.String("output")) {
			_, err := do(s, c)
			return err
		}
		return ReportAction(s, columns, func(s *ui.Session, c *cli.Context) (*T, error) {
			stdout := s.Out
			defer func() { s.Out = stdout }()
			s.Out = bufio.NewWriter(s.Stderr)
			result, err := do(s, c)
			return result, cmp.Or(err, s.Flush())
		}, nil)(c)
	}
}

// IsTextFormat reports whether a TextAction command prints its sentences to stdout with a value of --output.
func IsTextFormat(format string) bool { return format == "" || format == "table" || format == "wide" }
