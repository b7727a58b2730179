package output

import (
	"cmp"
	"math/big"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// lists are the names of the commands that print a list.
var lists = []string{"list", "members", "producers", "find-hanging"}

// WithSorting gives --sort and --reverse to every list in a tree of commands.
func WithSorting(tree []*cli.Command) []*cli.Command {
	for _, c := range tree {
		if slices.Contains(lists, c.Name) {
			c.Flags = append(slices.Clip(c.Flags),
				&cli.StringFlag{Name: "sort", Category: "Output", Usage: "order by `COLUMN`; numbers begin with the largest"},
				&cli.BoolFlag{Name: "reverse", Category: "Output", Usage: "the opposite order"})
		}
		WithSorting(c.Subcommands)
	}
	return tree
}

// sortColumn finds a column by its key, its heading, or the beginning of only one of those.
func sortColumn[T any](cols []Column[T], word string) (Column[T], error) {
	plain := strings.NewReplacer("-", "_", " ", "_")
	name := plain.Replace(strings.ToLower(word))
	var keys []string
	var begun []Column[T]
	for _, c := range cols {
		heading := plain.Replace(strings.ToLower(c.heading()))
		if c.Key == name || heading == name {
			return c, nil
		}
		keys = append(keys, c.Key)
		if strings.HasPrefix(c.Key, name) || strings.HasPrefix(heading, name) {
			begun = append(begun, c)
		}
	}
	if len(begun) != 1 {
		return Column[T]{}, exit.Usagef("cannot sort by %q; there are %s", word, strings.Join(keys, ", "))
	}
	return begun[0], nil
}

// sorted returns the rows in the order that the user asked for.
func sorted[T any](p *Printer, cols []Column[T], rows []T) ([]T, error) {
	if p.sort == "" && !p.reverse {
		return rows, nil
	}
	value := func(T) any { return nil }
	if p.sort != "" {
		c, err := sortColumn(cols, p.sort)
		if err != nil {
			return nil, err
		}
		value, p.sort = c.Value, c.Key // fit keeps that column
	}
	values := make([]any, len(rows))
	for i, r := range rows {
		values[i] = value(r)
	}
	out := make([]T, len(rows))
	for i, from := range sortedIndexes(values, p.reverse) {
		out[i] = rows[from]
	}
	return out, nil
}

// sortedIndexes returns the indexes of values in sort order: numbers descending, then texts
// ascending, then unknown values. Unknown values stay last even if reverse is set.
func sortedIndexes(values []any, reverse bool) []int {
	type key struct {
		index, kind int
		number      *big.Rat
		text        string
	}
	const number, text, unknown = 0, 1, 2
	keys := make([]key, len(values))
	for i, v := range values {
		keys[i] = key{index: i, kind: text, text: PlainText(v)}
		encoded, _ := JSONBytes(v) // a value that has no JSON is text
		if n, ok := new(big.Rat).SetString(string(encoded)); ok {
			keys[i].kind, keys[i].number = number, n
		} else if string(encoded) == "null" {
			keys[i].kind = unknown
		}
	}
	slices.SortFunc(keys, func(a, b key) int {
		if a.kind != b.kind {
			return a.kind - b.kind
		}
		c := strings.Compare(a.text, b.text)
		if a.kind == number {
			c = b.number.Cmp(a.number)
		}
		c = cmp.Or(c, a.index-b.index)
		if reverse {
			return -c
		}
		return c
	})
	indexes := make([]int, len(keys))
	for i, k := range keys {
		indexes[i] = k.index
	}
	return indexes
}
