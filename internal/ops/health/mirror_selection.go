package health

import (
	"regexp"
	"strings"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// These checks concern what a mirror's filters select, and settings that would be rejected for a
// new mirror.

func mirrorTopicsSkipped(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
	for _, n := range m.UnmirroredTopicNotes() {
		out = append(out, Finding{
			Severity: Critical, Topic: n.Topic, Evidence: n.Text,
			Fix: "resolve the reported problem. Until then, the topic is not mirrored, and its records would be " +
				"missing after a failover. If the topic does not need to be mirrored, exclude it: " +
				alterFilterCommand(m, mirror.TopicsExclude, mirror.WithExclusion(m.Settings, regexp.QuoteMeta(n.Topic))),
		})
	}
	return out
}

func alterFilterCommand(m kctlmsg.Mirror, setting, patterns string) string {
	return humanize.Command("`kctl mirror alter %s -c %s`", m.Name, humanize.ShellQuote(setting+"="+patterns))
}

func mirrorSchemasDiffer(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
	if !m.IsMirroring() {
		return nil
	}
	for _, n := range m.SkippedNotesOfKind(kctlmsg.MirrorNoteSchemasDiffer) {
		problem, _, _ := strings.Cut(n.Text, "; ") // the rest is advice, which the fix repeats
		out = append(out, Finding{
			Severity: Warning, Topic: n.Topic, Evidence: problem,
			Fix: "no action is needed if consumers keep using the source cluster's schema registry. Otherwise, " +
				"discard this cluster's schemas with `kctl schema release` and " +
				humanize.Command("`kctl topic delete %s --yes`", n.Topic) + ". Then add the source's schemas topic " +
				"to the mirror's filters",
		})
	}
	return out
}

func mirrorFilterFaults(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
	if !m.IsMirroring() && m.State != kctlmsg.MirrorStatePaused {
		return nil
	}
	for _, f := range mirror.InvalidFilters(m.Settings) {
		out = append(out, Finding{
			Severity: Warning, Evidence: f.Text + ", so the mirror may copy more than intended",
			Fix: "set the filter's patterns explicitly (.* matches all names, and " + mirror.MatchNone + " matches " +
				"none): " + alterFilterCommand(m, f.Setting, "PATTERNS"),
		})
	}
	return out
}

func mirrorTokenURL(_ *Snapshot, m kctlmsg.Mirror) []Finding {
	if len(m.SkippedNotesOfKind(kctlmsg.MirrorNoteTokenURLNotAllowed)) == 0 {
		return nil
	}
	return []Finding{{
		Severity: Warning, Evidence: "the mirror fetches OAuth tokens from a URL that is not in " +
			"karst.sasl.oauthbearer.allowed.urls",
		Fix: "run " + humanize.Command("`kctl mirror status %s -o wide`", m.Name) + " to see the URL. If you trust " +
			"it, add it to karst.sasl.oauthbearer.allowed.urls on all brokers, and restart them",
	}}
}
