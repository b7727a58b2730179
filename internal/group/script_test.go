package group

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/karstlog/karst/internal/util/uuid"
)

// TestScripts runs the specification in testdata/scripts. Each script concerns one group. Members
// have names, and a member's id is its name (or instance id) and a number. Writes are committed
// immediately unless the script holds them.
//
// A burst of joins causes one rebalance; the initial delay, reserved ids (KIP-394), size limit and
// longest rebalance timeout apply. Offsets expire only in an empty group or for topics that a
// stable group does not subscribe to, and never while in flight.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/scripts", func(t *testing.T, path string) {
		s := newScript(t)
		datadriven.RunTest(t, path, func(_ *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				s = newScript(t)
			}
			for line := range strings.SplitSeq(strings.TrimSpace(d.Input), "\n") {
				s.line(line)
			}
			out := s.out.String()
			s.out.Reset()
			return out
		})
	})
}

type script struct {
	retention time.Duration
	*testDriver
	out    strings.Builder
	who    map[CallID]string // the call that each ticket identifies
	ids    map[string]string // member name -> its id
	gens   map[string]int32
	fresh  int
	start  time.Duration
	inPass bool
}

func newScript(t *testing.T) *script {
	s := &script{testDriver: newTestDriver(t), who: map[CallID]string{}, ids: map[string]string{}, gens: map[string]int32{}}
	s.testDriver.onReply, s.testDriver.onWrite = s.printReply, s.printRecords
	return s
}

func (s *script) printf(format string, args ...any) {
	if s.inPass {
		fmt.Fprintf(&s.out, "[+%s] ", s.now.Mono-s.start)
	}
	fmt.Fprintf(&s.out, format+"\n", args...)
}

// args holds the arguments of a script line: key=value pairs and plain words.
type args struct {
	words  []string
	fields map[string]string
}

func (a args) str(name, otherwise string) string {
	if v, ok := a.fields[name]; ok {
		return v
	}
	return otherwise
}

func (a args) num(name string, otherwise int64) int64 {
	n, err := strconv.ParseInt(a.str(name, strconv.FormatInt(otherwise, 10)), 10, 64)
	if err != nil {
		panic(err)
	}
	return n
}

func (a args) dur(name, otherwise string) time.Duration {
	d, err := time.ParseDuration(a.str(name, otherwise))
	if err != nil {
		panic(err)
	}
	return d
}

func (a args) has(word string) bool { return slices.Contains(a.words, word) }

func (s *script) line(line string) {
	words := strings.Fields(line)
	if len(words) == 0 {
		return
	}
	a := args{fields: map[string]string{}}
	for _, w := range words[1:] {
		if k, v, ok := strings.Cut(w, "="); ok && !strings.Contains(k, "/") {
			a.fields[k] = v
		} else {
			a.words = append(a.words, w)
		}
	}
	switch words[0] {
	case "conf":
		s.conf.MaxSize = int(a.num("max-size", int64(s.conf.MaxSize)))
		s.conf.InitialDelay = a.dur("delay", s.conf.InitialDelay.String())
		s.retention = a.dur("retention", s.retention.String())
	case "pass":
		d, err := time.ParseDuration(a.words[0])
		if err != nil {
			s.t.Fatal(err)
		}
		s.start, s.inPass = s.now.Mono, true
		s.advance(d)
		s.inPass = false
	case "wall":
		d, err := time.ParseDuration(a.words[0])
		if err != nil {
			s.t.Fatal(err)
		}
		s.now.Wall += d.Milliseconds()
	case "hold":
		s.hold = true
	case "land":
		if a.has("one") {
			s.commitOldest()
			break
		}
		for s.hold = false; len(s.open) > 0; {
			s.commitOldest()
		}
	case "refuse", "overdue":
		s.fail(words[0])
	case "failover":
		s.failover()
	case "close":
		for _, r := range s.g.Close(errors.New("not the coordinator")) {
			s.printReply(r)
		}
	case "tick":
		s.handle(s.g.Tick(s.now))
	case "expire":
		s.handle(s.g.ExpireOffsets(s.now, 0, policyAt(s.now, cmp.Or(s.retention, 7*24*time.Hour))))
	default:
		if !s.inspect(words[0], a) {
			s.call(words[0], a)
		}
	}
}

// fail fails the oldest write.
func (s *script) fail(how string) {
	if len(s.open) == 0 {
		s.t.Fatal("nothing to fail")
	}
	if how == "overdue" {
		s.handle(s.g.OnWriteTimedOut(s.now, s.open[0].w, errors.New("not committed in time")))
		return
	}
	w := s.open[0].w
	s.open = s.open[1:]
	s.handle(s.g.OnWriteRejected(s.now, w, errors.New("not enough replicas")))
}

// inspect runs a command that prints part of the group's state.
func (s *script) inspect(cmd string, a args) bool {
	switch cmd {
	case "state":
		s.printf("%s generation=%d type=%q%s", s.g.State(), s.g.classic.generation, s.g.ProtocolType(),
			map[bool]string{true: " vacant"}[s.g.IsRemovable()])
	case "describe":
		d := s.g.Describe()
		s.printf("%s type=%q protocol=%q", d.State, d.ProtocolType, d.Protocol)
		for _, m := range d.Members {
			s.printf("  %s instance=%q client=%s host=%s metadata=%d bytes assignment=%q", m.MemberID, m.InstanceID, m.ClientID, m.ClientHost,
				len(m.Metadata), m.Assignment)
		}
	case "history":
		for _, r := range s.g.RebalanceHistory() {
			s.printf("generation %d: %s: %s %q, took %s, %d members, %d removed",
				r.Generation, r.Cause, r.Member, r.Reason, r.Took, r.Members, r.Removed)
			if r.Late != "" {
				s.printf("late: %s", r.Late)
			}
		}
	case "fetch":
		for _, w := range a.words {
			tp := partition(w)
			o, ok := s.g.Offset(tp.Topic, tp.Partition)
			if !ok {
				s.printf("%s none", w)
				continue
			}
			s.printf("%s offset=%d epoch=%d metadata=%q", w, o.Offset, o.LeaderEpoch, o.Metadata)
		}
	case "offsets":
		for _, o := range s.g.Offsets() {
			s.printf("%s/%d offset=%d", o.Topic, o.Partition, o.Offset.Offset)
		}
	default:
		return false
	}
	return true
}

func partition(w string) TopicPartition {
	topic, p, _ := strings.Cut(w, "/")
	n, err := strconv.Atoi(p)
	if err != nil {
		panic(err)
	}
	return TopicPartition{topic, int32(n)}
}

// call makes one of the requests. The first word is the member.
func (s *script) call(cmd string, a args) {
	name := ""
	if len(a.words) > 0 {
		name = a.words[0]
	}
	id, gen := a.str("id", s.ids[name]), int32(a.num("gen", int64(s.gens[name])))
	var r Request
	switch cmd {
	case "join":
		r = s.joinRequest(name, id, a)
	case "sync":
		q := &SyncRequest{
			MemberID: id, InstanceID: a.str("instance", ""), Generation: gen,
			ProtocolType: a.str("type", ""), Protocol: a.str("protocol", ""),
		}
		for _, w := range strings.FieldsFunc(a.str("assign", ""), func(r rune) bool { return r == ',' }) {
			who, what, _ := strings.Cut(w, ":")
			q.Assignments = append(q.Assignments, Assignment{s.idOf(who), []byte(what)})
		}
		r = q
	case "heartbeat":
		r = &HeartbeatRequest{MemberID: id, InstanceID: a.str("instance", ""), Generation: gen}
	case "leave":
		q := &LeaveRequest{}
		for _, w := range a.words {
			q.Members = append(q.Members, LeavingMember{MemberID: s.idOf(w), Reason: a.str("reason", "")})
		}
		if i := a.str("instance", ""); i != "" {
			q.Members = append(q.Members, LeavingMember{MemberID: a.str("id", ""), InstanceID: i})
		}
		r = q
	case "commit":
		r = s.commitRequest(name, id, gen, a)
	case "delete-offsets":
		q, gone := &DeleteOffsetsRequest{}, &DropOffsetsRequest{Deleted: true}
		for _, w := range a.words {
			if w != "gone" {
				tp := partition(w)
				o, _ := s.g.Offset(tp.Topic, tp.Partition)
				q.Partitions, gone.Offsets = append(q.Partitions, tp), append(gone.Offsets, CommittedOffset{tp, o})
			}
		}
		r, name = q, ""
		if a.has("gone") {
			r = gone
		}
	case "delete":
		r = &DeleteRequest{}
	default:
		s.t.Fatalf("what is %q?", cmd)
	}
	if name != "" && cmd != "leave" {
		cmd = name + " " + cmd
	}
	s.who[s.tickets+1] = cmd
	s.decide(r)
}

func (s *script) idOf(name string) string {
	if id, ok := s.ids[name]; ok {
		return id
	}
	return name
}

func (s *script) joinRequest(name, id string, a args) *JoinRequest {
	s.fresh++
	r := &JoinRequest{
		MemberID: id, InstanceID: a.str("instance", ""), ClientID: name, ClientHost: "/10.0.0.1",
		ProtocolType: a.str("type", "consumer"), SessionTimeout: a.dur("session", "10s"), RebalanceTimeout: a.dur("rebalance", "30s"),
		MemberIDSuffix: strconv.Itoa(s.fresh), RequireKnownMemberID: a.has("two-step"),
		SkipAssignment: a.has("skip"), Reason: a.str("reason", ""),
	}
	for _, p := range strings.FieldsFunc(a.str("protocols", "range"), func(r rune) bool { return r == ',' }) {
		metadata := subscription(strings.Split(a.str("topics", "t"), ",")...)
		r.Protocols = append(r.Protocols, Protocol{p, append(metadata, a.str("data", "")...)})
	}
	if m, ok := a.fields["metadata"]; ok {
		r.Protocols[0].Metadata = []byte(m)
	}
	return r
}

// subscription is a consumer's metadata, version 0, without user data.
func subscription(topics ...string) []byte {
	b := appendInt32(appendInt16(nil, 0), int32(len(topics)))
	for _, t := range topics {
		b = appendString(b, t)
	}
	return appendInt32(b, -1)
}

// commitRequest builds a commit by a member, or by a non-member if the name is "-".
func (s *script) commitRequest(name, id string, gen int32, a args) *CommitRequest {
	r := &CommitRequest{MemberID: id, InstanceID: a.str("instance", ""), Generation: gen, Retention: a.dur("retention", "-1ns")}
	if name == "-" {
		r.MemberID, r.Generation = a.str("id", ""), int32(a.num("gen", -1))
	}
	for _, w := range a.words[1:] {
		tp, v, _ := strings.Cut(w, "=")
		n, err := strconv.ParseInt(v, 10, 64)
		if err != nil {
			s.t.Fatal(err)
		}
		r.Offsets = append(r.Offsets, OffsetToCommit{
			Topic: partition(tp).Topic, TopicID: uuid.UUID{15: 9}, Partition: partition(tp).Partition, Offset: n, LeaderEpoch: 4,
			Metadata: strings.Repeat("é", int(a.num("metadata", 0))),
		})
	}
	return r
}

// printReply prints a reply.
func (s *script) printReply(r Reply) {
	call := s.who[r.Ticket]
	if call == "" {
		s.t.Fatalf("ticket %d is answered twice, or was never given", r.Ticket)
	}
	delete(s.who, r.Ticket)
	name, _, _ := strings.Cut(call, " ")
	if r.Err != nil {
		if e, ok := errors.AsType[*MemberIDRequiredError](r.Err); ok {
			s.ids[name] = e.MemberID
		}
		s.printf("%s: %v", call, r.Err)
		return
	}
	switch a := r.Response.(type) {
	case *JoinResponse:
		s.ids[name], s.gens[name] = a.MemberID, a.Generation
		line := fmt.Sprintf("%s: member=%s generation=%d leader=%s protocol=%s", call, a.MemberID, a.Generation, a.Leader, a.Protocol)
		if a.SkipAssignment {
			line += " skip-assignment"
		}
		for _, m := range a.Members {
			line += " " + m.MemberID
		}
		s.printf("%s", line)
	case *SyncResponse:
		s.printf("%s: %s %s assignment=%q", call, a.ProtocolType, a.Protocol, a.Assignment)
	case *LeaveResponse:
		s.printf("%s: %s", call, errorList(len(a.Results), func(i int) error { return a.Results[i].Err }))
	case *CommitResponse:
		s.printf("%s: %s", call, errorList(len(a.Errs), func(i int) error { return a.Errs[i] }))
	case *DeleteOffsetsResponse:
		s.printf("%s: %s", call, errorList(len(a.Errs), func(i int) error { return a.Errs[i] }))
	default:
		s.printf("%s: ok", call)
	}
}

func errorList(n int, err func(int) error) string {
	var out []string
	for i := range n {
		if err(i) == nil {
			out = append(out, "ok")
		} else {
			out = append(out, err(i).Error())
		}
	}
	return strings.Join(out, ", ")
}

// printRecords prints the records that a decision writes.
func (s *script) printRecords(rs []Record) {
	var out []string
	for _, r := range rs {
		switch r := r.(type) {
		case *OffsetRecord:
			if r.Offset == nil {
				out = append(out, fmt.Sprintf("%s/%d gone", r.Topic, r.Partition))
			} else {
				out = append(out, fmt.Sprintf("%s/%d=%d", r.Topic, r.Partition, r.Offset.Offset))
			}
		case *MetadataRecord:
			if r.Metadata == nil {
				out = append(out, "group gone")
				continue
			}
			line := fmt.Sprintf("group generation=%d leader=%s", r.Metadata.Generation, r.Metadata.Leader)
			for _, m := range r.Metadata.Members {
				line += fmt.Sprintf(" %s:%s", m.ID, m.Assignment)
			}
			out = append(out, line)
		}
	}
	s.printf("write %s", strings.Join(out, "; "))
}

// policyAt returns the RetentionPolicy of a cluster that has never been down.
func policyAt(now ClockReading, retention time.Duration) RetentionPolicy {
	cutoff := func(d time.Duration) time.Time { return time.UnixMilli(now.Wall).Add(-d) }
	return RetentionPolicy{CutoffMs: cutoff(retention).UnixMilli(), CutoffFor: cutoff}
}
