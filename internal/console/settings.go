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

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/security/acl"
)

func settingValue(c kadm.Config) string {
	if c.Sensitive && c.Value == nil && c.Source != kmsg.ConfigSourceDefaultConfig {
		return "(hidden)"
	}
	return c.MaybeValue()
}

// commonSettings come first on a page.
var commonSettings = []string{
	retentionTime, retentionSize, cleanupPolicy, "min.insync.replicas", "max.message.bytes", "compression.type",
}

// settingsTable lists the settings of one resource, with the defaults last. The form in each row
// changes that setting on the resource target.
func settingsTable(v *request, target ops.ConfigResource, described kadm.ResourceConfigs) error {
	var set, defaults [][]any
	for _, r := range described {
		if r.Err != nil {
			return r.Err
		}
		slices.SortFunc(r.Configs, func(a, b kadm.Config) int { return cmp.Compare(a.Key, b.Key) })
		if v.ExportFormat() == "" {
			rank := func(c kadm.Config) uint { return uint(slices.Index(commonSettings, strings.TrimPrefix(c.Key, "log."))) }
			slices.SortStableFunc(r.Configs, func(a, b kadm.Config) int { return cmp.Compare(rank(a), rank(b)) })
		}
		for _, c := range r.Configs {
			source := strings.ToLower(strings.ReplaceAll(strings.TrimSuffix(c.Source.String(), "_CONFIG"), "_", " "))
			e := target.Explain(c.Key, settingValue(c))
			value := page.ValueWithHint{Value: e.Display}
			if e.Display != settingValue(c) {
				value.Hint = settingValue(c)
			}
			row := []any{page.ValueWithHint{Value: c.Key, Hint: e.Doc}, page.DisplayValue{As: value, Export: settingValue(c)}}
			if c.Source == kmsg.ConfigSourceDefaultConfig {
				defaults = append(defaults, append(row, badge(page.ToneInfo, source)))
			} else {
				set = append(set, append(row, badge(page.ToneGood, source)))
			}
		}
	}
	v.AddTable("Settings", "Name, Value, Source", append(set, defaults...)).AddColumn("Edit", func(row []any) any {
		name := page.ExportText(row[0])
		e := target.Explain(name, page.ExportText(row[1]))
		if !e.Changeable {
			return ""
		}
		value := page.Field{Name: "value", Label: "New value", Value: e.Input, Suggestions: e.Choices, Help: emptyValue}
		if strings.HasSuffix(name, cleanupPolicy) {
			value.Value = cmp.Or(value.Value, noPolicy)
			value.Help = "To disable cleanup and keep all records, type " + noPolicy + ". Leaving the field blank " +
				"restores the default policy, which may delete records."
		}
		if e.Secret {
			value.Value, value.Type = "", "password"
		}
		return v.rowFormCell("Edit", page.Form{
			Title: changeSetting, Button: "Save", Fields: []page.Field{hiddenField("setting", name), value},
		})
	})
	return nil
}

const (
	changeSetting = "Change setting"
	emptyValue    = "An empty field restores the default."
	noPolicy      = `""` // what a user types for the empty cleanup.policy
)

func settingForm(v *request, scope string, r ops.ConfigResource) {
	key := strings.TrimSpace(v.input("setting"))
	value := page.Field{Name: "value", Label: "Value", Help: "Units are accepted, such as 7 days or 512 MiB."}
	if v.posted() && ops.LooksSecret(key) {
		value.Type = "password" // so that it is not sent back
	}
	f := page.Form{Title: changeSetting, Help: scope + emptyValue}
	f.Fields = []page.Field{{Name: "setting", Label: "Name"}, value}
	v.addAction(f, func() (ops.Change, error) {
		return settingChange(v, r, key, strings.TrimSpace(v.input("value"))), nil
	})
}

// localSettings reads a resource's settings from this broker, which responds even if other brokers
// do not. It returns nothing if the user may not describe the settings.
func (v *request) localSettings(r ops.ConfigResource, keys ...string) map[string]string {
	kind, name := acl.Cluster, acl.ClusterResourceName
	if r.Kind == kmsg.ConfigResourceTypeTopic {
		kind, name = acl.Topic, r.Name
	}
	if !v.may(acl.DescribeConfigs, kind, name) {
		return nil
	}
	resp, err := r.DescribeRequest(keys).RequestWith(v.ctx, v.brokerHandle(v.ID))
	if err != nil {
		return nil
	}
	rows, _ := ops.ConfigRowsOf(resp) // none after an error
	values := map[string]string{}
	for _, row := range rows {
		if row.Value != nil {
			values[row.Key] = *row.Value
		}
	}
	return values
}

// settingChange sets a setting, or resets it if text is empty. The success message gives the new
// value with a readable unit.
func settingChange(v *request, r ops.ConfigResource, key, text string) ops.Change {
	whose := r.String()
	if r == ops.BrokerDefaults() {
		whose = "all brokers"
	}
	if text == "" {
		v.setSuccessMessage("%s of %s was reset to its default.", key, whose)
		return configops.AlterConfigsChange(v.ops(), r.Unset(key), func([]ops.ConfigAlteration) {})
	}
	value := ops.ToKafkaConfigValue(r.Scope(), key, text)
	if text == noPolicy && strings.HasSuffix(key, cleanupPolicy) {
		value = ""
	}
	old, known := v.localSettings(r, key)[key]
	switch now, before := r.Explain(key, value), r.Explain(key, old); {
	case now.Secret || before.Secret:
		v.setSuccessMessage("%s of %s was changed.", key, whose)
	case known && old != "" && old != value:
		v.setSuccessMessage("%s of %s is now %s; it was %s.", key, whose, cmp.Or(now.Display, "empty"), before.Display)
	default:
		v.setSuccessMessage("%s of %s is now %s.", key, whose, cmp.Or(now.Display, "empty"))
	}
	return configops.AlterConfigsChange(v.ops(), r.Set(value, key), func([]ops.ConfigAlteration) {})
}

// logLevel shows a broker's log level and offers to change it. An embedded broker has none.
func logLevel(ctx context.Context, v *request, id int32) error {
	const kind = kmsg.ConfigResourceTypeBrokerLogger
	describe := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kind, ResourceName: fmt.Sprint(id),
	}}}
	resp, err := describe.RequestWith(ctx, v.brokerHandle(id))
	if err != nil {
		return err
	}
	loggers := resp.Resources[0]
	if len(loggers.Configs) == 0 {
		return codeError(loggers.ErrorCode, loggers.ErrorMessage)
	}
	root := loggers.Configs[0]
	v.AddTile("Log level", *root.Value)
	v.addAction(page.Form{Title: "Set log level", Help: "The log level applies until the broker restarts.", Fields: []page.Field{
		{Name: "level", Label: "Level", Value: *root.Value, Options: []string{"DEBUG", "INFO", "WARN", "ERROR"}},
	}}, func() (ops.Change, error) {
		v.setSuccessMessage("Broker %d logs at level %s until it restarts.", id, v.input("level"))
		level := ops.ConfigResource{Kind: kind, Name: fmt.Sprint(id)}.Set(v.input("level"), root.Name)
		ch := configops.AlterConfigsChange(v.ops(), level, func([]ops.ConfigAlteration) {})
		ch.Confirm = nil // the level applies only to that one broker
		return ch, nil
	})
	return nil
}

func configPage(v *request) error {
	settingForm(v, "The change applies to all brokers. ", ops.BrokerDefaults())
	ctx, cancel := v.shortContext()
	defer cancel()
	described, err := v.admin.DescribeBrokerConfigs(ctx, v.reportingBrokers()...)
	if len(described) == 0 {
		return err
	}
	v.warnIfIncomplete(err)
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
	if len(v.view.Brokers) > 1 && v.ExportFormat() == "" {
		v.AddNote(page.ToneInfo, "Changes made here apply to all brokers that do not override the setting.")
	}
	others := func(r kadm.ResourceConfig) bool { return r.Name != fmt.Sprint(v.ID) }
	err = settingsTable(v, ops.BrokerDefaults(), slices.DeleteFunc(described, others))
	tableIfAny(v, "Differences between brokers", "Name, Value, Brokers", rows)
	return err
}
