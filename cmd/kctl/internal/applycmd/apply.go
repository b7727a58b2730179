// Package applycmd implements `kctl apply`.
package applycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/textfile"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/configops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/partitionops"
)

// manifest is what apply -f reads.
type manifest struct {
	Topics  []manifestTopic  `yaml:"topics"`
	Configs []manifestConfig `yaml:"configs"`
}

type manifestTopic struct {
	Name              string               `yaml:"name"`
	Partitions        int32                `yaml:"partitions"`
	ReplicationFactor int16                `yaml:"replication_factor"`
	Configs           map[string]yaml.Node `yaml:"configs"`
}

type manifestConfig struct {
	Resource string               `yaml:"resource"` // "broker default", "broker 1", "group billing"
	Set      map[string]yaml.Node `yaml:"set"`
}

// step is one difference between the manifest and the cluster.
type step struct {
	resource, action, key string
	from, to              *string
	status                string
}

func stepColumns() []output.Column[step] {
	show := func(v *string) string {
		if v == nil {
			return ""
		}
		return *v
	}
	return []output.Column[step]{
		{Key: "resource", Doc: "what is changed", Value: func(s step) any { return s.resource }},
		{Key: "action", Doc: "create, add-partitions, set, unset", Value: func(s step) any { return s.action }},
		{Key: "key", Doc: "the setting, or partitions", Value: func(s step) any { return s.key }},
		{Key: "from", Doc: "before; null: none", Value: func(s step) any { return s.from }, Text: func(s step) string { return show(s.from) }},
		{Key: "to", Doc: "after; null: none", Value: func(s step) any { return s.to }, Text: func(s step) string { return show(s.to) }},
		{
			Key:   "status",
			Doc:   "done; planned with --dry-run; failed; unconfirmed when a broker does not show the change",
			Value: func(s step) any { return s.status },
		},
	}
}

func Command(s *ui.Session) *cli.Command {
	return cmdline.Changes.Command(&cli.Command{
		Name:  "apply",
		Usage: "create and change topics and settings to match a file",
		Description: cmdline.Describe("The file is yaml (one or several documents) or json: topics with name, partitions, replication_factor "+
			"and configs; configs with a resource (broker default, broker 1, group NAME) and what to set. "+
			"What is so already is left alone; topics that are not in the file are too. Partitions are added, never taken away; replicas are "+
			"moved by kctl partition reassign. "+
			"The brokers check a dry run too. A resource that they refuse does not stop the others.\n\n"+
			"  topics:\n  - name: orders\n    partitions: 6\n    configs: {retention.ms: 7d, cleanup.policy: "+
			"compact}\n  configs:\n  - resource: broker default\n    set: {log.retention.ms: 3d}",
			"kctl apply -f cluster.yaml --dry-run",
			"kctl apply -f cluster.yaml --prune"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE` to read; - is stdin"},
			&cli.BoolFlag{Name: "prune", Usage: "settings of these topics and resources that the file does not name go back to their defaults"},
			&cli.BoolFlag{Name: "detailed-exitcode", Usage: "exit with 11 when a dry run finds something to do"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, stepColumns(), apply),
	})
}

func apply(s *ui.Session, c *cli.Context) ([]step, error) {
	m, err := readManifest(s, c.String("file"))
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	p := &applyPlan{l: l, ctx: ctx, prune: c.Bool("prune"), accepted: map[acceptedChange]bool{}}
	if err := p.compareWithCluster(m); err != nil {
		return nil, err
	}
	if len(p.steps) == 0 {
		s.Say("nothing to change")
		return nil, nil
	}
	status, err := l.Run(c, p.change())
	for i, s := range p.steps {
		p.steps[i].status = status
		if !p.accepted[acceptedChange{s.resource, s.action}] {
			p.steps[i].status, err = ops.Failed, cmp.Or(err, exit.About(s.resource, fault.ErrNoAnswer))
		}
	}
	if err == nil && status == ops.Planned && c.Bool("detailed-exitcode") {
		err = &exit.Error{Status: exit.Changes, Text: humanize.Count(len(p.steps), "change")}
	}
	return p.steps, err
}

func readManifest(s *ui.Session, file string) (*manifest, error) {
	if file == "" {
		return nil, exit.Usagef("missing -f FILE")
	}
	text, err := s.ReadText(file)
	if err != nil {
		return nil, err
	}
	documents, err := textfile.YAML[manifest](text)
	if err != nil {
		return nil, ui.BadInput(file, err)
	}
	var m manifest
	for _, d := range documents {
		m.Topics, m.Configs = append(m.Topics, d.Topics...), append(m.Configs, d.Configs...)
	}
	if len(m.Topics)+len(m.Configs) == 0 {
		s.Warn("%s names no topic and no settings", ui.InputName(file))
	}
	seen := map[string]bool{}
	for _, t := range m.Topics {
		if t.Name == "" || seen[t.Name] {
			return nil, exit.Usagef("-f %s: every topic needs a name of its own (%q)", file, t.Name)
		}
		if t.Partitions < 0 || t.ReplicationFactor < 0 {
			return nil, exit.Usagef("-f %s: topic %s: partitions and replication_factor are at least 1", file, t.Name)
		}
		if err := checkValues(t.Configs); err != nil {
			return nil, exit.Usagef("-f %s: topic %s: %s", file, t.Name, err)
		}
		seen[t.Name] = true
	}
	for _, c := range m.Configs {
		if err := checkValues(c.Set); err != nil {
			return nil, exit.Usagef("-f %s: %s: %s", file, c.Resource, err)
		}
	}
	return &m, nil
}

// checkValues converts lists to Kafka's form. It refuses nulls and maps, which would silently become empty values.
func checkValues(values map[string]yaml.Node) error {
	for _, k := range slices.Sorted(maps.Keys(values)) {
		n := values[k]
		if n.Kind == yaml.AliasNode {
			n = *n.Alias
			values[k] = n
		}
		if n.Kind == yaml.SequenceNode {
			var list []string
			if err := n.Decode(&list); err != nil {
				return fmt.Errorf("%s: want a value or a list of values", k)
			}
			n = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: strings.Join(list, ",")}
			values[k] = n
		}
		if n.Kind != yaml.ScalarNode || n.Tag == "!!null" {
			return fmt.Errorf("%s: want a value; \"\" is the empty one, and --prune unsets the settings that are not named", k)
		}
		if err := config.CheckAmbiguous(k, n.Value); err != nil {
			return err
		}
	}
	return nil
}

// applyPlan holds the steps and the requests that apply them.
type applyPlan struct {
	l        *admin.Client
	ctx      context.Context
	prune    bool
	accepted map[acceptedChange]bool
	steps    []step
	create   []kmsg.CreateTopicsRequestTopic
	grow     []kmsg.CreatePartitionsRequestTopic
	changes  []ops.Alteration
}

func (p *applyPlan) compareWithCluster(m *manifest) error {
	resp, err := p.l.Metadata(p.ctx, nil)
	if err != nil {
		return err
	}
	have := map[string]kmsg.MetadataResponseTopic{}
	for _, t := range resp.Topics {
		have[*t.Topic] = t
	}
	settings, order, err := m.settings()
	if err != nil {
		return err
	}
	topicsErr := exit.Each(m.Topics, func(t manifestTopic) error {
		t.Configs = settings[ops.Resource{Kind: kmsg.ConfigResourceTypeTopic, Name: t.Name}]
		if old, ok := have[t.Name]; ok {
			return p.planTopic(t, old)
		}
		p.planCreate(t)
		return nil
	})
	return exit.AllOf(topicsErr, exit.Each(order, func(r ops.Resource) error { return p.planConfigs(r, settings[r]) }))
}

// settings merges the manifest's entries for each resource; otherwise --prune would let one entry
// remove what another sets. The result others lists the resources that are not in the manifest's
// topics section.
func (m *manifest) settings() (all map[ops.Resource]map[string]yaml.Node, others []ops.Resource, _ error) {
	all = map[ops.Resource]map[string]yaml.Node{}
	for _, t := range m.Topics {
		all[ops.Resource{Kind: kmsg.ConfigResourceTypeTopic, Name: t.Name}] = maps.Collect(maps.All(t.Configs))
	}
	for _, c := range m.Configs {
		kind, name, _ := strings.Cut(c.Resource, " ")
		r, _, err := admin.ParseResource([]string{strings.ToLower(kind), name})
		if err != nil {
			return nil, nil, exit.Usagef("resource %q: want %s", c.Resource, admin.ResourceUsage)
		}
		if all[r] == nil {
			all[r], others = map[string]yaml.Node{}, append(others, r)
		}
		for key, value := range c.Set {
			if old, twice := all[r][key]; twice && old.Value != value.Value {
				return nil, nil, exit.Usagef("%s: %s is given twice, with different values", r, key)
			}
			all[r][key] = value
		}
	}
	return all, others, nil
}

func (p *applyPlan) planCreate(t manifestTopic) {
	req := kmsg.NewCreateTopicsRequestTopic()
	req.Topic, req.NumPartitions, req.ReplicationFactor = t.Name, -1, -1
	if t.Partitions > 0 {
		req.NumPartitions = t.Partitions
	}
	if t.ReplicationFactor > 0 {
		req.ReplicationFactor = t.ReplicationFactor
	}
	name := "topic " + t.Name
	made := step{resource: name, action: "create", key: "partitions"}
	if t.Partitions > 0 { // else num.partitions of the brokers
		made.to = new(fmt.Sprint(t.Partitions))
	}
	p.steps = append(p.steps, made)
	for _, k := range slices.Sorted(maps.Keys(t.Configs)) {
		node := t.Configs[k]
		v := ops.ConfigText(config.ScopeTopic, k, node.Value)
		cfg := kmsg.NewCreateTopicsRequestTopicConfig()
		cfg.Name, cfg.Value = k, &v
		req.Configs = append(req.Configs, cfg)
		p.steps = append(p.steps, step{resource: name, action: "set", key: k, to: &v})
	}
	p.create = append(p.create, req)
}

func (p *applyPlan) planTopic(t manifestTopic, old kmsg.MetadataResponseTopic) error {
	n := int32(len(old.Partitions))
	switch {
	case t.Partitions > 0 && t.Partitions < n:
		return &exit.Error{
			Status: exit.Precondition,
			Text:   fmt.Sprintf("topic %s has %d partitions, the file says %d: partitions cannot be removed", t.Name, n, t.Partitions),
		}
	case t.Partitions > n:
		r := kmsg.NewCreatePartitionsRequestTopic()
		r.Topic, r.Count = t.Name, t.Partitions
		p.grow = append(p.grow, r)
		p.steps = append(p.steps, step{
			resource: "topic " + t.Name, action: "add-partitions", key: "partitions", from: new(strconv.Itoa(int(n))),
			to: new(fmt.Sprint(t.Partitions)),
		})
	}
	rows := partitionops.PartitionsIn([]kmsg.MetadataResponseTopic{old})
	if len(rows) == 0 {
		return exit.About("topic "+t.Name, kerr.LeaderNotAvailable)
	}
	if t.ReplicationFactor > 0 && int(t.ReplicationFactor) < len(rows[0].Replicas) { // a running move adds replicas for a while
		rows = partitionops.WithMoves(rows, partitionops.KnownReassignments(p.ctx, p.l.Ops()))
	}
	if rf := len(rows[0].Target()); t.ReplicationFactor > 0 && int(t.ReplicationFactor) != rf {
		return &exit.Error{
			Status: exit.Precondition,
			Text: fmt.Sprintf("topic %s has %s, the file says %d", t.Name,
				humanize.Count(int(rf), "replica"), t.ReplicationFactor),
			Advice: fmt.Sprintf("kctl partition reassign %s -r %d", t.Name, t.ReplicationFactor),
		}
	}
	return p.planConfigs(ops.Resource{Kind: kmsg.ConfigResourceTypeTopic, Name: t.Name}, t.Configs)
}

func (p *applyPlan) planConfigs(r ops.Resource, want map[string]yaml.Node) error {
	rows, err := p.l.ConfigRows(p.ctx, r, nil)
	if err != nil {
		return err
	}
	own := map[string]*string{}
	for _, row := range ops.ChangedOnly(rows) {
		own[row.Key] = row.Value
	}
	for _, k := range slices.Sorted(maps.Keys(want)) {
		node := want[k]
		v := ops.ConfigText(r.Scope(), k, node.Value)
		old, set := own[k]
		if set && old != nil && ops.Canonical(r.Scope(), k, *old) == ops.Canonical(r.Scope(), k, v) {
			continue
		}
		p.changes = append(p.changes, ops.Alteration{
			Resource: r, Key: k, From: old, To: &v, Op: kmsg.IncrementalAlterConfigOpSet,
		})
		p.steps = append(p.steps, step{resource: r.String(), action: "set", key: k, from: old, to: r.Shown(k, &v)})
	}
	if !p.prune {
		return nil
	}
	for _, k := range slices.Sorted(maps.Keys(own)) {
		if _, named := want[k]; !named && k != config.RegistryOwner { // that is `kctl schema release`
			p.changes = append(p.changes, ops.Alteration{
				Resource: r, Key: k, From: own[k], Op: kmsg.IncrementalAlterConfigOpDelete,
			})
			p.steps = append(p.steps, step{resource: r.String(), action: "unset", key: k, from: own[k]})
		}
	}
	return nil
}

// acceptedChange is a kind of change to a resource that the brokers accepted.
type acceptedChange struct{ resource, action string }

// change joins the requests. A failure for one resource does not stop the others.
func (p *applyPlan) change() ops.Change {
	accept := func(r ops.Resource, actions ...string) {
		for _, action := range actions {
			p.accepted[acceptedChange{r.String(), action}] = true
		}
	}
	judge := func(actions ...string) func(ops.TopicOutcome) error {
		return func(t ops.TopicOutcome) error {
			if errors.Is(t.Err, kerr.TopicAlreadyExists) { // created since the comparison, perhaps with other settings
				return &exit.Error{Text: "topic " + t.Topic, Err: t.Err, Advice: "run the command again"}
			}
			if t.Err == nil {
				accept(ops.TopicResource(t.Topic), actions...)
			}
			return t.Failure()
		}
	}
	var parts []ops.Change
	if len(p.create) > 0 {
		parts = append(parts, p.l.TopicCreation(p.create, judge("create", "set")))
	}
	if len(p.grow) > 0 {
		parts = append(parts, p.l.TopicGrowth(p.grow, judge("add-partitions")))
	}
	if len(p.changes) > 0 {
		parts = append(parts, configops.Change(p.l.Ops(), p.changes, func(accepted []ops.Alteration) {
			for _, a := range accepted {
				accept(a.Resource, "set", "unset")
			}
		}))
	}
	all := parts[len(parts)-1] // only settings have losses
	each := func(step func(ops.Change) ops.Step) ops.Step {
		return func(ctx context.Context) error {
			err := exit.Each(parts, func(ch ops.Change) error { return step(ch)(ctx) })
			return ops.Partly(len(p.accepted), err)
		}
	}
	all.Rehearse = each(func(ch ops.Change) ops.Step { return ch.Rehearse })
	all.Apply = each(func(ch ops.Change) ops.Step { return ch.Apply })
	all.Confirm = each(func(ch ops.Change) ops.Step { return ch.Confirm })
	return all
}
