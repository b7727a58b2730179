package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const recordsLostID = "records-lost"

// metadataLog is the topic name in a data loss report that concerns the whole cluster.
const metadataLog = "__cluster_metadata"

// maxNamedLosses is how many losses of one topic and broker a finding describes.
const maxNamedLosses = 3

// recordsLost returns a finding for each topic and broker with data loss reports. A past loss does
// not block any client, so it does not make the cluster unhealthy.
func recordsLost(s *Snapshot) (out []Finding) {
	listed := map[int32]int{}
	for _, a := range s.Logs {
		listed[a.Broker] = len(a.Losses)
		for rest := a.Losses; len(rest) > 0; {
			n := 1
			for n < len(rest) && rest[n].Topic == rest[0].Topic {
				n++
			}
			out, rest = append(out, s.lossFinding(a.Broker, rest[:n])), rest[n:]
		}
	}
	for _, m := range s.RegisteredBrokers() {
		if n := m.Node.Losses - listed[m.ID]; n > 0 {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(m.ID),
				Evidence: fmt.Sprintf("broker %d has %s that no operator has dismissed",
					m.ID, humanize.Count(n, "data loss report")),
				Fix: "run `kctl partition dismiss-loss --all --dry-run` to list the reports",
			})
		}
	}
	return out
}

func (s *Snapshot) lossFinding(broker int32, losses []kctlmsg.LostRecords) Finding {
	topic := losses[0].Topic
	f := Finding{Severity: Critical, Subject: fmt.Sprintf("%s on broker %d", topic, broker), Topic: topic}
	if topic == metadataLog {
		f.Subject, f.Evidence = "cluster", DescribeLostRecords(losses[0])
		f.Fix = "if a broker fails to start, first follow the steps in its error message. Check topics, settings, " +
			"users and ACLs, and reapply any missing changes; `kctl events --since 30d` lists the changes that are " +
			"still recorded on disk. Restart the clients, and produce the lost records again. Then run `kctl " +
			"partition dismiss-loss " + metadataLog + " --yes` to clear this finding"
		return f
	}
	var texts, fixes []string
	addFix := func(fix string) {
		if !slices.Contains(fixes, fix) {
			fixes = append(fixes, fix)
		}
	}
	losses = slices.Clone(losses) // those whose records were saved on disk come first
	slices.SortStableFunc(losses, func(a, b kctlmsg.LostRecords) int { return min(len(b.Path), 1) - min(len(a.Path), 1) })
	for i, l := range losses {
		if i < maxNamedLosses {
			texts = append(texts, DescribeLostRecords(l))
		}
		if l.Path != "" {
			addFix("the broker saved the records in a stray (unused) log; recover them as described in " +
				"docs/operations.md#recover-records-from-a-stray-log")
			continue
		}
		if places := s.strayLocations(topic, l.Partition,
			"%[2]s on broker %[1]d"); len(places) > 0 && len(fixes) < maxNamedLosses {
			addFix("look for the records in the partition's stray (unused) logs: " + strings.Join(places, ", and ") +
				". If you find them, recover them as described in docs/operations.md")
		}
		for _, c := range s.recoverySources(topic, l.OtherCopies, l.From, l.To) {
			addFix(c.fix)
		}
	}
	f.Fix = cmp.Or(strings.Join(fixes, ". Or "), "if a disk or a directory in log.dirs is missing, make "+
		"it available to the broker again. Otherwise produce the records again from their original source, a backup "+
		"or a standby cluster")
	if more := len(losses) - len(texts); more > 0 {
		texts = append(texts, fmt.Sprintf("run %s to see %s",
			humanize.Command("`kctl partition dismiss-loss %s --dry-run`", topic),
			humanize.Count(more, "more data loss report")))
	}
	f.Evidence = strings.Join(texts, "; ")
	f.Fix += ". Then run " + humanize.Command("`kctl partition dismiss-loss %s --yes`", topic) + " to clear this finding"
	return f
}

// DescribeLostRecords describes in one clause what was lost, why and when, and where the records
// were saved.
func DescribeLostRecords(l kctlmsg.LostRecords) string {
	if l.Topic == metadataLog {
		return fmt.Sprintf("the cluster may have lost records (detected %s): %s",
			time.UnixMilli(l.AtMs).UTC().Format(time.RFC3339), l.Reason)
	}
	verb, what := "may have lost", "records at unknown offsets"
	if l.Certain {
		verb = "has lost"
	}
	switch {
	case l.From >= 0 && l.To >= 0:
		what = fmt.Sprintf("records within offsets %d to %d", l.From, l.To-1)
	case l.From >= 0:
		what = fmt.Sprintf("an unknown number of records starting at offset %d", l.From)
	case l.To >= 0:
		what = fmt.Sprintf("records up to offset %d", l.To-1)
	}
	text := fmt.Sprintf("%s-%d %s %s (detected %s): %s", l.Topic, l.Partition, verb, what,
		time.UnixMilli(l.AtMs).UTC().Format(time.RFC3339), l.Reason)
	if l.Path != "" {
		text += fmt.Sprintf("; the records were saved in %s (%s)", l.Path, humanize.Size(l.Bytes))
	}
	return text
}
