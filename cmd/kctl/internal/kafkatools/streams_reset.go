package kafkatools

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/offsetsfile"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
)

func streamsResetTool() Tool {
	return Tool{
		name: "kafka-streams-application-reset", usage: "reset a Kafka Streams application (Kafka-compatible)",
		about: "Compatible with the Apache Kafka tool of the same name. Resets the application's offsets, and " +
			"deletes its changelog and repartition topics.\n\n" +
			"These topics are identified by name, so run --dry-run first if another application's ID starts with " +
			"this application's ID.",
		options: commonOptions(
			toolOption{"application-id", valueOption, "the application's `ID`"},
			toolOption{"input-topics", valueOption, "comma-separated input `TOPICS` to reprocess"},
			toolOption{"intermediate-topics", valueOption, "intermediate `TOPICS` whose offsets are moved to the end"},
			toolOption{"internal-topics", valueOption, "delete only these internal `TOPICS`"},
			toolOption{"to-earliest", switchOption, "reset input topics to the start (default)"},
			toolOption{"to-latest", switchOption, "reset input topics to the end"},
			toolOption{"to-offset", valueOption, "reset input topics to `OFFSET`"},
			toolOption{"to-datetime", valueOption, "reset input topics to `TIME`, YYYY-MM-DDTHH:mm:SS.sss"},
			toolOption{"by-duration", valueOption, "reset input topics to `DURATION` ago, such as PT1H"},
			toolOption{"shift-by", valueOption, "move the offsets of input topics by `N`"},
			toolOption{"from-file", valueOption, "CSV `FILE` of topic, partition and offset"},
			toolOption{"dry-run", switchOption, "show what would be done"},
			toolOption{"force", switchOption, "remove members that are still in the group"},
			toolOption{"bootstrap-servers", valueOption, "`HOST:PORT`; same as --bootstrap-server"},
			toolOption{"config-file", valueOption, "`FILE`; same as --command-config"},
		),
		examples: []string{
			"kctl kafka-streams-application-reset --bootstrap-server localhost:9092 --application-id totals --input-topics orders --dry-run",
			"kctl kafka-streams-application-reset --bootstrap-server localhost:9092 --application-id totals --input-topics orders",
		},
		run: func(a *toolCall) error {
			a.setDefault("bootstrap-server", cmp.Or(a.value("bootstrap-servers"), admin.DefaultBootstrapServer))
			r := &streamsReset{
				toolCall: a, app: a.value("application-id"), input: a.commaList("input-topics"), intermediate: a.commaList("intermediate-topics"),
			}
			return a.withClient(func(ctx context.Context, _ *toolCall, l *admin.Client) error { return r.run(ctx, l) })
		},
	}
}

// streamsReset is one run of the tool. It plans everything before it changes anything.
type streamsReset struct {
	*toolCall
	app                 string
	input, intermediate []string
	topics              kadm.TopicDetails // all topics in the cluster
}

func (r *streamsReset) run(ctx context.Context, l *admin.Client) (err error) {
	if r.topics, err = l.Admin.ListTopics(ctx); err != nil {
		return err
	}
	internal, err := r.internalTopics()
	if err != nil {
		return err
	}
	changes, err := r.plan(ctx, l)
	if err != nil {
		return err
	}
	if err := r.removeMembers(ctx, l); err != nil {
		return err
	}
	dryRun := r.has("dry-run")
	if dryRun {
		r.print("----Dry run displays the actions which will be performed when running Streams Reset Tool----")
	}
	missing := r.printPlan(changes)
	if !dryRun {
		if err := groupops.CommitOffsets(ctx, l.OpsClient(), changes); err != nil {
			return err
		}
	}
	which := "inferred"
	if r.has("internal-topics") {
		which = "specified"
	}
	r.print("Done.\nDeleting %s internal topics %s", which, javaList(internal))
	if !dryRun && len(internal) > 0 {
		if err := ops.TopicErrors(l.DeleteTopics(ctx, internal...)); err != nil {
			return err
		}
	}
	r.print("Done.")
	if len(missing) > 0 {
		return toolError("topics not found: %s", strings.Join(missing, ", "))
	}
	return nil
}

func javaList(names []string) string { return "[" + strings.Join(names, ", ") + "]" }

// internalTopics returns the topics to delete: those that Kafka Streams names after the application.
func (r *streamsReset) internalTopics() ([]string, error) {
	suffix := regexp.MustCompile(`-(changelog|repartition|subscription-(registration|response)-topic|KTABLE-FK-JOIN-SUBSCRIPTION-(REGISTRATION|RESPONSE)-\d+-topic)$`)
	inferred := slices.DeleteFunc(r.topics.Names(), func(t string) bool {
		return !strings.HasPrefix(t, r.app+"-") || !suffix.MatchString(t) || slices.Contains(r.input, t) || slices.Contains(r.intermediate, t)
	})
	if !r.has("internal-topics") {
		return inferred, nil
	}
	named := r.commaList("internal-topics")
	for _, t := range named {
		if !slices.Contains(inferred, t) {
			return nil, toolError("Invalid topic specified in the --internal-topics option: %s is not among %s", t, javaList(inferred))
		}
	}
	return named, nil
}

// plan finds the new offsets of the input and intermediate topics that exist.
func (r *streamsReset) plan(ctx context.Context, l *admin.Client) (changes []groupops.OffsetChange, err error) {
	target := "start"
	if slices.ContainsFunc([]string{"to-latest", "to-offset", "to-datetime", "by-duration", "shift-by", "from-file"}, r.has) {
		if target, err = r.toolCall.resetTarget(); err != nil {
			return nil, err
		}
	}
	if r.has("from-file") {
		changes, err = r.planFromFile(ctx, l)
	} else {
		changes, err = r.planTopics(ctx, l, r.input, target)
	}
	if err != nil {
		return nil, err
	}
	skips, err := r.planTopics(ctx, l, r.intermediate, "end")
	return append(changes, skips...), err
}

func (r *streamsReset) planTopics(ctx context.Context, l *admin.Client, topics []string,
	target string,
) ([]groupops.OffsetChange, error) {
	only := map[string][]int32{}
	for _, t := range topics {
		if r.topics.Has(t) {
			only[t] = nil
		}
	}
	if len(only) == 0 { // an empty selection would mean all topics
		return nil, nil
	}
	return groupops.PlanReset(ctx, l.OpsClient(), groupops.ResetRequest{Group: r.app, Target: target, Only: only, AllowNew: true})
}

func (r *streamsReset) planFromFile(ctx context.Context, l *admin.Client) ([]groupops.OffsetChange, error) {
	file, err := offsetsfile.Read(r.s, r.value("from-file"))
	if err != nil {
		return nil, err
	}
	changes, err := groupops.PlanOffsetImport(ctx, l.OpsClient(), file, []string{r.app})
	return slices.DeleteFunc(changes, func(m groupops.OffsetChange) bool { return !slices.Contains(r.input, m.Topic) }), err
}

// removeMembers returns an error if the group has members, or removes them if --force is given.
func (r *streamsReset) removeMembers(ctx context.Context, l *admin.Client) error {
	groups, err := groupops.DescribeGroups(ctx, l.OpsClient(), []string{r.app})
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		return nil
	case err != nil || len(groups[0].Members) == 0:
		return err
	case !r.has("force"):
		return toolError("Consumer group '%s' is still active. Stop all instances of the application, or remove them from the "+
			"group with --force.", r.app)
	}
	r.print("Force deleting all active members in the group: %s", r.app)
	if r.has("dry-run") {
		return nil
	}
	if groups[0].Topology != nil {
		return groupops.RemoveStreamsMembers(ctx, l.OpsClient(), &groups[0])
	}
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = r.app
	for _, m := range groups[0].Members {
		req.Members = append(req.Members, kmsg.LeaveGroupRequestMember{MemberID: m.ID, InstanceID: m.Instance})
	}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode) // a member that stays makes the commit fail
}

// printPlan prints the plan and returns the named topics that do not exist.
func (r *streamsReset) printPlan(changes []groupops.OffsetChange) (missing []string) {
	if len(r.input)+len(r.intermediate) == 0 {
		r.print("No input or intermediate topics specified. Skipping seek.")
	}
	section := func(action, kind, to string, topics []string) {
		if len(topics) == 0 {
			return
		}
		r.print("%s for %s topics %s", action, kind, javaList(topics))
		if absent := slices.DeleteFunc(slices.Clone(topics), r.topics.Has); len(absent) > 0 {
			r.print("Following %s topics are not found, skipping them\nTopic: %s", kind, strings.Join(absent, "\nTopic: "))
			missing = append(missing, absent...)
		}
		r.print("Following %s topics offsets will be reset %s (for consumer group %s)", kind, to, r.app)
		for _, m := range changes {
			if slices.Contains(topics, m.Topic) {
				r.print("Topic: %s Partition: %d Offset: %d", m.Topic, m.Partition, m.To)
			}
		}
	}
	section("Reset-offsets", "input", "to", r.input)
	section("Seek-to-end", "intermediate", "to end", r.intermediate)
	return missing
}
