package ops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// TopicProducers lists the producer clients that have written to some topics, based on the counters
// that each broker has kept since its startup.
type TopicProducers struct {
	// ByTopic lists the most recently active writers first. It is nil if no broker has responded.
	ByTopic map[string][]kctlmsg.ProducerStats
	// Missing has a sentence for each reason why writers may be missing.
	Missing []string
}

// TopicProducers asks brokers for the writers of topics. brokers should include all that host a
// replica, since any of them may have been a leader.
func (c Client) TopicProducers(ctx context.Context, brokers []int32, topics ...string) (out TopicProducers) {
	brokers = slices.Compact(slices.Sorted(slices.Values(brokers)))
	responses, errs := queryEach(ctx, brokers, func(ctx context.Context, id int32) (kctlmsg.ProducerStatsResponse, error) {
		b := BestEffortRequestor(c.Broker(id))
		var sum kctlmsg.ProducerStatsResponse
		for _, some := range SplitIntoChunks(topics, NameWireSize) {
			a, err := kctlmsg.DescribeProducerStats.Call(ctx, b, kctlmsg.ProducerStatsRequest{Topics: some})
			if err = cmp.Or(err, a.Err()); err != nil {
				return sum, err
			}
			sum.Producers, sum.Partial, sum.OwnOnly = append(sum.Producers, a.Producers...), a.Partial, a.OwnOnly
		}
		return sum, nil
	})
	var all []kctlmsg.ProducerStats
	for i, id := range brokers {
		switch err := errs[i]; {
		case operr.IsDenied(err):
			return TopicProducers{Missing: []string{"listing producers requires the Describe permission on the cluster"}}
		case operr.IsUnsupported(err):
			out.Missing = append(out.Missing, fmt.Sprintf("broker %d does not track producers", id))
		case err != nil:
			out.Missing = append(out.Missing, fmt.Sprintf("broker %d did not respond", id))
		case responses[i].Partial:
			out.Missing = append(out.Missing, fmt.Sprintf("broker %d has more producers than it can track", id))
		}
		all = append(all, responses[i].Producers...)
	}
	if slices.ContainsFunc(responses, func(a kctlmsg.ProducerStatsResponse) bool { return a.OwnOnly }) {
		out.Missing = append(out.Missing,
			"listing the producers of other users requires the Describe permission on the cluster")
	}
	if slices.Contains(errs, nil) {
		out.ByTopic = sumWriters(all)
	}
	return out
}

// ClientText formats a client as its id, user and host.
func ClientText(c kctlmsg.Client) string {
	text := strconv.Quote(c.ClientID)
	if c.User != "" {
		text += " as " + c.User
	}
	return text + " at " + c.Host
}

// sumWriters adds up what several brokers report of one client and topic.
func sumWriters(all []kctlmsg.ProducerStats) map[string][]kctlmsg.ProducerStats {
	type key struct {
		kctlmsg.Client
		topic string
	}
	sums := map[key]kctlmsg.ProducerStats{}
	for _, w := range all {
		if old, ok := sums[key{w.Client, w.Topic}]; ok {
			w.Records, w.Bytes, w.ErrorCount = w.Records+old.Records, w.Bytes+old.Bytes, w.ErrorCount+old.ErrorCount
			w.RecordRate, w.ByteRate = w.RecordRate+old.RecordRate, w.ByteRate+old.ByteRate
			if w.Throttles == 0 || old.Throttles > 0 && old.ThrottledAgoMs < w.ThrottledAgoMs {
				w.ThrottledAgoMs = old.ThrottledAgoMs
			}
			w.Throttles += old.Throttles
			if newerAge(w.WroteAgoMs, old.WroteAgoMs) == old.WroteAgoMs {
				w.WroteAgoMs, w.Acks = old.WroteAgoMs, old.Acks
			}
			if newerAge(w.ErrorAgoMs, old.ErrorAgoMs) == old.ErrorAgoMs {
				w.ErrorAgoMs, w.Error = old.ErrorAgoMs, old.Error
			}
		}
		sums[key{w.Client, w.Topic}] = w
	}
	byTopic := map[string][]kctlmsg.ProducerStats{}
	for _, w := range sums {
		byTopic[w.Topic] = append(byTopic[w.Topic], w)
	}
	// Comparing whole minutes keeps the order of the active writers stable between refreshes.
	idle := func(w kctlmsg.ProducerStats) int64 { return newerAge(w.WroteAgoMs, w.ErrorAgoMs) / 60_000 }
	for _, list := range byTopic {
		slices.SortFunc(list, func(a, b kctlmsg.ProducerStats) int {
			return cmp.Or(cmp.Compare(idle(a), idle(b)), cmp.Compare(b.ErrorCount, a.ErrorCount), cmp.Compare(b.Bytes, a.Bytes),
				cmp.Compare(a.ClientID, b.ClientID), cmp.Compare(a.User, b.User), cmp.Compare(a.Host, b.Host))
		})
	}
	return byTopic
}

// newerAge returns the smaller of two ages, where -1 means never.
func newerAge(a, b int64) int64 {
	if a < 0 || b < 0 {
		return max(a, b)
	}
	return min(a, b)
}
