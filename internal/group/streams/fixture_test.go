package streams

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
)

// fixture drives one group as the coordinator does. Writes and jobs wait until the test completes
// them.
type fixture struct {
	t        testing.TB
	settings config.StreamsGroup
	topics   map[string]int32
	now      group.ClockReading
	g        *group.Group
	log      []group.Record
	writes   []group.Decision
	jobs     []*group.BackgroundJob
	calls    []func(group.Response, error) // by ticket, from 1
}

func newFixture(t testing.TB) *fixture {
	r := &fixture{t: t, topics: map[string]int32{"lines": 2, "words": 2, "counts": 2}, now: group.ClockReading{Wall: 1}}
	r.settings.Membership = config.Membership{SessionTimeout: 45 * time.Second, HeartbeatInterval: 5 * time.Second, MaxSize: 100}
	r.failover()
	return r
}

// failover loads a new coordinator from the log.
func (r *fixture) failover() {
	if r.g != nil {
		r.take(group.Decision{Replies: r.g.Close(errMoved)})
	}
	env := Env{func() *config.StreamsGroup { return new(r.settings) }, func(name string) int32 { return r.topics[name] }}
	conf := group.DefaultConfig()
	conf.Loaders = map[group.Type]group.MembershipLoader{
		group.TypeStreams: func(_ string, now group.ClockReading, rs group.CompactedRecords) group.Membership {
			return Load(env, now, rs)
		},
	}
	r.g, r.writes, r.jobs = group.New("app", &conf), nil, nil
	for _, record := range r.log {
		r.g.Apply(record)
	}
	r.g.ResumeAsCoordinator(r.now)
}

var errMoved = fmt.Errorf("the coordinator moved")

func (r *fixture) take(d group.Decision) {
	if d.Write != 0 {
		r.writes = append(r.writes, d)
	}
	if d.Job != nil {
		r.jobs = append(r.jobs, d.Job)
	}
	for _, reply := range d.Replies {
		r.calls[reply.Ticket-1](reply.Response, reply.Err)
	}
}

func (r *fixture) call(request group.Request, done func(group.Response, error)) {
	r.calls = append(r.calls, done)
	r.take(r.g.Decide(r.now, group.CallID(len(r.calls)), request))
}

// progress commits one write and finishes one job. It reports whether more are waiting.
func (r *fixture) progress() bool {
	if len(r.writes) > 0 {
		d := r.writes[0]
		r.writes, r.log = r.writes[1:], append(r.log, d.Records...)
		for _, record := range d.Records {
			r.g.Apply(record)
		}
		r.take(r.g.OnWriteCommitted(r.now, d.Write))
	}
	if len(r.jobs) > 0 {
		job := r.jobs[0]
		r.jobs = r.jobs[1:]
		job.Run()
		r.take(r.g.FinishJob(r.now, job))
	}
	return len(r.writes)+len(r.jobs) > 0
}

func (r *fixture) drain() {
	for r.progress() {
	}
}

func (r *fixture) advance(d time.Duration) {
	r.now = group.ClockReading{Mono: r.now.Mono + d, Wall: r.now.Wall + d.Milliseconds()}
	r.take(r.g.Tick(r.now))
}

func (r *fixture) start(h *HeartbeatRequest, done func(*HeartbeatResponse, error)) {
	if err := h.Check(); err != nil {
		done(nil, err)
		return
	}
	r.call(&group.MembershipRequest{Type: group.TypeStreams, Create: h.Topology != nil, Body: h}, func(a group.Response, err error) {
		resp, _ := a.(*HeartbeatResponse)
		done(resp, err)
	})
}

func (r *fixture) send(h *HeartbeatRequest) (resp *HeartbeatResponse, err error) {
	r.start(h, func(a *HeartbeatResponse, e error) { resp, err = a, e })
	r.drain()
	return resp, err
}

// expect checks the response's epoch, statuses and assignment.
func (r *fixture) expect(h *HeartbeatRequest, want string) *HeartbeatResponse {
	r.t.Helper()
	a, err := r.send(h)
	if err != nil {
		r.t.Fatal(err)
	}
	got := fmt.Sprint(a.Epoch)
	for _, s := range a.Statuses {
		got += fmt.Sprint(" status ", s.Code)
	}
	if a.Assignment != nil {
		got += " active" + show(a.Assignment.Active) + " standby" + show(a.Assignment.Standby)
	}
	if got != want {
		r.t.Fatalf("got %q, want %q", got, want)
	}
	return a
}

func (r *fixture) describe() Description {
	m, err := r.g.MembershipAs(group.TypeStreams)
	if err != nil {
		r.t.Fatal(err)
	}
	return m.(*Group).Describe()
}

func show(tasks Tasks) string {
	var list []string
	for id, p := range tasks.All() {
		list = append(list, fmt.Sprintf(" %s_%d", id, p))
	}
	slices.Sort(list)
	return strings.Join(list, "")
}

// wordCount has a stateless subtopology 0 and a stateful subtopology 1.
func wordCount() *Topology {
	return &Topology{Subtopologies: []Subtopology{
		{ID: "0", Sources: []string{"lines"}, RepartitionSinks: []string{"words"}},
		{ID: "1", RepartitionSources: []InternalTopic{{Name: "words"}}, Changelogs: []InternalTopic{{Name: "counts"}}},
	}}
}

func join(id, process string) *HeartbeatRequest {
	return &HeartbeatRequest{
		MemberID: id, ProcessID: process, Endpoint: &Endpoint{process, 80},
		RebalanceTimeout: time.Minute, Topology: wordCount(), Owned: &Assignment{},
	}
}

func nextHeartbeat(id string, epoch int32, owned *Assignment) *HeartbeatRequest {
	return &HeartbeatRequest{MemberID: id, Epoch: epoch, RebalanceTimeout: -1, Owned: owned}
}
