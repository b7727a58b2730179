package mirrorops

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// StatusNote describes a condition of a mirror that its lag and counters do not show.
type StatusNote struct {
	Kind  string `json:"kind"`
	Topic string `json:"topic,omitempty"`
	Group string `json:"group,omitempty"`
	Text  string `json:"text"`
}

// StatusNotes lists what an operator must know about a mirror, the most urgent first.
func StatusNotes(m kctlmsg.Mirror, now time.Time) (notes []StatusNote) {
	if m.SourceError != "" {
		since := "has not been read successfully yet"
		if m.PolledMs >= 0 {
			since = "last responded " + humanize.Duration(time.Duration(m.PolledMs)*time.Millisecond) + " ago"
		}
		notes = append(notes, StatusNote{Kind: "source", Text: "the source " + since + ": " + m.SourceError})
	}
	for _, t := range m.Topics {
		notes = append(notes, problemNotes(t)...)
	}
	for _, name := range m.LateTopics {
		notes = append(notes, StatusNote{Kind: "late-writes", Topic: name, Text: name + " was created on the source after " +
			"the cutover, and is not mirrored"})
	}
	for _, n := range ofKind("waiting", m.Waiting) {
		if !m.IsStopping() {
			n.Text = "the last cutover did not complete: " + n.Text
		}
		notes = append(notes, n)
	}
	frozen, unknown := 0, 0
	for _, t := range m.Topics {
		notes = append(notes, pendingNotes(t, now)...)
		if t.FreezeUnknown {
			unknown++
		} else if t.Frozen {
			frozen++
		}
	}
	if unknown > 0 {
		notes = append(notes, StatusNote{Kind: "frozen", Text: fmt.Sprintf(
			"cannot determine whether the source rejects writes to %d of the mirror's topics: the source's topic "+
				"settings cannot be read at the moment", unknown)})
	}
	if frozen > 0 {
		notes = append(notes, StatusNote{Kind: "frozen", Text: fmt.Sprintf(
			"the source rejects writes to %d of the mirror's topics, because of a cutover with --freeze; a failback "+
				"(`kctl mirror back %s`) unblocks the writes",
			frozen, humanize.ShellQuote(m.Name))})
	}
	for _, f := range mirror.InvalidFilters(m.Settings) {
		notes = append(notes, StatusNote{Kind: "warning", Text: f.Text + ", so the mirror may copy more than intended"})
	}
	return append(notes, NotMirroredNotes(m.MirrorMetadata)...)
}

func problemNotes(t kctlmsg.MirrorTopic) (notes []StatusNote) {
	add := func(kind, format string, args ...any) {
		notes = append(notes, StatusNote{Kind: kind, Topic: t.Name, Text: fmt.Sprintf(format, args...)})
	}
	for _, p := range t.Partitions {
		switch {
		case p.State == kctlmsg.MirrorStateFailed:
			add("failed", "%s-%d: %s", t.Name, p.Partition, p.Error)
		case p.Error != "":
			add("retrying", "%s-%d: %s", t.Name, p.Partition, p.Error)
		}
		if p.Missed > 0 {
			add("missed", "%s-%d: the source deleted %s that had not been copied",
				t.Name, p.Partition, humanize.Count(p.Missed, "offset"))
		}
	}
	if t.LateRecords > 0 {
		end := "cutover"
		if t.FailedOver() {
			end = "failover"
		}
		add("late-writes", "%s has received new writes (%s) on the source since the %s; they are not copied",
			t.Name, humanize.Count(t.LateRecords, "offset"), end)
	}
	return notes
}

// pendingNotes has one note for each setting, and one for the log starts of all partitions.
func pendingNotes(t kctlmsg.MirrorTopic, now time.Time) (notes []StatusNote) {
	add := func(what string, dueMs int64) {
		wait := humanize.Duration(max(0, time.UnixMilli(dueMs).Sub(now)))
		notes = append(notes, StatusNote{Kind: "pending", Topic: t.Name, Text: t.Name + ": " + what + " in " + wait})
	}
	trimmed, first := map[int32]bool{}, int64(0)
	for _, p := range t.Pending {
		if p.Setting != "" {
			add(fmt.Sprintf("the source's %s=%s will be applied to this cluster", p.Setting, p.Value), p.DueAtMs)
			continue
		}
		trimmed[p.Partition] = true
		if first == 0 || p.DueAtMs < first {
			first = p.DueAtMs
		}
	}
	if len(trimmed) > 0 {
		what := "old records"
		if len(mirror.PendingTrims(t)) > 0 {
			what = "unexpired records"
		}
		add(fmt.Sprintf("the source has deleted %s in %d of %d partitions; the mirror will delete them too",
			what, len(trimmed), t.PartitionCount), first)
	}
	return notes
}

// NotMirroredNotes returns notes about what an existing or planned mirror does not copy, and what
// the operator must therefore set up manually.
func NotMirroredNotes(x kctlmsg.MirrorMetadata) []StatusNote {
	warnings := slices.DeleteFunc(slices.Clone(x.Skipped), func(n kctlmsg.MirrorNote) bool {
		return n.Kind == "" || n.Kind == kctlmsg.MirrorNoteTopicNotMirrored
	})
	notes := slices.Concat(ofKind("uncopied", x.SkippedNotesOfKind(kctlmsg.MirrorNoteTopicNotMirrored)), ofKind("warning", warnings),
		ofKind("missing-right", x.MissingPermissions), ofKind("skipped", x.SkippedNotesOfKind("")),
		ofKind("access", x.AccessEffects))
	if len(x.UsersToCreate) > 0 {
		notes = append(notes, StatusNote{
			Kind: "users",
			Text: "passwords cannot be copied; create these users with `kctl user create`: " +
				strings.Join(x.UsersToCreate, ", "),
		})
	}
	return notes
}

func ofKind(kind string, given []kctlmsg.MirrorNote) (notes []StatusNote) {
	for _, n := range given {
		notes = append(notes, StatusNote{kind, n.Topic, n.Group, n.Text})
	}
	return notes
}

// FormatLastKnownLag describes the last known lag of a mirror whose source does not respond.
func FormatLastKnownLag(l kctlmsg.LastKnownMirrorLag) string {
	text := humanize.Count(l.Records, "record") + " behind when the source last responded"
	if l.AgeMs >= 0 {
		text += ", " + humanize.Duration(time.Duration(l.AgeMs)*time.Millisecond) + " ago"
	}
	return text
}
