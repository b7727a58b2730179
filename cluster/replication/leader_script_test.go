package replication

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// TestLeader runs the scripts in testdata. Each "steps" block is one leadership and its events. The
// expected output has a line for each step that changed something:
//
//	hw=N                    the high watermark advanced
//	propose isr=… epoch=…   a proposal, with the partition epoch on which it is based
//
// The basic commands are:
//
//   - lead (epoch, isr, replicas, min, end, hw, lag)
//   - append n [synced]
//   - fetch from end [synced] [incarnation] [start]
//   - pass DURATION, and tick
//   - image isr [replicas] [min], which raises the partition epoch
//   - broker id [incarnation] [joins=false]
//   - outcome applied|rejected|unknown, which completes the pending proposal
//   - state
//
// For verification and confirmation, lead also accepts elr and unverified=true, with a log of epoch
// 4. fetch accepts age, the seconds since it was sent (with slow=true it arrives only now), or
// polls=true for a session that stays active. "first-fetch from end [last] [hw]" is a fetch that
// ValidateFetch checks. There are also "left from" and "status".
//
// For unconfirmed leaderships, "pause DURATION" is pass with the process stopped, "controller" is
// the controller's confirmation, "heartbeat" is a message from another broker, and "check" prints
// the leadership's status. "reasons" prints why the last proposal changes the ISR.
//
// ISR membership depends on time lag; a replica that lost its disk must catch up again.
func TestLeader(t *testing.T) {
	for _, name := range []string{"leader", "verify", "confirm", "unconfirmed"} {
		t.Run(name, func(t *testing.T) { runScripts(t, "testdata/"+name) })
	}
}

func runScripts(t *testing.T, path string) {
	datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
		s := &leaderScript{now: time.Unix(1000, 0)}
		for line := range strings.SplitSeq(d.Input, "\n") {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				s.step(t, d, line)
			}
		}
		return s.out.String()
	})
}

type leaderScript struct {
	now      time.Time
	l        *Leader
	view     PartitionView
	pending  *ISRProposal
	hw       int64
	evidence LeaseState
	out      strings.Builder
}

func incarnation(broker, n int) uuid.UUID { return uuid.UUID{byte(broker), byte(n)} }

func (s *leaderScript) step(t *testing.T, d *datadriven.TestData, line string) {
	verb, rest, _ := strings.Cut(line, " ")
	a := args{t: t, d: d, line: line, of: map[string]string{}}
	for f := range strings.FieldsSeq(rest) {
		k, v, _ := strings.Cut(f, "=")
		a.of[k] = v
	}
	switch verb {
	case "lead":
		s.lead(a)
	case "append":
		s.l.end += int64(a.int("n", 0))
		s.recordHighWatermark(s.l.RecordAppend(s.l.end, int64(a.int("synced", int(s.l.end)))))
	case "fetch":
		s.recordEffects(s.l.RecordFetch(s.fetch(a), s.now))
	case "first-fetch":
		s.firstFetch(a)
	case "left":
		f := s.l.follower(metadata.BrokerID(a.int("from", 0)))
		s.l.RecordFollowerLeftSession(f.broker, f.session)
	case "status":
		fmt.Fprintf(&s.out, "appends=%v confirmed=%v just-now=%v\n", !s.l.IsVerifyingLog(s.now), s.l.Confirmed(s.now), s.l.ConfirmedSince(s.now))
	case "check":
		st := s.l.CheckLeadership(s.evidence, s.now)
		fmt.Fprintf(&s.out, "unconfirmed=%s expired=%v appends=%v needs-controller=%v\n",
			st.Reason, st.Expired, st.AllowsAppends(), st.NeedsController)
	case "controller":
		s.evidence = LeaseState{Confirmed: s.now, LastControllerContact: s.now}
		s.l.RecordControllerConfirmation(s.now)
	case "heartbeat":
		s.evidence.LastControllerContact = s.now
	case "reasons":
		for _, c := range s.pending.Changes {
			fmt.Fprintf(&s.out, "%d %s\n", c.Broker, c.Reason)
		}
	case "pass", "pause":
		span, err := time.ParseDuration(rest)
		if err != nil {
			d.Fatalf(t, "%s: %v", line, err)
		}
		s.now = s.now.Add(span)
		if verb == "pause" {
			s.evidence.Resumed = s.now
		}
	case "tick":
		s.recordEffects(s.l.Tick(s.now))
	case "image":
		s.view.PartitionEpoch++
		s.view.ISR = a.ids("isr", s.view.ISR)
		s.view.Replicas = a.ids("replicas", s.view.Replicas)
		s.view.MinInsync = a.int("min", s.view.MinInsync)
		s.view.ELR = a.ids("elr", nil)
		s.recordEffects(s.l.Update(s.view, s.now))
	case "broker":
		s.broker(a)
		s.recordEffects(s.l.Update(s.view, s.now))
	case "outcome":
		o := map[string]ProposalOutcome{"applied": ProposalApplied, "rejected": ProposalRejected, "unknown": ProposalUncertain}[rest]
		p := s.pending
		s.pending = nil
		s.recordEffects(s.l.ProposalDone(p, o, s.now))
	case "state":
		fmt.Fprintf(&s.out, "end=%d hw=%d", s.l.end, s.l.hw)
		for _, r := range s.l.Replicas() {
			fmt.Fprintf(&s.out, " %d:%d%s", r.Broker, r.End, map[bool]string{true: "*"}[r.InMaximalISR])
		}
		s.out.WriteString("\n")
	default:
		d.Fatalf(t, "unknown step %q", line)
	}
}

func (s *leaderScript) lead(a args) {
	s.view = PartitionView{
		Leader: 1, LeaderEpoch: metadata.LeaderEpoch(a.int("epoch", 5)), PartitionEpoch: 7,
		Replicas: a.ids("replicas", []metadata.BrokerID{1, 2, 3}), ISR: a.ids("isr", []metadata.BrokerID{1, 2, 3}),
		MinInsync: a.int("min", 1), ELR: a.ids("elr", nil),
	}
	var tail LogTailVerification
	if a.of["unverified"] == "true" {
		tail = UnverifiedLogTail()
	}
	for _, id := range s.view.Replicas {
		s.view.Peers = append(s.view.Peers, Peer{Member{Broker: id, Incarnation: incarnation(int(id), 1)}, "", true})
	}
	end := int64(a.int("end", 0))
	var e LeaderActions
	s.l, e = NewLeader(LeaderOptions{
		Self: Member{Broker: 1, Incarnation: incarnation(1, 1)}, View: s.view, End: end, Committable: end,
		HighWatermark: int64(a.int("hw", 0)), MaxLag: 30 * time.Second, Now: s.now, Tail: &tail, LastEpoch: 4,
	})
	s.hw = int64(a.int("hw", 0))
	s.recordEffects(e)
}

func (s *leaderScript) fetch(a args) FollowerFetchState {
	id, end := a.int("from", 0), a.int("end", 0)
	sent := s.now.Add(-time.Duration(a.int("age", 0)) * time.Second)
	var session Session = FollowerContact{sent, sent}
	if a.of["slow"] == "true" {
		session = FollowerContact{sent, s.now}
	}
	if a.of["polls"] == "true" {
		session = s
	}
	return FollowerFetchState{
		Broker: metadata.BrokerID(id), Incarnation: incarnation(id, a.int("incarnation", 1)),
		End: int64(end), Committable: int64(a.int("synced", end)), LogStart: int64(a.int("start", 0)),
		HighWatermark: int64(a.int("hw", 0)), Session: session,
	}
}

// LastContact makes the script a session that keeps fetching.
func (s *leaderScript) LastContact() FollowerContact { return FollowerContact{s.now, s.now} }

func (s *leaderScript) firstFetch(a args) {
	x := s.fetch(a)
	q := FetchRequest{From: x.End, LastEpoch: metadata.LeaderEpoch(a.int("last", 4)), Epoch: s.view.LeaderEpoch}
	log := LeaderLog{End: s.l.end, EndOf: func(metadata.LeaderEpoch) EpochEnd { return EpochEnd{4, s.l.epochStart} }}
	resp, e := s.l.ValidateFetch(x, q, log, s.now)
	switch {
	case resp.Failure != FetchFailureNone:
		fmt.Fprintf(&s.out, "%d waits\n", x.Broker)
	case resp.Diverging != nil:
		fmt.Fprintf(&s.out, "%d truncates to %d\n", x.Broker, resp.Diverging.End)
	default:
		e = s.l.RecordFetch(x, s.now)
	}
	s.recordEffects(e)
}

func (s *leaderScript) broker(a args) {
	peers := append([]Peer(nil), s.view.Peers...)
	for i := range peers {
		if int(peers[i].Broker) == a.int("id", 0) {
			peers[i].Incarnation = incarnation(a.int("id", 0), a.int("incarnation", 1))
			peers[i].MayJoinISR = a.of["joins"] != "false"
		}
	}
	s.view.Peers = peers
}

func (s *leaderScript) recordHighWatermark(hw int64, advanced bool) {
	if advanced != (hw != s.hw) {
		fmt.Fprintf(&s.out, "advanced=%v but hw went from %d to %d\n", advanced, s.hw, hw)
	}
	s.hw = hw
	if advanced {
		fmt.Fprintf(&s.out, "hw=%d\n", hw)
	}
}

func (s *leaderScript) recordEffects(e LeaderActions) {
	s.recordHighWatermark(e.HighWatermark, e.Advanced)
	if e.Propose == nil {
		return
	}
	if s.pending != nil {
		s.out.WriteString("a second proposal is in flight\n")
	}
	s.pending = e.Propose
	ids := make([]string, len(e.Propose.ISR))
	for i, m := range e.Propose.ISR {
		ids[i] = strconv.Itoa(int(m.Broker))
		if n := m.Incarnation[1]; n != 1 {
			ids[i] += "/" + strconv.Itoa(int(n))
		}
	}
	if to := e.Propose.Successor; to != nil {
		fmt.Fprintf(&s.out, "transfer to %d: ", to.Broker)
	}
	fmt.Fprintf(&s.out, "propose isr=%s epoch=%d\n", strings.Join(ids, ","), e.Propose.PartitionEpoch)
}

// args are a step's key=value pairs.
type args struct {
	t    *testing.T
	d    *datadriven.TestData
	line string
	of   map[string]string
}

func (a args) int(key string, fallback int) int {
	v, ok := a.of[key]
	if !ok {
		return fallback
	}
	n, err := strconv.Atoi(v)
	if err != nil {
		a.d.Fatalf(a.t, "%s: %v", a.line, err)
	}
	return n
}

func (a args) ids(key string, fallback []metadata.BrokerID) []metadata.BrokerID {
	v, ok := a.of[key]
	if !ok {
		return fallback
	}
	var ids []metadata.BrokerID
	for f := range strings.SplitSeq(v, ",") {
		n, err := strconv.Atoi(f)
		if err != nil {
			a.d.Fatalf(a.t, "%s: %v", a.line, err)
		}
		ids = append(ids, metadata.BrokerID(n))
	}
	return ids
}
