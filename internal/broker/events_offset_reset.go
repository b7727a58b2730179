package broker

import (
	"fmt"
	"hash/maphash"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file detects offset resets for the event history. Kafka's protocol has no request that
// resets a group: a tool sends the same OffsetCommit as a consumer with manually assigned
// partitions. However, such a consumer commits repeatedly, and its group has usually never had
// members.

// httpClientID is the client id of the HTTP API, which commits on behalf of consumers.
const httpClientID = "karst-http"

// resetIf returns the condition under which a commit counts as an offset reset.
func (ch *EventRecorder) resetIf(c *protocol.Call, id string, r *group.CommitRequest) group.ResetCondition {
	switch {
	case ch == nil || r.Generation >= 0 || r.MemberID != "" || c.ClientID() == httpClientID:
		return group.ResetNever
	case r.Reset:
		return group.ResetAlways
	case ch.commits.continuesSeries(c, id):
		return group.ResetNever
	case isAdminTool(c):
		return group.ResetAlways
	}
	return group.ResetIfHadMembers
}

// watchCommit wraps reply, the callback for the coordinator's response, so that it records an event
// if the commit was an offset reset.
func (ch *EventRecorder) watchCommit(c *protocol.Call, id string, r *group.CommitRequest, reply func(group.Response, error),
) func(group.Response, error) {
	if r.ResetIf = ch.resetIf(c, id, r); r.ResetIf == group.ResetNever {
		return reply
	}
	return func(result group.Response, err error) {
		l := eventList{call: c}
		a, _ := result.(*group.CommitResponse)
		for i, o := range r.Offsets {
			code, from := codeOf(err), int64(-1)
			if err == nil && a.Replaced != nil {
				code, from = codeOf(a.Errs[i]), a.Replaced[i]
			} else if r.ResetIf != group.ResetAlways {
				break
			}
			l.add(code, groupEvent("group-reset", id, o.Topic, "got new offsets"), describeOffsetChange(o.Partition, from, o.Offset))
		}
		if err == nil {
			ch.commits.add(c, id)
		}
		ch.record(&l)
		reply(result, err)
	}
}

func liveResetEvents(l *eventList, q kctlmsg.ResetGroupRequest, a kctlmsg.ResetGroupResponse) {
	for i, from := range a.Previous {
		o := q.Offsets[i]
		l.add(codeNone, groupEvent("group-reset", q.Group, o.Topic, "got new offsets by a live reset"),
			describeOffsetChange(o.Partition, from, o.Offset))
	}
}

func describeOffsetChange(partition int32, from, to int64) string {
	if from < 0 {
		return fmt.Sprintf("partition %d to %d", partition, to)
	}
	return fmt.Sprintf("partition %d from %d to %d", partition, from, to)
}

// recentCommits tracks the connections that have recently committed offsets for a group without
// being members.
type recentCommits struct {
	mu   sync.Mutex
	last map[committer]time.Time
}

type committer struct{ conn, group uint64 }

var groupSeed = maphash.MakeSeed()

func committerOf(c *protocol.Call, group string) committer {
	return committer{c.Conn().ID, maphash.String(groupSeed, group)}
}

func (r *recentCommits) add(c *protocol.Call, group string) {
	const most = 20_000
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil || len(r.last) >= most {
		r.last = map[committer]time.Time{}
	}
	r.last[committerOf(c, group)] = c.ReceivedAt()
}

// continuesSeries reports whether the connection has recently committed for the same group. If so,
// it updates the time of the last commit.
func (r *recentCommits) continuesSeries(c *protocol.Call, group string) bool {
	const maxGap = 10 * time.Minute
	key := committerOf(c, group)
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.last[key]; !ok || c.ReceivedAt().Sub(last) > maxGap {
		return false
	}
	r.last[key] = c.ReceivedAt()
	return true
}
