package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// TopicUsage shows whether a topic is in use.
type TopicUsage struct {
	// LastWrite is zero if it is unknown, or if the topic has no records and no known producer.
	LastWrite time.Time
	// FromTimestamp means that LastWrite is the largest record timestamp, which a producer chose.
	FromTimestamp bool
	// LastWriteMissing is the reason why the last write is unknown, or "".
	LastWriteMissing string
	// GroupCount counts the groups that subscribe to the topic or have offsets in it. Groups lists
	// them by name, if the query asked for that.
	GroupCount int
	Groups     []kctlmsg.TopicGroup
	// GroupsMissing has a sentence for each reason why groups may be missing.
	GroupsMissing []string
}

// HiddenGroupsReason is the entry of TopicUsage.GroupsMissing for a user who may not see every
// group.
const HiddenGroupsReason = "you are not authorized to describe all groups"

// LastWriteText formats the last write as an age.
func (u *TopicUsage) LastWriteText(now time.Time) string {
	switch {
	case u.LastWriteMissing != "":
		return "unknown"
	case u.LastWrite.IsZero():
		return "no records"
	case u.FromTimestamp:
		return FormatAge(now.Sub(u.LastWrite)) + " (record timestamp)"
	}
	return FormatAge(now.Sub(u.LastWrite))
}

// FormatAge formats an age. A negative age, which comes from another machine's clock, counts as 0.
func FormatAge(age time.Duration) string { return humanize.Duration(max(0, age)) + " ago" }

// KnownGroupCount returns the number of groups, which is a lower bound if some may be missing. A
// lower bound of 0 is meaningless, so it returns -1 instead.
func (u *TopicUsage) KnownGroupCount() int64 {
	if u.GroupCount == 0 && len(u.GroupsMissing) > 0 {
		return -1
	}
	return int64(u.GroupCount)
}

// GroupCountText formats KnownGroupCount as "2", "2+" or "unknown".
func (u *TopicUsage) GroupCountText() string {
	switch n := u.KnownGroupCount(); {
	case n < 0:
		return "unknown"
	case len(u.GroupsMissing) > 0:
		return humanize.Number(n) + "+"
	default:
		return humanize.Number(n)
	}
}

// GroupText formats an entry of TopicUsage.Groups.
func GroupText(g kctlmsg.TopicGroup) string {
	if g.Members == 0 {
		return fmt.Sprintf("%s (%s, offsets only)", g.Group, g.Type)
	}
	return fmt.Sprintf("%s (%s, %s)", g.Group, g.Type, humanize.Count(g.Members, "member"))
}

// UnavailableReason explains why one of Karst's own requests to a broker has failed.
func UnavailableReason(broker int32, err error) string {
	switch {
	case operr.IsUnsupported(err):
		return "a broker runs Apache Kafka or an older version of Karst, which does not report this"
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return "a broker runs an older version of Karst, which requires the Describe permission on the cluster"
	}
	return fmt.Sprintf("the request to broker %d failed: %s", broker, operr.Text(err))
}

// TopicUsageQuery selects what Client.TopicUsage asks for.
type TopicUsageQuery struct {
	Brokers    []int32
	Partitions map[string]int // the number of partitions of each topic
	// GroupNames fills in TopicUsage.Groups. The query then also waits briefly for a loading
	// coordinator.
	GroupNames bool
}

// TopicUsage asks the brokers for the usage of topics, and returns an entry for each topic. If a
// broker does not support the request, supported is false, and the groups of that broker are
// missing.
func (c Client) TopicUsage(ctx context.Context, q TopicUsageQuery) (all map[string]*TopicUsage, supported bool) {
	all, supported = make(map[string]*TopicUsage, len(q.Partitions)), true
	var undated []string
	for _, some := range SplitIntoChunks(slices.Collect(maps.Keys(q.Partitions)), NameWireSize) {
		r := c.askUsage(ctx, q.Brokers, kctlmsg.DescribeTopicsRequest{Topics: some, Usage: true, GroupNames: q.GroupNames})
		supported = supported && !slices.ContainsFunc(r.errs, operr.IsUnsupported)
		undated = append(undated, r.addTo(all, some, q.Partitions)...)
	}
	if len(undated) > 0 {
		c.addRecordTimestamps(ctx, all, undated, q.Partitions)
	}
	return all, supported
}

// topicResponses holds the outcome of a DescribeTopics request for each broker.
type topicResponses struct {
	brokers   []int32
	responses []kctlmsg.DescribeTopicsResponse
	errs      []error
}

func (c Client) describeTopics(ctx context.Context, broker int32, q kctlmsg.DescribeTopicsRequest) (kctlmsg.DescribeTopicsResponse, error) {
	a, err := kctlmsg.DescribeTopics.Call(ctx, c.Kafka.Broker(int(broker)), q)
	return a, cmp.Or(err, a.Err())
}

func (c Client) askUsage(ctx context.Context, brokers []int32, q kctlmsg.DescribeTopicsRequest) topicResponses {
	const attempts, delay = 10, 100 * time.Millisecond
	r := topicResponses{brokers: brokers}
	for attempt := 1; ; attempt++ {
		r.responses, r.errs = queryEach(ctx, brokers, func(ctx context.Context, id int32) (kctlmsg.DescribeTopicsResponse, error) {
			return c.describeTopics(ctx, id, q)
		})
		loading := !r.coverAllGroups() && errors.Join(r.errs...) == nil
		if !loading || !q.GroupNames || attempt == attempts || !timeutil.Sleep(ctx.Done(), delay) {
			return r
		}
	}
}

// coverAllGroups reports whether each partition of the offsets topic is in exactly one response.
func (r topicResponses) coverAllGroups() bool {
	var covered []int32
	total := 0
	for _, a := range r.responses {
		covered, total = append(covered, a.Coordinated...), max(total, a.OffsetsPartitions)
	}
	slices.Sort(covered)
	return slices.Contains(r.errs, nil) && len(covered) == total && len(slices.Compact(covered)) == total
}

// firstFailure describes the first request that failed, or returns "".
func (r topicResponses) firstFailure() string {
	for i, err := range r.errs {
		if err != nil {
			return UnavailableReason(r.brokers[i], err)
		}
	}
	return ""
}

func (r topicResponses) groupsMissing() (reasons []string) {
	if !r.coverAllGroups() {
		reasons = append(reasons, cmp.Or(r.firstFailure(), "a group coordinator is loading or unavailable"))
	}
	for i, a := range r.responses {
		if r.errs[i] == nil && !a.SeesAllGroups {
			return append(reasons, HiddenGroupsReason)
		}
	}
	return reasons
}

// addTo merges the responses into an entry for each of the topics. It returns the topics whose last
// write only a record timestamp can show: a leader does not support the request, or all records are
// in the object store.
func (r topicResponses) addTo(all map[string]*TopicUsage, topics []string, partitions map[string]int) (undated []string) {
	parts := make(map[string][]kctlmsg.Topic, len(topics))
	for _, a := range r.responses {
		for _, t := range a.Topics {
			parts[t.Name] = append(parts[t.Name], t)
		}
	}
	groupsMissing, unsupported := r.groupsMissing(), slices.ContainsFunc(r.errs, operr.IsUnsupported)
	unreported := cmp.Or(r.firstFailure(), "a partition is offline or still loading")
	for _, topic := range topics {
		u := &TopicUsage{GroupsMissing: groupsMissing}
		var reported []int32
		var lastMs int64
		hasRecords := false
		for _, t := range parts[topic] {
			reported = slices.AppendSeq(reported, maps.Keys(t.Sizes))
			u.GroupCount, u.Groups = u.GroupCount+t.GroupCount, append(u.Groups, t.Groups...)
			lastMs, hasRecords = max(lastMs, t.LastWriteMs), hasRecords || t.HasRecords
		}
		slices.SortFunc(u.Groups, func(a, b kctlmsg.TopicGroup) int { return strings.Compare(a.Group, b.Group) })
		slices.Sort(reported)
		switch complete := len(slices.Compact(reported)) >= partitions[topic]; {
		case complete && lastMs > 0:
			u.LastWrite = time.UnixMilli(lastMs)
		case complete && hasRecords, !complete && unsupported:
			undated = append(undated, topic)
		case !complete:
			u.LastWriteMissing = unreported
		}
		all[topic] = u
	}
	return undated
}

// addRecordTimestamps uses the largest record timestamp of each topic as its last write.
func (c Client) addRecordTimestamps(ctx context.Context, all map[string]*TopicUsage, topics []string,
	partitions map[string]int,
) {
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	listed, err := RequestInChunks(ctx, c.Admin.ListMaxTimestampOffsets, topics)
	for _, topic := range topics {
		ms, failure := largestTimestamp(listed[topic], partitions[topic])
		u := all[topic]
		switch {
		case failure != nil:
			u.LastWriteMissing = "the record timestamps could not be read: " + operr.Text(cmp.Or(err, failure))
		case ms >= 0:
			u.LastWrite, u.FromTimestamp = time.UnixMilli(ms), true
		}
	}
}

// largestTimestamp returns -1 if no partition has a record.
func largestTimestamp(listed map[int32]kadm.ListedOffset, partitions int) (int64, error) {
	largest := int64(-1)
	for p := range int32(partitions) {
		o, ok := listed[p]
		if err := operr.ItemError(ok, o.Err, nil); err != nil {
			return 0, err
		}
		largest = max(largest, o.Timestamp)
	}
	return largest, nil
}
