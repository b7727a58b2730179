package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Everything except the records reaches the destination by polling, a few seconds late, and may
// change constantly. Two clusters in use would thus never be equal at any one moment. So each such
// subject is compared in repeated rounds, and only a difference that persists in every round until
// the wait is over is reported.

// Category is a category of data that is compared.
type Category string

// The subjects.
const (
	CategoryRecords       Category = "records"
	CategoryTopicSettings Category = "topic-settings"
	CategoryGroupOffsets  Category = "group-offsets"
	CategoryGroupSettings Category = "group-settings"
	CategoryACLs          Category = "acls"
	CategoryQuotas        Category = "quotas"
	CategoryNotMirrored   Category = "missing"
)

// Text names the subject in a sentence.
func (s Category) Text() string {
	return map[Category]string{
		CategoryRecords: "records", CategoryTopicSettings: "topic settings", CategoryGroupOffsets: "group offsets",
		CategoryGroupSettings: "group settings", CategoryACLs: "ACLs", CategoryQuotas: "quotas",
		CategoryNotMirrored: "resources that clients need but the mirror does not copy",
	}[s]
}

// maxFindings is how many findings a row describes.
const maxFindings = 20

// Job compares the destination cluster of a mirror with its source.
type Job struct {
	rawlog.ClusterPair
	Mirror   kctlmsg.Mirror // with the topics that are to be compared
	Settings mirror.Settings
	Selects  func(topic string) bool // the source topics that must be mirrored
	Patterns []string                // the patterns with which the user selected topics, if any
}

// finding is a kctlmsg.MirrorFinding with a key that identifies it across rounds.
type finding struct {
	kctlmsg.MirrorFinding
	key string
}

// compareFunc compares one subject once. It returns errNothingToCompare if the source has no such
// data.
type compareFunc func(context.Context) ([]finding, error)

var errNothingToCompare error = &operr.Error{Kind: operr.KindPrecondition, Text: "there is nothing to compare"}

// Run compares everything. It waits up to wait for new topics and partitions to be mirrored, and
// then as long again for the destination to catch up with what the source holds at that moment. It
// returns a row for each partition, and at least one for each other subject that the source has.
func (j Job) Run(ctx context.Context, wait time.Duration) ([]ReportRow, error) {
	uncopied, err := j.awaitMirrorTopics(ctx, wait)
	if err != nil {
		return nil, err
	}
	deadline, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	var records []ReportRow
	var reading sync.WaitGroup
	reading.Go(func() { records = compareTopics(ctx, j.ClusterPair, j.Mirror.Topics, wait) })
	offsets := j.newOffsetCheck()
	subjects, found := j.compareSubjects(ctx, deadline.Done(), offsets)
	reading.Wait()
	if offsets.heldByRecords { // those records have arrived by now, so the offsets must follow
		deadline, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		found[CategoryGroupOffsets], _ = compareUntilStable(ctx, deadline.Done(), CategoryGroupOffsets, offsets.compare)
	}
	rows := append(records, uncopied...)
	for _, s := range subjects {
		rows = append(rows, rowsOf(s, found[s])...)
	}
	return append(rows, j.missingRows(ctx)...), ctx.Err()
}

// ChangesSinceMirrorEnded describes the settings, offsets, ACLs and quotas that one side has
// changed or removed since mirroring ended, and the processed records that the source would deliver
// to share groups again. unknown lists what cannot be compared. It reads no records and does not
// wait.
func (j Job) ChangesSinceMirrorEnded(ctx context.Context) (changes, unknown []string) {
	over := make(chan struct{})
	close(over)
	subjects, found := j.compareSubjects(ctx, over, j.newOffsetCheck())
	all := j.checkProcessedRecords(ctx)
	for _, s := range subjects {
		all = append(all, found[s]...)
	}
	return splitChanges(all)
}

func splitChanges(found []finding) (changes, unknown []string) {
	for _, f := range found {
		if f.Topic != "" {
			f.Text = "topic " + f.Topic + ": " + f.Text
		}
		switch f.Kind {
		case kctlmsg.MirrorFindingIntended:
		case kctlmsg.MirrorFindingUnknown, kctlmsg.MirrorFindingIncomplete:
			unknown = append(unknown, f.Text)
		default:
			changes = append(changes, f.Text)
		}
	}
	return changes, unknown
}

// compareSubjects compares all but the records. It returns the subjects that the source has.
func (j Job) compareSubjects(ctx context.Context, deadline <-chan struct{}, offsets *offsetCheck,
) ([]Category, map[Category][]finding) {
	subjects := []Category{CategoryTopicSettings, CategoryGroupOffsets, CategoryGroupSettings, CategoryACLs, CategoryQuotas}
	comparers := map[Category]compareFunc{
		CategoryTopicSettings: j.checkTopicSettings, CategoryGroupOffsets: offsets.compare,
		CategoryGroupSettings: j.checkGroupSettings, CategoryACLs: j.checkACLs, CategoryQuotas: j.checkQuotas,
	}
	results, exists := make([][]finding, len(subjects)), make([]bool, len(subjects))
	var comparing sync.WaitGroup
	for i, s := range subjects {
		comparing.Go(func() { results[i], exists[i] = compareUntilStable(ctx, deadline, s, comparers[s]) })
	}
	comparing.Wait()
	var compared []Category
	found := map[Category][]finding{}
	for i, s := range subjects {
		if exists[i] {
			compared, found[s] = append(compared, s), results[i]
		}
	}
	return compared, found
}

// compareUntilStable repeats a comparison until no difference is left that has appeared in every
// round, or until the channel deadline is closed. An error becomes a finding. exists is false if
// there is nothing to compare.
func compareUntilStable(ctx context.Context, deadline <-chan struct{}, s Category, compare compareFunc) (_ []finding, exists bool) {
	waits := func(f finding) bool {
		return f.Kind == kctlmsg.MirrorFindingDiffers || f.Kind == kctlmsg.MirrorFindingIncomplete
	}
	backoff := timeutil.Backoff{First: 100 * time.Millisecond, Max: time.Second}
	var open map[string]bool
	for n, last, complete := 0, false, false; ; n++ {
		found, err := compare(ctx)
		if err != nil {
			return []finding{failureFinding("the "+s.Text(), err)}, !errors.Is(err, errNothingToCompare)
		}
		// Only two consecutive complete rounds can show that a difference is new, or is gone.
		wasComplete := complete
		complete = !slices.ContainsFunc(found, func(f finding) bool { return waits(f) && f.key == unreadKey })
		if wasComplete && complete {
			found = slices.DeleteFunc(found, func(f finding) bool { return waits(f) && !open[f.key] })
		}
		open = map[string]bool{}
		for _, f := range found {
			if waits(f) {
				open[f.key] = true
			}
		}
		if len(open) == 0 || last || ctx.Err() != nil {
			return found, true
		}
		last = !timeutil.Sleep(deadline, backoff.Delay(n))
	}
}

const unreadKey = "unread"

// failureFinding returns the finding for something that could not be compared because of an error.
func failureFinding(what string, err error) finding {
	kind := kctlmsg.MirrorFindingIncomplete
	if operr.IsDenied(err) || operr.IsUnsupported(err) {
		kind = kctlmsg.MirrorFindingUnknown
	}
	return finding{kind.NewFinding("not compared: %s: %s", what, operr.Text(err)), unreadKey}
}

// rowsOf returns one row for each topic that has findings, and one for the findings that concern no
// topic. If there are no findings, it returns a single row with OutcomeEqual.
func rowsOf(s Category, found []finding) (rows []ReportRow) {
	byTopic, topics := map[string][]finding{}, []string{}
	for _, f := range found {
		if byTopic[f.Topic] == nil {
			topics = append(topics, f.Topic)
		}
		byTopic[f.Topic] = append(byTopic[f.Topic], f)
	}
	if len(topics) == 0 {
		topics = []string{""}
	}
	for _, topic := range topics {
		at := ops.TopicPartition{Topic: topic, Partition: -1}
		rows = append(rows, ReportRow{TopicPartition: at, Subject: s, Result: resultOf(byTopic[topic])})
	}
	return rows
}

// resultOf summarizes findings. The most severe come first in the notes, and determine the outcome.
func resultOf(found []finding) Result {
	r := Result{Outcome: OutcomeEqual}
	for _, grade := range []struct {
		kind    kctlmsg.MirrorFindingKind
		outcome Outcome
	}{
		{kctlmsg.MirrorFindingDiffers, OutcomeDifferent},
		{kctlmsg.MirrorFindingIncomplete, OutcomeIncomplete},
		{kctlmsg.MirrorFindingUnknown, OutcomeUnknown},
		{kctlmsg.MirrorFindingChanged, OutcomeEqual},
		{kctlmsg.MirrorFindingIntended, OutcomeEqual},
	} {
		for _, f := range found {
			if f.Kind != grade.kind {
				continue
			}
			if len(r.Notes) == 0 {
				r.Outcome = grade.outcome
			}
			if f.Kind == kctlmsg.MirrorFindingDiffers {
				r.Differences++
			}
			r.Notes = append(r.Notes, f.Text)
		}
	}
	if more := len(r.Notes) - maxFindings; more > 0 {
		r.Notes = append(r.Notes[:maxFindings], fmt.Sprintf("and %d more", more))
	}
	return r
}

// awaitMirrorTopics waits until the mirror has the source's selected topics with all their partitions,
// and adds them to j.Mirror. It returns a row for each topic that is still missing.
func (j *Job) awaitMirrorTopics(ctx context.Context, wait time.Duration) (uncopied []ReportRow, _ error) {
	var topics []kmsg.MetadataResponseTopic
	if err := rawlog.Retry(ctx, j.Source, func(ctx context.Context) (err error) {
		topics, err = j.Source.Topics(ctx, nil, false)
		return err
	}); err != nil {
		return nil, operr.Wrap("failed to list the source's topics", err)
	}
	deadline, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		missing, awaited := j.missingTopics(topics)
		if !awaited {
			local, err := j.Local.Topics(ctx, nil, false) // the comparison reports an error
			awaited = err == nil && j.isOpeningPartitions(local)
		}
		if !awaited || !timeutil.Sleep(deadline.Done(), 200*time.Millisecond) {
			for _, name := range missing {
				uncopied = append(uncopied, notCompared(name, -1, errors.New("the mirror has not copied this topic")))
			}
			return uncopied, nil
		}
		if err := j.refreshStatus(ctx); err != nil {
			return nil, err
		}
	}
}

// missingTopics returns the selected topics that the mirror does not have. awaited means that a
// poll may still add a topic or a partition.
func (j *Job) missingTopics(source []kmsg.MetadataResponseTopic) (missing []string, awaited bool) {
	mirrored := j.topicsByName()
	for _, t := range source {
		switch c, copied := mirrored[*t.Topic]; {
		case !j.Selects(*t.Topic):
		case !copied:
			missing, awaited = append(missing, *t.Topic), true
		case c.PartitionCount < len(t.Partitions) && c.State == kctlmsg.MirrorStateMirroring:
			awaited = true
		}
	}
	return missing, awaited && j.Mirror.IsMirroring()
}

// isOpeningPartitions reports whether the mirror's status has partitions that clients do not see yet. A
// broker shows them once it has opened their logs.
func (j *Job) isOpeningPartitions(local []kmsg.MetadataResponseTopic) bool {
	shown := map[string]int{}
	for _, t := range local {
		shown[*t.Topic] = len(t.Partitions)
	}
	return slices.ContainsFunc(j.Mirror.Topics, func(c kctlmsg.MirrorTopic) bool {
		return c.State == kctlmsg.MirrorStateMirroring && c.Name != kctlmsg.HiddenName && shown[c.Name] < c.PartitionCount
	})
}

func (j *Job) refreshStatus(ctx context.Context) error {
	wanted := j.topicsByName()
	return rawlog.Retry(ctx, j.Local, func(ctx context.Context) error {
		m, err := mirrorops.Client{Client: j.Local}.Status(ctx, j.Mirror.Name, false)
		if err != nil {
			return err
		}
		m.Topics = slices.DeleteFunc(m.Topics, func(t kctlmsg.MirrorTopic) bool {
			_, had := wanted[t.Name]
			return !had && (t.Name == kctlmsg.HiddenName || !j.Selects(t.Name))
		})
		j.Mirror = m
		return nil
	})
}

func (j Job) topicsByName() map[string]kctlmsg.MirrorTopic {
	topics := map[string]kctlmsg.MirrorTopic{}
	for _, t := range j.Mirror.Topics {
		topics[t.Name] = t
	}
	return topics
}

// missingRows returns a row for each resource that clients need, but that the mirror does not copy
// to the destination.
func (j Job) missingRows(ctx context.Context) (rows []ReportRow) {
	resp, err := j.askBroker(ctx, kctlmsg.CompareMirrorRequest{Missing: true, Patterns: j.Patterns})
	if err != nil {
		f := failureFinding(CategoryNotMirrored.Text(), err)
		f.Kind = kctlmsg.MirrorFindingUnknown // the list never decides the outcome
		return rowsOf(CategoryNotMirrored, []finding{f})
	}
	for _, m := range resp.Missing {
		rows = append(rows, ReportRow{
			Topic: m.ToMirrorNote("").Topic, Partition: -1, Subject: CategoryNotMirrored,
			Outcome: OutcomeMissing, Notes: []string{m.String()}, Missing: []kctlmsg.UnmirroredItem{m},
		})
	}
	return rows
}
