package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
)

// FormatBrokerIDs names brokers in a sentence: "broker 3", "brokers 1, 2 and 3".
func FormatBrokerIDs(ids []int32) string {
	if len(ids) == 1 {
		return FindingSubjectForBroker(ids[0])
	}
	names := strings.Fields(strings.Trim(fmt.Sprint(ids), "[]"))
	return "brokers " + strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// SummarizeOutages summarizes in one sentence which brokers are down, impaired or draining, and how
// that affects the partitions. It returns "" if there is nothing to report. offline names a
// leaderless partition, if the user is authorized to see one.
func SummarizeOutages(c Cluster, offline string, now time.Time) string {
	parts := append(absentBrokerClauses(c, now), impairedClauses(c)...)
	for _, m := range c.RegisteredBrokers() {
		if m.State == "draining" && m.OutOfSync > 0 && c.Partitions.UnderReplicated > 0 {
			parts = append(parts, FindingSubjectForBroker(m.ID)+" is draining")
		}
	}
	count := func(n int, one, many string) {
		if n == 1 {
			parts = append(parts, "1 partition "+one)
		} else {
			parts = append(parts, fmt.Sprint(n, " partitions ", many))
		}
	}
	switch p := c.Partitions; {
	case c.Controller < 0:
		parts = append(parts, "the cluster has no controller, so the state of its partitions is unknown")
	case p.Leaderless == 1 && offline != "":
		return joinClauses(parts, offline+" is offline")
	case p.Leaderless > 1 && offline != "":
		return joinClauses(parts, offline+" and "+humanize.Count(p.Leaderless-1, "more partition")+" are offline")
	case p.Leaderless > 0:
		count(p.Leaderless, "is offline", "are offline")
	case p.UnderMinISR > 0:
		count(p.UnderMinISR, "rejects writes with acks=all", "reject writes with acks=all")
	case p.UnderReplicated > 0:
		count(p.UnderReplicated, "is under-replicated", "are under-replicated")
	}
	return joinClauses(parts)
}

// joinClauses joins clauses into a sentence: first those in parts, then those in named. It capitalizes
// the first clause only if it is from parts, because the clauses in named begin with a name.
func joinClauses(parts []string, named ...string) string {
	if len(parts) > 0 {
		parts[0] = strings.ToUpper(parts[0][:1]) + parts[0][1:]
	} else if len(named) == 0 {
		return ""
	}
	return strings.Join(append(parts, named...), "; ") + "."
}

func absentBrokerClauses(c Cluster, now time.Time) (parts []string) {
	for _, words := range [][4]string{
		{"dead", " is down", " are down", " has been down"},
		{"no answer", " is not responding", " are not responding", " has not responded"},
	} {
		away := slices.DeleteFunc(c.RegisteredBrokers(), func(m RegisteredBroker) bool {
			return m.State != words[0] || len(c.isolationCauses(m.ID)) > 0
		})
		var ids []int32
		for _, m := range away {
			ids = append(ids, m.ID)
		}
		if len(away) == 1 {
			state := words[1]
			if since := downSince(c, away[0], now); since != "" {
				state = words[3] + since
			}
			parts = append(parts, FormatBrokerIDs(ids)+state)
		} else if len(away) > 1 {
			parts = append(parts, FormatBrokerIDs(ids)+words[2])
		}
	}
	return parts
}

func impairedClauses(c Cluster) (parts []string) {
	for _, m := range c.Brokers {
		if b, ok := c.impairment(m.ID); ok {
			parts = append(parts, fmt.Sprintf("broker %d is impaired (%s)", b.ID, b.Cause))
		}
	}
	if links := c.unexplainedLinks(); len(links) > 0 {
		parts = append(parts, "the network is impaired "+c.linksText(links))
	}
	return parts
}

// downSince describes since when a broker has been down. It adds "or earlier" if the broker that
// reports the time may have started after the other one died.
func downSince(c Cluster, m RegisteredBroker, now time.Time) (text string) {
	at := now.Add(-time.Duration(m.FencedMs) * time.Millisecond).UTC()
	switch {
	case m.FencedMs <= 0:
		return ""
	case now.Sub(at) < 20*time.Hour:
		text = at.Format(" since 15:04 UTC")
	default:
		text = at.Format(" since 2006-01-02 15:04 UTC")
	}
	for _, n := range c.Nodes {
		if n.UptimeMs < m.FencedMs+startupMargin.Milliseconds() {
			return text + " or earlier"
		}
	}
	return text
}

// startupMargin is how long a broker that has just started may take to learn which brokers are
// fenced.
const startupMargin = 10 * time.Second
