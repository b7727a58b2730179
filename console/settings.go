package console

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/console/page"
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

func settingForm(v *visit, scope string, alter func([]kadm.AlterConfig) (kadm.AlterConfigsResponses, error)) {
	v.action(page.Form{Title: "Change setting", Help: scope + "An empty value restores the default.", Fields: []page.Field{
		{Name: "setting", Label: "Name"}, {Name: "value", Label: "Value"},
	}}, func() error {
		change := kadm.AlterConfig{Op: kadm.DeleteConfig, Name: strings.TrimSpace(v.input("setting"))}
		if value := strings.TrimSpace(v.input("value")); value != "" {
			change.Op, change.Value = kadm.SetConfig, &value
		}
		results, err := alter([]kadm.AlterConfig{change})
		for _, r := range results {
			err = cmp.Or(err, explained(r.Err, r.ErrMessage))
		}
		return err
	})
}

func configPage(v *visit) error {
	settingForm(v, "The change applies to all brokers. ", func(change []kadm.AlterConfig) (kadm.AlterConfigsResponses, error) {
		return v.admin.AlterBrokerConfigs(v.ctx, change)
	})
	described, err := v.admin.DescribeBrokerConfigs(v.ctx, reporting(v)...)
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
