package health

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"unicode"

	"github.com/karstlog/karst/internal/util/humanize"
)

// Operators silence findings by accepting them in the setting karst.findings.accepted, whose
// entries are ID or ID:SUBJECT. Each broker includes digests of the entries in its own description,
// so the health checks get the list without another request or permission.

// sanitizeSubject replaces the characters of a subject that are unsafe in a comma-separated list, a
// chat message or a shell.
func sanitizeSubject(subject string) string {
	return strings.Join(strings.FieldsFunc(Finding{Subject: subject}.baseSubject(), func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-/:=", r)
	}), " ")
}

// AcceptedFindingEntry returns the entry that accepts the findings with an id and a subject.
func AcceptedFindingEntry(id, subject string) string { return id + ":" + sanitizeSubject(subject) }

// AcceptFindingsCommand returns the command that accepts the findings with an id and any of the
// subjects.
func AcceptFindingsCommand(id string, subjects []string) string {
	var words []string
	for _, subject := range subjects {
		words = append(words, humanize.ShellQuote(sanitizeSubject(subject)))
	}
	if slices.ContainsFunc(subjects, func(s string) bool { return strings.HasPrefix(sanitizeSubject(s), "-") }) {
		id = "-- " + id
	}
	return "`kctl notify accept " + id + " " + strings.Join(slices.Compact(words), " ") + "`"
}

// AcceptedEntryDigests returns the digests of the entries, as in kctlmsg.Node.Accepted. The result
// is never nil.
func AcceptedEntryDigests(entries []string) []string {
	out := make([]string, len(entries))
	for i, entry := range entries {
		if id, subject, ok := strings.Cut(entry, ":"); ok {
			entry = AcceptedFindingEntry(id, subject)
		}
		sum := sha256.Sum256([]byte(entry))
		out[i] = hex.EncodeToString(sum[:8])
	}
	return out
}

// SubjectWithKind returns the subject followed by Kind, which for rejected requests is the error
// and the user. An operator who accepts this subject is still notified when another application
// fails in the same topic.
func (f Finding) SubjectWithKind() string { return strings.TrimSpace(f.baseSubject() + " " + f.Kind) }

// idsAcceptedTogether returns the ids that share their entries with id, including id itself.
func idsAcceptedTogether(id string) []string {
	if slices.Contains(stalledGroupIDs, id) { // the id changes as members come and go
		return stalledGroupIDs
	}
	return []string{id}
}

// ChecksForAcceptedID returns the checks whose findings an entry with the given id can accept.
func ChecksForAcceptedID(id string) []Check {
	return slices.DeleteFunc(append(Checks(), ProductionChecks()...), func(c Check) bool {
		return !slices.Contains(idsAcceptedTogether(id), c.ID)
	})
}

// AcceptingEntries lists the entries that accept the finding.
func (f Finding) AcceptingEntries() []string {
	entries := []string{f.ID}
	for _, id := range idsAcceptedTogether(f.ID) {
		entries = append(entries, AcceptedFindingEntry(id, f.Subject), AcceptedFindingEntry(id, f.SubjectWithKind()))
		if f.Group != "" && len(f.errorStreaks) == 0 { // for client errors, a bare name means a topic
			entries = append(entries, AcceptedFindingEntry(id, f.Group))
		}
	}
	return entries
}

// MarkAcceptedFindings sets Accepted in the findings of one run of the checks. A critical finding
// cannot be accepted. Neither can the cause of one, because notifications report an effect through
// its cause.
func (c Cluster) MarkAcceptedFindings(found []Finding) {
	listed := map[string]bool{}
	for _, n := range c.Nodes {
		for _, digest := range n.Accepted {
			listed[digest] = true
		}
	}
	if len(listed) == 0 {
		return
	}
	critical := slices.DeleteFunc(slices.Clone(found), func(f Finding) bool { return f.Severity != Critical })
	for i, f := range found {
		found[i].Accepted = f.Severity != Critical &&
			slices.ContainsFunc(AcceptedEntryDigests(f.AcceptingEntries()), func(digest string) bool { return listed[digest] }) &&
			!slices.ContainsFunc(critical, func(effect Finding) bool { return effect.IsCausedBy(f) })
	}
}

// Label returns the severity for display, which is "accepted" for an accepted finding.
func (f Finding) Label() string {
	if f.Accepted {
		return "accepted"
	}
	return string(f.Severity)
}
