package output

import (
	"cmp"
	"math/big"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// listCommands are the names of the commands that print a list.
var listCommands = []string{"list", "members", "producers", "find-hanging"}

// WithSortFlags adds --sort and --reverse to every list command in a command tree.
func WithSortFlags(tree []*cli.Command) []*cli.Command {
	for _, c := range tree {
		if slices.Contains(listCommands, c.Name) {
			c.Flags = append(slices.Clip(c.Flags),
				&cli.StringFlag{Name: "sort", Category: "Output", Usage: "sort by `COLUMN`; numbers are sorted in " +
					"descending order"},
				&cli.BoolFlag{Name: "reverse", Category: "Output", Usage: "reverse the sort order"})
		}
		WithSortFlags(c.Subcommands)
	}
	return tree
}

// sortColumn finds a column by its key, its heading, or an unambiguous prefix of either.
func sortColumn(cols []Column[int], word string) (Column[int], error) {
	plain := strings.NewReplacer("-", "_", " ", "_")
	name := plain.Replace(strings.ToLower(word))
	var keys []string
	var begun []Column[int]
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
		return Column[int]{}, exit.Usagef("cannot sort by %q; valid columns are %s", word, strings.Join(keys, ", "))
	}
	return begun[0], nil
}

// sorted returns the rows in the order that the user asked for.
func sorted(p *Printer, s rowSet) (rowSet, error) {
	if p.sort == "" && !p.reverse {
		return s, nil
	}
	values := make([]any, len(s.rows))
	if p.sort != "" {
		c, err := sortColumn(s.cols, p.sort)
		if err != nil {
			return s, err
		}
		p.sort = c.Key // fitToWidth never drops this column
		for i, r := range s.rows {
			values[i] = c.Value(r)
		}
	}
	return rowSet{s.cols, atIndexes(s.rows, sortedIndexes(values, p.reverse))}, nil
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
		encoded, _ := MarshalJSONUnescaped(v) // a value that cannot be encoded sorts as text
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
