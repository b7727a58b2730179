package applycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v4"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/properties"
)

// ExportCommand is `kctl export`.
func ExportCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:  "export",
		Usage: "export topics, settings, users, ACLs and quotas as a manifest for kctl apply",
		Description: cmdline.BuildDescription("Prints the cluster's topics, settings, users, ACLs and quotas as a YAML "+
			"manifest that kctl apply can read.\n\n"+
			"Secrets are never exported. Users have no password, and secret settings are listed by name only, in the "+
			"keep field.\n\n"+
			"Internal topics and the schema registry's topic are omitted. Anything that you are not authorized to "+
			"see is reported in warnings and in comments at the top of the file.",
			"kctl export > exported.yaml",
			"kctl export | kctl apply -f - --prune --dry-run"),
		Flags:  admin.ConnectionFlags(),
		Action: func(c *cli.Context) error { return export(s, c) },
	})
}

// exporter describes a cluster as a manifest.
type exporter struct {
	cluster
	m         manifest
	omissions []string // what the export leaves out
}

func export(s *ui.Session, c *cli.Context) error {
	l, err := admin.Connect(s, c)
	if err != nil {
		return err
	}
	defer l.Close()
	e := &exporter{cluster: cluster{l.OpsClient(), c.Context}}
	for _, section := range []struct {
		name string
		add  func(context.Context) error
	}{
		{"topics", e.addTopics},
		{"the settings of brokers, groups and client metrics", e.addConfigs},
		{"users", e.addUsers},
		{"ACLs", e.addACLs},
		{"quotas", e.addQuotas},
	} {
		ctx, cancel := e.withTimeout()
		err := e.omitIfDenied(section.name, section.add(ctx))
		cancel()
		if err != nil {
			return exit.Wrap(section.name, err)
		}
	}
	for _, omission := range e.omissions {
		s.Warn("not exported: %s", ui.EscapeToOneLine(omission))
		fmt.Fprintf(s.Out, "# Not exported: %q\n", omission)
	}
	return output.EncodeYAML(s.Out, e.m)
}

// omitIfDenied records an authorization error as an omission from the export, and returns any other
// error.
func (e *exporter) omitIfDenied(what string, err error) error {
	if !operr.IsDenied(err) {
		return err
	}
	e.omissions = append(e.omissions, what+", which you are not authorized to describe")
	return nil
}

// settingsOf returns the manifest entry for a resource's settings. It returns false if the resource
// must be omitted because its settings cannot be read: an entry without them would make --prune
// remove them.
func (e *exporter) settingsOf(r ops.ConfigResource) (manifestConfig, bool, error) {
	own, err := e.explicitSettings(r)
	c := manifestConfig{Resource: exactString(r.String()), Set: map[string]yaml.Node{}}
	for _, key := range slices.Sorted(maps.Keys(own)) {
		o, _ := config.Lookup(r.Scope(), key)
		if v := own[key]; v == nil || o.IsSecretValue(*v) || r.DisplayValue(key, v) != v || properties.ContainsSecret(*v) {
			c.Keep = append(c.Keep, key)
		} else {
			c.Set[key] = nodeOf(*v)
		}
	}
	return c, err == nil, e.omitIfDenied(r.String()+" with its settings", err)
}

func (e *exporter) addTopics(ctx context.Context) error {
	whole, unknown := e.BestEffort().SurveyCluster(ctx)
	states, err := e.topicStates()
	if err != nil {
		return err
	}
	seen := 0
	for _, name := range slices.Sorted(maps.Keys(states)) {
		t := states[name]
		seen += int(t.partitions)
		if t.internal {
			continue
		}
		c, ok, err := e.settingsOf(ops.TopicResource(name))
		if err != nil {
			return err
		}
		if !ok || c.Set[config.RegistryOwnerKey].Value == "true" {
			continue
		}
		e.m.Topics = append(e.m.Topics, manifestTopic{name, t.partitions, int16(t.replicas), c.Set})
		if len(c.Keep) > 0 { // a topic entry has no keep field
			e.m.Configs = append(e.m.Configs, manifestConfig{Resource: c.Resource, Keep: c.Keep})
		}
	}
	if unknown != nil {
		e.omissions = append(e.omissions, "any topics that you are not authorized to describe")
	} else if hidden := whole.Partitions.Total - seen; hidden > 0 {
		e.omissions = append(e.omissions, "topics that you are not authorized to describe ("+humanize.Count(hidden, "partition")+")")
	}
	return nil
}

// otherResources lists the resources other than topics that can have settings: brokers, groups and
// client metrics subscriptions.
func (e *exporter) otherResources(ctx context.Context) ([]ops.ConfigResource, error) {
	live, err := e.Brokers(ctx)
	if err != nil {
		return nil, err
	}
	all := []ops.ConfigResource{ops.BrokerDefaults()}
	for _, id := range live {
		all = append(all, ops.BrokerResource(id))
	}
	req := kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{
		int8(kmsg.ConfigResourceTypeBroker), int8(kmsg.ConfigResourceTypeGroupConfig),
		int8(kmsg.ConfigResourceTypeClientMetrics),
	}}
	resp, err := req.RequestWith(ctx, e.Kafka)
	if err != nil || resp.Version == 0 { // Apache Kafka before 4.1
		e.omissions = append(e.omissions, "the settings of groups and client metrics, which the brokers did not list")
		return all, ctx.Err()
	}
	for _, listed := range resp.ConfigResources {
		r := ops.ConfigResource{Kind: kmsg.ConfigResourceType(listed.Type), Name: listed.Name}
		if r.Kind != kmsg.ConfigResourceTypeBroker {
			all = append(all, r)
		} else if !slices.Contains(all, r) {
			e.omissions = append(e.omissions, "the settings of "+r.String()+", which is down")
		}
	}
	return all, operr.FromCode(resp.ErrorCode, nil)
}

func (e *exporter) addConfigs(ctx context.Context) error {
	all, err := e.otherResources(ctx)
	if err != nil {
		return err
	}
	slices.SortFunc(all, func(a, b ops.ConfigResource) int { return cmp.Compare(a.String(), b.String()) })
	for _, r := range all {
		c, _, err := e.settingsOf(r)
		if err != nil {
			return err
		}
		if len(c.Set)+len(c.Keep) > 0 {
			e.m.Configs = append(e.m.Configs, c)
		}
	}
	return nil
}

func (e *exporter) addUsers(ctx context.Context) error {
	users, err := e.Users(ctx)
	for _, name := range slices.Sorted(maps.Keys(users)) {
		e.m.Users = append(e.m.Users, manifestUser{Name: exactString(escapeUserName(name))})
	}
	return err
}

func (e *exporter) addACLs(ctx context.Context) error {
	all, err := e.ACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil
	}
	heads, alike := ops.ACLs{}, map[acl.Binding][]acl.Binding{}
	for _, b := range all.Sorted() {
		head := b
		head.Operation = acl.All
		heads[head], alike[head] = true, append(alike[head], b)
	}
	order := heads.Sorted()
	slices.SortStableFunc(order, func(a, b acl.Binding) int { return cmp.Compare(a.Principal, b.Principal) })
	for _, head := range order {
		if entry, ok := aclEntry(alike[head]); ok {
			e.m.ACLs = append(e.m.ACLs, entry)
		} else {
			e.omissions = append(e.omissions, fmt.Sprintf("the ACLs %v, which a manifest cannot express", alike[head]))
		}
	}
	return err
}

func (e *exporter) addQuotas(ctx context.Context) error {
	quotas, err := e.Quotas(ctx, nil)
	for _, q := range quotas {
		if entry, ok := quotaEntry(q); ok {
			e.m.Quotas = append(e.m.Quotas, entry)
		} else {
			e.omissions = append(e.omissions, fmt.Sprintf("the quota of %s, which a manifest cannot express", q.Entity))
		}
	}
	return err
}
