package groupops

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// FillDiagnoses fills in the Diagnosis of groups whose lag has been measured: sentences on how each
// group is progressing. It uses the coordinators' observations, which only Karst has. Without them
// it uses only the lag and the members, sets DiagnosisMissing, and warns.
func FillDiagnoses(ctx context.Context, c ops.Client, groups []ConsumerGroup) {
	var names []string
	for _, g := range groups {
		if g.Diagnosis == nil {
			names = append(names, g.ID)
		}
	}
	if len(names) == 0 {
		return
	}
	// The timeout is doubled because the broker queries other brokers before it responds.
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	missing, broker := "the group's coordinator is loading, busy or unreachable", groups[0].Coordinator
	for _, some := range ops.SplitIntoChunks(names, ops.NameWireSize) {
		q := kctlmsg.GroupLagsRequest{Progress: true, Groups: some}
		lags, err := kctlmsg.GroupLags.Call(ctx, ops.BestEffortRequestor(c.Broker(broker)), q)
		if err != nil {
			missing = ops.UnavailableReason(broker, err)
			break
		}
		explainFromLags(lags, groups)
	}
	var limited []string
	for i := range groups {
		if g := &groups[i]; g.Diagnosis == nil {
			g.Diagnosis, g.DiagnosisMissing, limited = health.DiagnoseGroup(g.progress(c.Now())), missing, append(limited, g.ID)
		}
	}
	if len(limited) > 0 {
		which := humanize.Count(len(limited), "group")
		if len(limited) == 1 {
			which = "group " + limited[0]
		}
		c.Warn("the diagnosis of %s is based only on lag and membership: %s", which, missing)
	}
}

func explainFromLags(lags kctlmsg.GroupLagsResponse, groups []ConsumerGroup) {
	observed := map[string]kctlmsg.GroupProgress{}
	for _, p := range lags.Progress {
		observed[p.Group] = p
	}
	for i := range groups {
		if p := observed[groups[i].ID]; p.AtMs != 0 {
			groups[i].Diagnosis = health.DiagnoseGroup(p)
		}
	}
}

// progress describes the group from a single measurement through Kafka's protocol, without the
// coordinator's observations.
func (g *ConsumerGroup) progress(now time.Time) kctlmsg.GroupProgress {
	out := kctlmsg.GroupProgress{Group: g.ID, AtMs: now.UnixMilli(), Members: len(g.Members)}
	for _, p := range g.PartitionsCountedInLag() { // sorted
		if n := len(out.Topics); n == 0 || out.Topics[n-1].Topic != p.Topic {
			reads := slices.ContainsFunc(g.Members, func(m GroupMember) bool { return len(m.Topics[p.Topic]) > 0 })
			// Assignments are incomplete during a rebalance, so every topic then counts as
			// subscribed. A row without a topic comes from FillTotalLag, and stands for all topics.
			reads = reads || len(g.Members) > 0 && (g.State != "Stable" || p.Topic == "")
			out.Topics = append(out.Topics, kctlmsg.TopicProgress{Topic: p.Topic, Subscribed: reads, Unobserved: true})
		}
		t := &out.Topics[len(out.Topics)-1]
		if p.at != nil {
			p.at.AddToProgress(t, p.Partition, out.AtMs, false)
		} else if p.exists {
			t.Unmeasured++
		}
	}
	return out
}

// DescribeLostRecords returns the part of the diagnosis that concerns records which the group has
// lost, discarded or cannot dead-letter, or "". A lag of 0 does not reveal them.
func (g *ConsumerGroup) DescribeLostRecords() string {
	var texts []string
	for _, s := range g.Diagnosis {
		if s.Reason == health.ReasonRecordsLost || s.Reason == health.ReasonRecordsDiscarded || s.Reason == health.ReasonDLQUnusable {
			texts = append(texts, s.Text)
		}
	}
	return strings.Join(texts, " ")
}
