package kafkatools

import (
	"context"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/mirrorconfig"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// noTopics is a pattern that matches no topic. In KIP-1279 a mirror without topics.include copies
// nothing until --start, whereas Karst's default is every topic.
const noTopics = mirror.MatchNone

func mirrorsTool() Tool {
	return Tool{
		name: "kafka-cluster-mirrors", usage: "create, start, stop and describe mirrors (KIP-1279 tool)",
		about: "Supports the options proposed in KIP-1279. Works only with Karst, because Kafka has not released the " +
			"underlying requests. `kctl mirror` has more features, such as a cutover without data loss.",
		errorPrefix: "Error while executing cluster mirrors command",
		options: commonOptions([]toolOption{
			{"create", switchOption, "create a mirror; without topics.include, nothing is copied until --start"},
			{"start", switchOption, "start mirroring --topics"},
			{"stop", switchOption, "fail over: make --topics writable immediately; records that have not been copied " +
				"yet are lost"},
			{"pause", switchOption, "pause mirroring of --topics"},
			{"resume", switchOption, "resume mirroring of --topics"},
			{"recover", switchOption, "resume mirroring the failed partitions of --topics, unless that would discard " +
				"records"},
			{"delete", switchOption, "delete a mirror whose topics are stopped"},
			{"list", switchOption, "list the mirrors"},
			{"describe", switchOption, "show each partition of --mirror, or of all mirrors"},
			{"mirror", valueOption, "`NAME` of the mirror"},
			{"mirror-config", valueOption, "`FILE` with the source's client properties and the mirror's settings"},
			{"topics", valueOption, "comma-separated `PATTERNS` that match full topic names"},
			{"failed", switchOption, "with --describe, show only failed partitions"},
			{"json", switchOption, "with --describe, print JSON"},
		}...),
		examples: []string{
			"kctl kafka-cluster-mirrors --bootstrap-server localhost:9092 --create --mirror old " +
				"--mirror-config source.properties",
			"kctl kafka-cluster-mirrors --bootstrap-server localhost:9092 --start --mirror old --topics clicks",
			"kctl kafka-cluster-mirrors --bootstrap-server localhost:9092 --describe --json",
		},
		run: runMirrors,
	}
}

func runMirrors(a *toolCall) error {
	run := map[string]func(context.Context, *toolCall, mirrorops.Client) error{
		"create":   createMirror,
		"start":    startMirrorTopics,
		"stop":     stopMirrorTopics,
		"pause":    changeMirrorTopics(kctlmsg.MirrorActionPause, "Paused"),
		"resume":   changeMirrorTopics(kctlmsg.MirrorActionResume, "Resumed"),
		"recover":  recoverMirrorTopics,
		"delete":   deleteMirror,
		"list":     listMirrors,
		"describe": describeMirrors,
	}[a.action]
	if a.has("topics") && len(a.mirrorRequest("").Topics) == 0 {
		return exit.Usagef("--topics requires a pattern")
	}
	return a.withClient(func(ctx context.Context, a *toolCall, l *admin.Client) error {
		return run(ctx, a, mirrorops.Client{Client: l.OpsClient()})
	})
}

func (a *toolCall) mirrorRequest(action kctlmsg.MirrorAction) kctlmsg.ChangeMirrorRequest {
	patterns := mirror.SplitPatterns(strings.Join(a.values["topics"], ","))
	return kctlmsg.ChangeMirrorRequest{Name: a.value("mirror"), Action: action, Topics: patterns}
}

func createMirror(ctx context.Context, a *toolCall, m mirrorops.Client) error {
	name := a.value("mirror")
	given, err := mirrorconfig.ReadFile(a.s, a.value("mirror-config"), name)
	if err != nil {
		return err
	}
	if given.Filters[mirror.TopicsInclude] == "" && !given.MirrorMaker {
		given.Filters[mirror.TopicsInclude] = noTopics
	}
	c, err := a.context()
	if err == nil {
		err = given.BindDestination(a.s, c)
	}
	if err != nil {
		return err
	}
	settings, err := given.SettingsForCreate(a.s)
	if err != nil {
		return err
	}
	plan, err := m.Create(ctx, kctlmsg.CreateMirrorRequest{Name: name, Settings: settings})
	if err != nil {
		return err
	}
	for _, n := range mirrorops.NotMirroredNotes(plan.MirrorMetadata) {
		a.s.Warn("%s", ui.EscapeControlChars(n.Text))
	}
	a.print("Created mirror %s", name)
	return m.WaitForTopics(ctx, plan)
}

func startMirrorTopics(ctx context.Context, a *toolCall, m mirrorops.Client) error {
	q := a.mirrorRequest(kctlmsg.MirrorActionAlter)
	before, err := m.Status(ctx, q.Name, false)
	if err != nil {
		return err
	}
	wanted, err := mirror.NewFilter(q.Topics...)
	if err != nil {
		return exit.Usagef("--topics: %s", err)
	}
	for _, t := range before.Topics {
		if wanted.Match(t.Name) && mirrorops.HasEnded(t.State) {
			return toolError("mirroring of %s has ended; to copy the topic again, delete it from this cluster and use --resume",
				t.Name)
		}
	}
	added := q.Topics
	if include := mirror.SplitPatterns(before.Settings[mirror.TopicsInclude]); len(include) > 0 { // otherwise it includes all topics
		include = slices.DeleteFunc(include, func(p string) bool { return p == noTopics || slices.Contains(added, p) })
		q.Topics = nil
		q.Settings = map[string]string{mirror.TopicsInclude: strings.Join(append(include, added...), ",")}
		if _, err := m.ApplyAction(ctx, q); err != nil {
			return err
		}
	}
	if exclude := before.Settings[mirror.TopicsExclude]; exclude != "" {
		a.s.Info("topics that match %s=%s remain excluded", mirror.TopicsExclude, exclude)
	}
	a.print("Started mirroring %s from %s", strings.Join(added, ","), q.Name)
	return nil
}

func stopMirrorTopics(ctx context.Context, a *toolCall, m mirrorops.Client) error {
	ended, err := m.EndMirroring(ctx, a.mirrorRequest(kctlmsg.MirrorActionFailover), func(kctlmsg.Mirror) {})
	for _, l := range ended.Losses {
		if l.LagRecords < 0 {
			a.s.Warn("%s-%d: the lag is unknown, so records may be missing", l.Topic, l.Partition)
		} else if l.LagRecords > 0 {
			a.s.Warn("%s-%d: %d offsets were not copied", l.Topic, l.Partition, l.LagRecords)
		}
		if len(l.Aborted) > 0 {
			a.s.Warn("%s-%d: %d open transactions were aborted", l.Topic, l.Partition, len(l.Aborted))
		}
	}
	if err == nil {
		a.print("Stopped mirroring %s from %s", strings.Join(ended.Writable, ","), a.value("mirror"))
	}
	return err
}

func changeMirrorTopics(action kctlmsg.MirrorAction, did string,
) func(context.Context, *toolCall, mirrorops.Client) error {
	return func(ctx context.Context, a *toolCall, m mirrorops.Client) error {
		changed, err := m.ApplyAction(ctx, a.mirrorRequest(action))
		if err == nil && len(changed.Topics) == 0 {
			a.print("No topics of %s needed to be changed", a.value("mirror"))
		} else if err == nil {
			a.print("%s mirroring %s from %s", did, strings.Join(changed.Topics, ","), a.value("mirror"))
		}
		return err
	}
}

// recoverMirrorTopics recovers mirrored topics only if that removes no record, because this
// tool cannot ask for confirmation.
func recoverMirrorTopics(ctx context.Context, a *toolCall, m mirrorops.Client) error {
	q := a.mirrorRequest(kctlmsg.MirrorActionRecover)
	q.DryRun = true
	planned, err := m.ApplyAction(ctx, q)
	if err != nil {
		return err
	}
	for _, l := range planned.Losses {
		if l.To != l.From {
			return toolError("%s-%d would lose the offsets from %d up to %d, which may be the last copy of those "+
				"records; run `kctl mirror recover %s` to review and confirm the losses",
				l.Topic, l.Partition, l.From, l.To, humanize.ShellQuote(q.Name))
		}
	}
	return changeMirrorTopics(kctlmsg.MirrorActionRecover, "Recovered")(ctx, a, m)
}

func deleteMirror(ctx context.Context, a *toolCall, m mirrorops.Client) error {
	changed, err := m.ApplyAction(ctx, a.mirrorRequest(kctlmsg.MirrorActionDelete))
	if err != nil {
		return err
	}
	for _, n := range changed.Notes {
		a.s.Warn("%s", ui.EscapeControlChars(n.Text))
	}
	a.print("Deleted mirror %s", a.value("mirror"))
	return nil
}

func listMirrors(ctx context.Context, a *toolCall, m mirrorops.Client) error {
	all, err := m.Describe(ctx, kctlmsg.DescribeMirrorsRequest{})
	if err != nil {
		return err
	}
	rows := [][]any{{"MIRROR", "SOURCE-CLUSTER-ID", "SOURCE-BOOTSTRAP", "TOPICS"}}
	for _, one := range all.Mirrors {
		rows = append(rows,
			[]any{
				one.Name, ui.EscapeControlChars(one.SourceID),
				ui.EscapeControlChars(one.Settings[clientauth.SettingBootstrapServers]), len(one.Topics),
			})
	}
	a.printPadded(rows, " ")
	return nil
}

// mirroredPartition is a row of --describe. -1 is "unknown".
type mirroredPartition struct {
	Mirror      string `json:"mirror"`
	Topic       string `json:"topic"`
	Partition   int32  `json:"partition"`
	Source      int64  `json:"sourceOffset"`
	Destination int64  `json:"destinationOffset"`
	Lag         int64  `json:"lag"`
	State       string `json:"state"`
	Error       string `json:"error,omitempty"`
}

func describeMirrors(ctx context.Context, a *toolCall, m mirrorops.Client) error {
	all, err := m.Describe(ctx, kctlmsg.DescribeMirrorsRequest{Name: a.value("mirror"), Partitions: true})
	if err != nil {
		return err
	}
	found := []mirroredPartition{}
	for _, one := range all.Mirrors {
		for _, t := range one.Topics {
			for _, p := range t.Partitions {
				if !a.has("failed") || p.State == kctlmsg.MirrorStateFailed {
					found = append(found, mirroredPartition{
						one.Name, t.Name, p.Partition, p.SourceEnd, p.HighWatermark, p.LagRecords, p.State, p.Error,
					})
				}
			}
		}
	}
	if a.has("json") {
		text, err := output.MarshalJSONUnescaped(found)
		a.print("%s", text)
		return err
	}
	rows := [][]any{{"MIRROR", "TOPIC", "PARTITION", "SOURCE-OFFSET", "DESTINATION-OFFSET", "LAG", "STATE", "ERROR"}}
	for _, p := range found {
		rows = append(rows,
			[]any{p.Mirror, p.Topic, p.Partition, p.Source, p.Destination, p.Lag, p.State, ui.EscapeControlChars(p.Error)})
	}
	a.printPadded(rows, " ")
	return nil
}
