package cmdline

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/config"
)

// ParseConfigPairs reads repeated -c KEY=VALUE.
func ParseConfigPairs(given []string) ([]output.Field, error) {
	var out []output.Field
	for _, g := range given {
		key, value, ok := strings.Cut(g, "=")
		if key = strings.TrimSpace(key); !ok || key == "" {
			return nil, exit.Usagef("%q: expected KEY=VALUE", g)
		}
		for _, m := range out {
			if m.Key == key {
				return nil, exit.Usagef("%s is specified twice", key)
			}
		}
		if err := config.CheckAmbiguousDuration(key, value); err != nil {
			return nil, exit.Usagef("%s", err)
		}
		out = append(out, output.Field{Key: key, Value: value})
	}
	return out, nil
}

// CheckArgCount checks that the number of arguments is between least and most. A negative most means
// that there is no upper limit.
func CheckArgCount(c *cli.Context, least, most int, what string) error {
	switch n := c.Args().Len(); {
	case n < least:
		return exit.Usagef("missing %s", what)
	case most >= 0 && n > most:
		return exit.Usagef("too many arguments: %s", strings.Join(c.Args().Slice()[most:], " "))
	}
	return nil
}

// JoinFlags concatenates groups of flags.
func JoinFlags(own []cli.Flag, groups ...[]cli.Flag) []cli.Flag {
	return slices.Concat(append([][]cli.Flag{own}, groups...)...)
}

func ConfigFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name: "config", Aliases: []string{"c"}, Usage: "`KEY=VALUE`: topic setting; the value may include a unit " +
			"(7d, 512MiB); repeatable",
	}
}
