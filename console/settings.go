package console

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/ops"
)

func settingValue(c kadm.Config) string {
	if c.Sensitive {
		return "(hidden)"
	}
	return c.MaybeValue()
}

// settingsTable lists the settings of one resource, with the defaults last.
func settingsTable(v *visit, described kadm.ResourceConfigs) error {
	var set, defaults [][]any
	for _, r := range described {
		if r.Err != nil {
			return r.Err
		}
		slices.SortFunc(r.Configs, func(a, b kadm.Config) int { return cmp.Compare(a.Key, b.Key) })
		for _, c := range r.Configs {
			source := strings.ToLower(strings.ReplaceAll(strings.TrimSuffix(c.Source.String(), "_CONFIG"), "_", " "))
			if c.Source == kmsg.ConfigSourceDefaultConfig {
				defaults = append(defaults, []any{c.Key, settingValue(c), badge(page.Info, source)})
			} else {
				set = append(set, []any{c.Key, settingValue(c), badge(page.Good, source)})
			}
		}
	}
	v.Table("Settings", "Name, Value, Source", append(set, defaults...))
	return nil
}

func settingForm(v *visit, scope string, r ops.Resource) {
	v.action(page.Form{Title: "Change setting", Help: scope + "An empty value restores the default.", Fields: []page.Field{
		{Name: "setting", Label: "Name"}, {Name: "value", Label: "Value"},
	}}, func() error {
		key, value := strings.TrimSpace(v.input("setting")), strings.TrimSpace(v.input("value"))
		if value == "" {
			return alter(v, r.Unset(key))
		}
		return alter(v, r.Set(value, key))
	})
}

// logLevel shows a broker's log level and offers to change it. An embedded broker has none.
func logLevel(ctx context.Context, v *visit, id int32) error {
	const kind = kmsg.ConfigResourceTypeBrokerLogger
	describe := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kind, ResourceName: fmt.Sprint(id),
	}}}
	resp, err := describe.RequestWith(ctx, requester(v, id))
	if err != nil {
		return err
	}
	loggers := resp.Resources[0]
	if len(loggers.Configs) == 0 {
		return codeError(loggers.ErrorCode, loggers.ErrorMessage)
	}
	root := loggers.Configs[0]
	v.Tile("Log level", *root.Value)
	v.action(page.Form{Title: "Set log level", Help: "It lasts until the broker restarts.", Fields: []page.Field{
		{Name: "level", Label: "Level", Value: *root.Value, Options: []string{"DEBUG", "INFO", "WARN", "ERROR"}},
	}}, func() error {
		resp, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kind, ResourceName: fmt.Sprint(id),
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: root.Name, Value: new(v.input("level"))}},
		}}}).RequestWith(v.ctx, requester(v, id))
		if err != nil {
			return err
		}
		return codeError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
	})
	return nil
}

func configPage(v *visit) error {
	settingForm(v, "The change applies to all brokers. ", ops.BrokerDefaults())
	ctx, cancel := v.briefly()
	defer cancel()
	described, err := v.admin.DescribeBrokerConfigs(ctx, reporting(v)...)
	if len(described) == 0 {
		return err
	}
	v.partial(err)
	slices.SortFunc(described, func(a, b kadm.ResourceConfig) int { return cmp.Compare(a.Name, b.Name) })
	brokers := map[string]map[string][]string{} // by setting and value
	for _, r := range described {
		for _, c := range r.Configs {
			if brokers[c.Key] == nil {
				brokers[c.Key] = map[string][]string{}
			}
			brokers[c.Key][settingValue(c)] = append(brokers[c.Key][settingValue(c)], r.Name)
		}
	}
	var rows [][]any
	for _, name := range slices.Sorted(maps.Keys(brokers)) {
		if values := brokers[name]; len(values) > 1 {
			for _, value := range slices.Sorted(maps.Keys(values)) {
				rows = append(rows, []any{name, value, values[value]})
			}
		}
	}
	v.Title = fmt.Sprint("Settings of broker ", v.ID)
	err = settingsTable(v, slices.DeleteFunc(described, func(r kadm.ResourceConfig) bool { return r.Name != fmt.Sprint(v.ID) }))
	v.Table("Differences between brokers", "Name, Value, Brokers", rows)
	return err
}
