package mirrorcmd

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// missingColumn returns the column that lists the resources that clients need but that are missing
// from the destination cluster. The table format prints them as separate lines instead.
func missingColumn[T any](of func(T) []kctlmsg.UnmirroredItem) output.Column[T] {
	return output.Column[T]{
		Key: "missing", Head: "-", Value: func(row T) any { return output.EmptyIfNil(of(row)) },
		Doc: "resources that clients need but that are missing from this cluster. Each entry has the keys kind, " +
			"topics, groups, transactional_ids, count, text, advice, command, unknown (true if the resource could " +
			"not be checked) and waits (true if it delays the cutover). The values of kind are `groups`, `jobs` " +
			"(share group progress), `permissions`, `acls`, `schemas`, `topics`, `settings` and `answer` (the check " +
			"failed). Entries are not repeated across rows",
	}
}

func missingLines(missing []kctlmsg.UnmirroredItem) (lines []string) {
	for _, m := range missing {
		lines = append(lines, "missing: "+ui.EscapeControlChars(m.String()))
	}
	return lines
}

// isListed reports whether a note repeats an entry in missing.
func isListed(missing []kctlmsg.UnmirroredItem, note string) bool {
	return slices.ContainsFunc(missing, func(m kctlmsg.UnmirroredItem) bool { return strings.HasPrefix(note, m.Text) })
}

// otherOmissions returns the notes about what a mirror does not copy, except those that repeat an
// entry in missing.
func otherOmissions(x kctlmsg.MirrorMetadata, missing []kctlmsg.UnmirroredItem) []mirrorops.StatusNote {
	return slices.DeleteFunc(mirrorops.NotMirroredNotes(x), func(n mirrorops.StatusNote) bool { return isListed(missing, n.Text) })
}

// withMissing attaches each missing resource to the row of its first topic, or else to the first
// row.
func withMissing(rows []topicChange, missing []kctlmsg.UnmirroredItem) []topicChange {
	if len(rows) == 0 {
		return nil
	}
	for _, m := range missing {
		i := max(0, slices.IndexFunc(rows, func(r topicChange) bool { return slices.Contains(m.Topics, r.topic) }))
		rows[i].missing = append(rows[i].missing, m)
	}
	return rows
}

// stillMissing returns the resources that were missing when the cutover was requested, except those
// that the cutover has since waited for. If accepted is set, the user accepted redeliveries, so the
// cutover did not wait for share group progress.
func stillMissing(ended mirrorops.EndMirroringResult, accepted bool) []kctlmsg.UnmirroredItem {
	return slices.DeleteFunc(ended.Missing, func(m kctlmsg.UnmirroredItem) bool {
		return m.BlocksCutover && (m.Kind != kctlmsg.UnmirroredShareAcks || !accepted)
	})
}
