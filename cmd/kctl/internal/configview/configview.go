// Package configview has the output columns for settings, and the code that alters them, which
// `kctl config` and `kctl topic` share.
package configview

import (
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
)

func ConfigColumns() []output.Column[ops.ConfigRow] {
	return []output.Column[ops.ConfigRow]{
		{Key: "key", Doc: "name of the setting", Value: func(r ops.ConfigRow) any { return r.Key }},
		{
			Key: "value", Doc: "value of the setting; null if it has no value or is secret",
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
			Key: "source",
			Doc: "where the value comes from: default, static (a configuration file, environment variable or flag), " +
				"dynamic-default (set for all brokers), or dynamic (set on this resource)",
			Value: func(r ops.ConfigRow) any { return ops.ConfigSourceName(r.Source) },
		},
		{
			Key: "read_only", Head: "READONLY", Doc: "whether changing the setting requires a restart",
			Value: func(r ops.ConfigRow) any { return r.ReadOnly },
		},
		{
			Key: "sensitive", Wide: true, Doc: "whether the value is secret and therefore not returned by the brokers",
			Value: func(r ops.ConfigRow) any { return r.Sensitive },
		},
	}
}

func AlterationColumns() []output.Column[ops.ConfigAlteration] {
	show := func(v *string) string {
		if v == nil {
			return "(default)"
		}
		return *v
	}
	return []output.Column[ops.ConfigAlteration]{
		{
			Key: "resource", Doc: "the resource that the setting belongs to",
			Value: func(a ops.ConfigAlteration) any { return a.Resource.String() },
		},
		{Key: "key", Doc: "name of the setting", Value: func(a ops.ConfigAlteration) any { return a.Key }},
		{
			Key: "from", Doc: "previous value; null if it was not set on this resource",
			Value: func(a ops.ConfigAlteration) any { return a.From },
			Text:  func(a ops.ConfigAlteration) string { return show(a.From) },
		},
		{
			Key: "to", Doc: "new value; null if it is no longer set on this resource",
			Value: func(a ops.ConfigAlteration) any { return a.Resource.DisplayValue(a.Key, a.To) },
			Text:  func(a ops.ConfigAlteration) string { return show(a.Resource.DisplayValue(a.Key, a.To)) },
		},
		{
			Key: "status", Doc: "done, planned (with --dry-run), unchanged (an unknown setting was unset), or " +
				"unconfirmed (a broker has not reported the change)",
			Value: func(a ops.ConfigAlteration) any { return a.Status },
		},
	}
}

// AlterConfigs changes settings of one or more resources, and waits until the brokers show the new
// values.
func AlterConfigs(s *ui.Session, c *cli.Context, changes []ops.ConfigAlteration) ([]ops.ConfigAlteration, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	seen := map[ops.ConfigResource]bool{}
	for _, a := range changes {
		if !seen[a.Resource] {
			seen[a.Resource] = true
			if err := ops.FillPreviousValues(ctx, l.OpsClient(), a.Resource, changes); err != nil {
				return nil, err
			}
		}
	}
	var rows []ops.ConfigAlteration
	status, err := l.Run(c, configops.AlterConfigsChange(l.OpsClient(), changes, func(accepted []ops.ConfigAlteration) { rows = accepted }))
	for i := range rows {
		rows[i].Status = status
		if rows[i].DeletesUnknownSetting() {
			rows[i].Status = "unchanged"
		}
	}
	return rows, err
}
