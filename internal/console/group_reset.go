package console

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
)

const allTopics = "all topics"

// resetPage previews a reset. The form carries the previewed offsets, so exactly those are committed.
func resetPage(v *request, detail *clusterview.GroupDetail) error {
	g, _ := v.withVisibleTopics(detail.Group)
	topics := []string{allTopics}
	for _, t := range g.Topics {
		topics = append(topics, t.Topic)
	}
	v.addQueryForm("Preview", nameField, page.Field{Name: "topic", Label: "Topic", Options: topics}, partitionField,
		page.Field{Name: "to", Label: "Move to", Options: []string{"oldest", "newest", "offset", "time", "shift"}},
		page.Field{Name: "at", Label: "Offset, time or shift", Hint: "42, -2h, 2026-01-31, -100", Time: true},
		page.Field{Name: "new", Label: "Include partitions without an offset (--allow-new-topics)", Type: "checkbox"})
	noteMembers(v, g)
	if v.param("to") == "" {
		return nil
	}
	r, err := resetFromParams(v, g.ID)
	if err != nil {
		return toHTTPError(err)
	}
	moves, err := r.Plan(v.ctx, v.ops())
	if f, ok := errors.AsType[*operr.Error](err); ok && f.Kind == operr.KindPrecondition && !r.AllowNew {
		v.AddNote(page.ToneInfo, "Select other partitions, or include the partitions without an offset.")
	}
	if err != nil {
		return toHTTPError(err)
	}
	previewReset(v, g, moves)
	if v.posted() || v.may(acl.Read, acl.Group, g.ID) { // otherwise the plan has already warned
		resetForm(v, g, moves)
	}
	return nil
}

// resetFromParams translates the page's parameters into the request that kctl builds from its
// flags.
func resetFromParams(v *request, group string) (groupops.ResetRequest, error) {
	target, badTarget := resetTarget(v)
	partition, badPartition := parseNumber[int32]("Partition", v.param("partition"))
	r := groupops.ResetRequest{Group: group, Target: target, Only: map[string][]int32{}, AllowNew: v.param("new") != ""}
	topic := cmp.Or(v.param("topic"), allTopics)
	switch err := cmp.Or(badTarget, badPartition); {
	case err != nil || topic == allTopics && partition < 0:
		return r, err
	case partition < 0:
		r.Only[topic] = nil
	case topic != allTopics:
		r.Only[topic] = []int32{partition}
	default:
		committed, err := groupops.CommittedOffsets(v.ctx, v.ops(), group)
		for tp := range committed {
			if tp.Partition == partition {
				r.Only[tp.Topic] = []int32{partition}
			}
		}
		if len(r.Only) == 0 { // that would select all partitions
			return r, cmp.Or(err, httpErrorf(http.StatusConflict,
				"The group has no committed offset for partition %d of any topic.", partition))
		}
	}
	return r, nil
}

// resetTarget translates the form into groupops.ResetTargetSyntax.
func resetTarget(v *request) (string, error) {
	switch to, at := v.param("to"), strings.TrimSpace(v.param("at")); {
	case at != "" && (to == "newest" || to == "oldest"):
		return "", invalid("To reset to the %s offset, leave the \"Offset, time or shift\" field empty. To use "+
			"that field, set \"Move to\" to offset, time or shift.", to)
	case to == "oldest":
		return "start", nil
	case to == "newest":
		return "end", nil
	case to == "offset":
		offset, err := requiredNumber[int64]("Offset", at)
		return fmt.Sprint(offset), err
	case to == "time":
		when, err := v.timeParam("at")
		return ops.TimePosition(when), err
	case to == "shift":
		by, err := strconv.ParseInt(at, 10, 64)
		if err != nil {
			return "", invalid("Shift: %q is invalid. Enter a number of offsets, such as -100.", at)
		}
		return fmt.Sprintf("%+d", by), nil
	default:
		return "", invalid("%q is not a valid position.", to)
	}
}

func previewReset(v *request, g clusterview.Group, moves []groupops.OffsetChange) {
	lags := map[ops.TopicPartition]clusterview.Count{}
	for _, t := range g.Topics {
		for i, p := range t.Positions {
			lags[ops.TopicPartition{Topic: t.Topic, Partition: int32(i)}] = p.Lag
		}
	}
	var rows [][]any
	tone, adjusted := page.ToneInfo, 0
	for _, m := range moves {
		from := offsetCell(*cmp.Or(m.From, new(int64(-1))))
		rows = append(rows, []any{
			m.Topic, page.ID(m.Partition), from, page.ID(m.To), lags[m.TopicPartition], m.End - m.To,
			m.ReplayedRecords(), m.SkippedRecords(),
			page.ColouredValue{Tone: page.ToneWarn, Value: m.Note},
		})
		if m.Note != "" {
			adjusted++
		}
		if m.Note != "" || m.SkippedRecords() > 0 {
			tone = page.ToneWarn
		}
	}
	var details []string
	if adjusted > 0 {
		details = append(details, fmt.Sprintf("In %s, the requested offset is outside the log, so the group moves "+
			"to the start or the end instead.", humanize.Count(adjusted, "partition")))
	}
	v.SetHeadline(tone, "After this reset, the group "+resetEffect(moves)+".", details...)
	v.AddTable("Preview", "Topic, Partition, Committed, New offset, Lag, New lag, Read again, Skipped, Note", rows)
}

func resetEffect(moves []groupops.OffsetChange) string {
	var again, skipped int64
	for _, m := range moves {
		again, skipped = again+m.ReplayedRecords(), skipped+m.SkippedRecords()
	}
	return fmt.Sprintf("will read %s again and skip %s, in %s", humanize.Count(again, "record"),
		humanize.Count(skipped, "record"), humanize.Count(len(moves), "partition"))
}

func resetForm(v *request, g clusterview.Group, moves []groupops.OffsetChange) {
	var plan strings.Builder
	for _, m := range moves {
		fmt.Fprintf(&plan, "%s %d %d\n", m.Topic, m.Partition, m.To)
	}
	var ids []any
	for _, name := range groupops.TopicsOf(moves) {
		if t, ok := v.Image().Topic(name); ok {
			ids = append(ids, t.ID)
		}
	}
	v.Subject = digest(ids...)
	f := page.Form{
		Title: "Apply reset", AtBottom: true, Danger: true, Fields: []page.Field{hiddenField("plan", plan.String())},
		Help: "Nothing has changed yet. Submitting this form commits all the new offsets shown in the preview.",
	}
	live := v.wantsLive(g, liveReset)
	if live && !v.prepareLiveForm(&f, liveReset, groupops.LiveResetChange(v.ops(), g.ID, moves)) {
		return
	}
	if !live && !v.posted() {
		v.warnIfIncomplete(groupops.CommitOffsetsChange(v.ops(), moves).DryRun(v.ctx))
	}
	v.addAction(f, func() (ops.Change, error) { return applyReset(v, g.ID, moves, live) })
}

func applyReset(v *request, group string, planned []groupops.OffsetChange, live bool) (ops.Change, error) {
	reviewed := map[ops.TopicPartition]int64{}
	for line := range strings.SplitSeq(strings.TrimSpace(v.input("plan")), "\n") {
		var tp ops.TopicPartition
		var offset int64
		if _, err := fmt.Sscan(line, &tp.Topic, &tp.Partition, &offset); err != nil {
			return ops.Change{}, invalid("The submitted plan is invalid. Preview the reset again.")
		}
		reviewed[tp] = offset
	}
	moves, err := groupops.WithReviewedOffsets(planned, reviewed)
	if err != nil {
		return ops.Change{}, err
	}
	ch := groupops.CommitOffsetsChange(v.ops(), moves)
	if live {
		ch = v.withRejoinWait(group, groupops.LiveResetChange(v.ops(), group, moves))
	}
	v.redirect = urlByID("/group", group)
	ch.Apply = ch.Apply.Then(ops.ProgressStep(func() { // a live reset reads the members' last commits
		v.setSuccessMessage("Group %s was reset. It %s.", group, resetEffect(moves))
	}))
	return ch, nil
}

// The titles of the forms that change a group's offsets while it has members.
const liveReset, liveSkip = "Reset while running", "Skip while running"

// noteMembers notes that a group has members. It does not state whether a live change is possible,
// because only prepareLiveForm knows that.
func noteMembers(v *request, g clusterview.Group) {
	if g.Members > 0 {
		v.AddNote(page.ToneInfo, fmt.Sprintf("The group has %s, so its consumers are running.", humanize.Count(g.Members, "member")))
	}
}

// wantsLive reports whether a page shows the form that changes the offsets of a running group. A
// submission of that form stays valid if the members have just left, as consumers do that crash on
// a record.
func (v *request) wantsLive(g clusterview.Group, title string) bool {
	return g.Members > 0 || v.input("do") == title
}

// prepareLiveForm turns f into the form that changes the offsets of a running group. If the
// coordinator would reject that change, it adds a warning with the reason and returns false.
func (v *request) prepareLiveForm(f *page.Form, title string, ch ops.Change) bool {
	f.Title, f.Help = title, f.Help+" "+groupops.LiveResetWarning
	if v.input("do") == title { // the change itself reports a rejection
		return true
	}
	err := ch.DryRun(v.ctx)
	if err != nil {
		v.AddNote(page.ToneWarn, "The offsets cannot be changed while the group is running: "+toHTTPError(err).Error()+
			". Stop the consumers, then reload this page.")
	}
	return err == nil
}

// withRejoinWait makes ch wait until the members that it removes have rejoined, so that the next
// page does not show the group without them.
func (v *request) withRejoinWait(group string, ch ops.Change) ops.Change {
	c := v.ops()
	c.Timeout = outcomeTimeout
	return groupops.WithRejoinWait(v.ctx, c, group, ch)
}
