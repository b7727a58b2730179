package health

import (
	"regexp"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
)

// These checks are about what a mirror's settings select, and about settings that a new mirror
// would be refused.

func mirrorUncopied(_ *Snapshot, m private.Mirror) (out []Finding) {
	for _, n := range m.Uncopied() {
		out = append(out, Finding{
			Severity: Critical, Topic: n.Topic, Evidence: n.Text,
			Fix: "remove that cause, because a failover would lack the topic's records. If the topic needs no copy: " +
				alterFilter(m, mirror.TopicsExclude, mirror.Excluding(m.Settings, regexp.QuoteMeta(n.Topic))),
		})
	}
	return out
}

func alterFilter(m private.Mirror, setting, patterns string) string {
	return humanize.Command("`kctl mirror alter %s -c %s`", m.Name, humanize.ShellWord(setting+"="+patterns))
}

func mirrorOtherSchemas(_ *Snapshot, m private.Mirror) (out []Finding) {
	if !m.Copies() {
		return nil
	}
	for _, n := range m.SkippedOfKind(private.NoteOtherSchemas) {
		out = append(out, Finding{
			Severity: Warning, Topic: n.Topic, Evidence: n.Text,
			Fix: "read the copied topics with the source's registry. Or give up the schemas that were registered here: " +
				"run `kctl schema release` and " + humanize.Command("`kctl topic delete %s --yes`", n.Topic) +
				", and change the mirror's filters so that they select the source's schemas",
		})
	}
	return out
}

func mirrorFilterFaults(_ *Snapshot, m private.Mirror) (out []Finding) {
	if !m.Copies() && m.State != private.Paused {
		return nil
	}
	for _, f := range mirror.FilterFaults(m.Settings) {
		out = append(out, Finding{
			Severity: Warning, Evidence: f.Text + ", so the mirror may copy more than was meant",
			Fix: "give the patterns, .* for all names or " + mirror.NoName + " for none: " +
				alterFilter(m, f.Setting, "PATTERNS"),
		})
	}
	return out
}

func mirrorTokenURL(_ *Snapshot, m private.Mirror) []Finding {
	if len(m.SkippedOfKind(private.NoteTokenURL)) == 0 {
		return nil
	}
	return []Finding{{
		Severity: Warning, Evidence: "it fetches tokens from a URL that is not in karst.sasl.oauthbearer.allowed.urls",
		Fix: humanize.Command("`kctl mirror status %s -o wide`", m.Name) +
			" shows the URL; if you trust it, add it to that " +
			"setting on all brokers, and restart them",
	}}
}
