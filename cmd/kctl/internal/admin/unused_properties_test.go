package admin

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
)

func TestUnusedPropertiesAreReported(t *testing.T) {
	tree := []*cli.Command{
		{Name: "produce", Flags: append(ConnectionFlags(), &cli.StringFlag{Name: "acks"})},
		{Name: "consume", Flags: append(ConnectionFlags(), &cli.StringFlag{Name: "group"})},
	}
	for line, want := range map[string]string{
		"produce -X acks=1 -X client.id=a -X client.id=a": "",
		"produce -X acks=1 --acks all":                    "acks has no effect with --acks",
		"produce -X acks=1 -X request.required.acks=0":    "acks is specified more than once",
		"produce -X transactional.id=x":                   "transactional.id has no effect",
		"consume -X acks=1":                               "acks has no effect on kctl consume",
		"consume -X group.id=g":                           "use --group",
		"consume -X isolation.level=read_committed":       "",
	} {
		inv, err := cmdline.Parse(tree, strings.Fields(line))
		got := strings.Join(UnusedPropertyWarnings(inv), ";")
		if err != nil || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, %v; want %q", line, got, err, want)
		}
	}
}
