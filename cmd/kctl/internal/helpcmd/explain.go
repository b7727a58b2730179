// Package helpcmd implements `kctl explain`, `kctl man` and shell completion. The man pages and the
// completions are generated from the command tree. Topic, group and subject names are fetched from
// the cluster and cached briefly.
package helpcmd

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// ExplainCommand is `kctl explain`. explainConfig is a copy of the command `kctl config explain`,
// and becomes the subcommand `kctl explain config`.
func ExplainCommand(s *ui.Session, explainConfig *cli.Command) *cli.Command {
	explainConfig.Name = "config"
	explainConfig.Description = cmdline.BuildDescription("Shows the description, default and valid values of each specified "+
		"setting. This is the same as kctl config explain.", "kctl explain config retention.ms",
		"kctl explain config min.insync.replicas cleanup.policy")
	return &cli.Command{
		Name:  "explain",
		Usage: "look up an error code, setting or request type without connecting to a cluster",
		Subcommands: []*cli.Command{
			explainErrorCommand(s),
			explainConfig,
			explainAPICommand(s),
		},
	}
}

func explainErrorCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[*kerr.Error]{
		{Key: "name", Doc: "the Kafka error name", Value: func(e *kerr.Error) any { return e.Message }},
		{Key: "code", Right: true, Doc: "the error code", Value: func(e *kerr.Error) any { return e.Code }},
		{Key: "retriable", Doc: "whether a retry may succeed", Value: func(e *kerr.Error) any { return e.Retriable }},
		{Key: "meaning", Doc: "description of the error", Value: func(e *kerr.Error) any { return e.Description }},
		{
			Key: "advice", Doc: "suggested action",
			Head: "-", Value: func(e *kerr.Error) any { return exit.KafkaErrorInfos[e.Code].Advice },
		},
	}
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "error",
		Usage:     "explain Kafka error codes",
		ArgsUsage: "[CODE | NAME]...",
		Description: cmdline.BuildDescription("Describes Kafka errors by code or name, and suggests a fix where one is "+
			"known. Without arguments, lists all errors.",
			"kctl explain error 22",
			"kctl explain error NOT_ENOUGH_REPLICAS",
			"kctl explain error -o jsonl"),
		Flags: output.Flags(),
		Action: func(c *cli.Context) error {
			for _, word := range c.Args().Slice() {
				if len(exit.LookupKafkaErrors([]string{word})) == 0 {
					return &exit.Error{
						Status: exit.NotFound, Text: "unknown error code or name: " + word,
						Advice: "run `kctl " +
							"explain error` to list all errors",
					}
				}
			}
			found := exit.LookupKafkaErrors(c.Args().Slice())
			if format := c.String("output"); format == "" && c.Args().Len() > 0 {
				for _, e := range found {
					explainCode(s, e)
				}
				return nil
			}
			return output.PrintListAction(s, cols, func(*ui.Session, *cli.Context) ([]*kerr.Error, error) { return found, nil })(c)
		},
	})
}

func explainCode(s *ui.Session, e *kerr.Error) {
	retriable := "not retriable"
	if e.Retriable {
		retriable = "retriable"
	}
	fmt.Fprintf(s.Out, "%s (%d), %s\n%s\n", e.Message, e.Code, retriable, ui.WrapText("  ", e.Description, s.TerminalWidth()))
	if advice := exit.KafkaErrorInfos[e.Code].Advice; advice != "" {
		fmt.Fprintln(s.Out, ui.WrapText("  try: ", advice, s.TerminalWidth()))
	}
}

type apiRow struct {
	key    int16
	name   string
	newest int16
}

func explainAPICommand(s *ui.Session) *cli.Command {
	cols := []output.Column[apiRow]{
		{Key: "key", Right: true, Doc: "the API key of the request type", Value: func(a apiRow) any { return a.key }},
		{Key: "name", Doc: "the name of the request type", Value: func(a apiRow) any { return a.name }},
		{
			Key: "newest", Right: true, Doc: "the highest version that this kctl supports",
			Value: func(a apiRow) any { return a.newest },
		},
	}
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "api",
		Usage:     "look up Kafka protocol request types",
		ArgsUsage: "[KEY | NAME]...",
		Description: cmdline.BuildDescription("Shows the API key and name of Kafka request types, and the highest version of "+
			"each that this kctl supports. Without arguments, lists all request types.",
			"kctl explain api 1",
			"kctl explain api Produce",
			"kctl explain api"),
		Flags: output.Flags(),
		Action: output.PrintListAction(s, cols, func(s *ui.Session, c *cli.Context) ([]apiRow, error) {
			var out []apiRow
			for key := int16(0); key <= kmsg.MaxKey; key++ {
				r := kmsg.RequestForKey(key)
				if r == nil {
					continue
				}
				row := apiRow{key, kmsg.NameForKey(key), r.MaxVersion()}
				if c.Args().Len() == 0 || wantsAPI(c.Args().Slice(), row) {
					out = append(out, row)
				}
			}
			if len(out) == 0 {
				return nil, &exit.Error{Status: exit.NotFound, Text: "unknown request type: " +
					strings.Join(c.Args().Slice(), " ")}
			}
			return out, nil
		}),
	})
}

func wantsAPI(words []string, a apiRow) bool {
	for _, w := range words {
		if w == strconv.Itoa(int(a.key)) || strings.EqualFold(w, a.name) {
			return true
		}
	}
	return false
}
