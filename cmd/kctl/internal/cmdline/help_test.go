package cmdline

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestOnlyFirstParagraphPrecedesFlags(t *testing.T) {
	const head = "kctl try: try it\n\nUsage: kctl try [FLAGS]\n\nSummary.\n\n" +
		"Flags:\n  --all  everything\n\nExamples:\n  kctl try --all\n"
	for text, want := range map[string]string{
		"Summary.":                      head,
		"Summary.\n\nFirst.\n\nSecond.": head + "\nDetails:\nFirst.\n\nSecond.\n",
	} {
		var got strings.Builder
		writeCommand(&got, []string{"try"}, &cli.Command{
			Usage:       "try it",
			Description: BuildDescription(text, "kctl try --all"),
			Flags:       []cli.Flag{&cli.BoolFlag{Name: "all", Usage: "everything"}},
		}, 80)
		if got.String() != want {
			t.Errorf("help for %q:\n%s\nwant:\n%s", text, &got, want)
		}
	}
}
