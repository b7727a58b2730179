package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

const (
	// notableDelay is how late syncs must be until a burst is mentioned.
	notableDelay = 5 * time.Second
	// longestBurst is how long syncs may stay late until the disk counts as too slow for its load.
	longestBurst = 5 * time.Minute
)

const relieveDisk = "give the disk more throughput, add a broker, or limit each client id with " +
	"`kctl quota set --default-client-id produce=RATE`, so that all producers together write less than the disk takes"

// syncsOverdue reports disks that are behind with their syncs. That makes no cluster unhealthy,
// because the page cache takes the records meanwhile, and clients go on.
func syncsOverdue(s *Snapshot) (out []Finding) {
	var old []int32
	for _, m := range s.Members() {
		if len(m.Node.Dirs) > 0 && m.Node.Dirs[0].Syncs == nil {
			old = append(old, m.ID)
		}
		for _, d := range m.Node.Dirs {
			if d.Syncs == nil || cannotSync(m.Node, d.Path) {
				continue
			}
			if f, notable := lateSyncs(*d.Syncs); notable {
				f.Subject = BrokerSubject(m.ID) + " " + d.Path
				out = append(out, f)
			}
		}
	}
	if len(old) == 0 {
		return out
	}
	gap := Gap{What: "syncs of " + BrokerList(old), Why: "an earlier release does not report them", Excused: true}
	return append(out, gap.Finding())
}

// cannotSync reports whether a failure, which has its own finding, holds up a directory's syncs.
func cannotSync(n private.Node, path string) bool {
	isSyncs := func(p private.FailingPart) bool { return p.Part == string(failing.Syncs) }
	return slices.ContainsFunc(dirProblems(n), func(d private.Dir) bool { return d.Path == path }) ||
		n.Background != nil && slices.ContainsFunc(n.Background.Failing, isSyncs)
}

func lateSyncs(d private.SyncDelay) (f Finding, notable bool) {
	overdue, lasted := time.Duration(d.OverdueMs)*time.Millisecond, time.Duration(d.ForMs)*time.Millisecond
	f = Finding{Severity: Info, For: lasted, Evidence: fmt.Sprintf(
		"records are unsynced for %s longer than their settings allow, and a power cut would take them from this broker",
		humanize.Duration(overdue.Round(time.Second)))}
	switch {
	case lasted >= longestBurst:
		f.Severity, f.Fix = Warning, relieveDisk
		f.Evidence = "the disk has not kept up for " + humanize.Duration(lasted) + ": " + f.Evidence
	case d.AfterCopy:
		f.Evidence = "the disk works off what replicas have copied to catch up: " + f.Evidence
		f.Fix = "nothing; it ends soon after the copy"
	default:
		f.Evidence = "the disk is behind the writes: " + f.Evidence
		f.Fix = "nothing, if this is a burst; otherwise " + relieveDisk
	}
	return f, f.Severity == Warning || overdue >= notableDelay
}
