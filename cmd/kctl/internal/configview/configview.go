// Package configview changes and shows settings, for `kctl config` and `kctl topic`.
package configview

import (
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/configops"
)

func ConfigColumns() []output.Column[ops.ConfigRow] {
	return []output.Column[ops.ConfigRow]{
		{Key: "key", Doc: "name of the setting", Value: func(r ops.ConfigRow) any { return r.Key }},
		{
			Key: "value", Doc: "its value; null when there is none or when it is secret",
			Value: func(r ops.ConfigRow) any { return r.Value },
			Text: func(r ops.ConfigRow) string {
				switch {
				case r.Sensitive && r.Value == nil && r.Source != kmsg.ConfigSourceDefaultConfig:
					return "(hidden)"
				case r.Value == nil:
					return "(null)"
				case *r.Value == "":
					return `""`
				}
				return *r.Value
			},
		},
		{
			Key:   "source",
			Doc:   "default; static (file, environment, flag); dynamic-default (set for all brokers); dynamic (set on this very thing)",
			Value: func(r ops.ConfigRow) any { return ops.SourceName(r.Source) },
		},
		{
			Key: "read_only", Head: "READONLY", Doc: "whether it takes a restart to change it",
			Value: func(r ops.ConfigRow) any { return r.ReadOnly },
		},
		{
			Key: "sensitive", Wide: true, Doc: "whether brokers keep the value to themselves",
			Value: func(r ops.ConfigRow) any { return r.Sensitive },
		},
	}
}

func AlterationColumns() []output.Column[ops.Alteration] {
	show := func(v *string) string {
		if v == nil {
			return "(default)"
		}
		return *v
	}
	return []output.Column[ops.Alteration]{
		{Key: "resource", Doc: "whose setting it is", Value: func(a ops.Alteration) any { return a.Resource.String() }},
		{Key: "key", Doc: "name of the setting", Value: func(a ops.Alteration) any { return a.Key }},
		{
			Key: "from", Doc: "value before; null when it was not set here", Value: func(a ops.Alteration) any { return a.From },
			Text: func(a ops.Alteration) string { return show(a.From) },
		},
		{
			Key: "to", Doc: "value after; null when it is not set here any more",
			Value: func(a ops.Alteration) any { return a.Resource.Shown(a.Key, a.To) },
			Text:  func(a ops.Alteration) string { return show(a.Resource.Shown(a.Key, a.To)) },
		},
		{
			Key: "status", Doc: "done; planned with --dry-run; unchanged for an unknown name; " +
				"unconfirmed when a broker does not show the change",
			Value: func(a ops.Alteration) any { return a.Status },
		},
	}
}

// Alter changes settings of one or more resources, and waits until the brokers show the new values.
func Alter(s *ui.Session, c *cli.Context, changes []ops.Alteration) ([]ops.Alteration, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	seen := map[ops.Resource]bool{}
	for _, a := range changes {
		if !seen[a.Resource] {
			seen[a.Resource] = true
			if err := ops.FillPrevious(ctx, l.Ops(), a.Resource, changes); err != nil {
				return nil, err
			}
		}
	}
	var rows []ops.Alteration
	status, err := l.Run(c, configops.Change(l.Ops(), changes, func(accepted []ops.Alteration) { rows = accepted }))
	for i := range rows {
		rows[i].Status = status
		if rows[i].DeletesNothing() {
			rows[i].Status = "unchanged"
		}
	}
	return rows, err
}
