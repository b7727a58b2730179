package life

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/test/internal/proc"
)

// This file holds the product to claim 8. It receives each site's messages, notes what in the story
// may explain one, and has a client refused. Restarts, moves of replicas, deployments, port checks
// and brief faults explain nothing, so any message that they cause refutes the claim.

const (
	forbiddenTopic = "payroll" // the guest may not write to it
	refusedFor     = 2 * time.Minute
	refusalIsTold  = "a refusal is told"
	refusedFinding = "clients-refused"
)

// leftBehind has the steps whose effects last until their round has settled, and the findings about
// those.
var leftBehind = map[string]func(toldFinding) bool{
	"restore a good backup after a loss":  withPrefix("archive-", "backup-", "readers-stuck", "sweep-", "mirror-"),
	"maintenance ends with an older disk": withPrefix(lossFinding, "stray-logs"),
	"the site loses power":                withPrefix(lossFinding, "stray-logs"),
	"pause the mirror":                    withPrefix("mirror-"),
	"throttle the mirror":                 withPrefix("mirror-"),
	"mirror again":                        withPrefix("mirror-"),
	"create a topic again":                withPrefix("mirror-"),
	"restore a deleted topic":             withPrefix("mirror-"),
}

// webhook is a site's receiver.
type webhook struct {
	inbox
	url       string
	lasting   map[string]*cause    // by name
	habits    map[toldFinding]bool // what was intended when it was told
	disturbed time.Time            // when a broker was last away or hurt

	mu      sync.Mutex
	unread  []message
	refused interval // in which the guest's writes were refused without a break
}

func (w *world) newWebhook() *webhook {
	h := &webhook{lasting: map[string]*cause{}, habits: map[toldFinding]bool{}}
	h.url = w.serve(h)
	return h
}

func (h *webhook) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil { // the sender has died
		return
	}
	m := message{arrived: time.Now()}
	if json.Unmarshal(body, &m) != nil {
		m.ID, m.Text = "", string(body)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unread = append(h.unread, m)
}

// note begins, prolongs or ends a cause.
func (h *webhook) note(name string, holds bool, explains func(toldFinding) bool) {
	if holds && h.lasting[name] == nil {
		h.lasting[name] = &cause{interval{from: time.Now()}, explains}
		h.causes = append(h.causes, h.lasting[name])
	}
	if c := h.lasting[name]; c != nil {
		c.to = time.Now()
	}
	if !holds {
		delete(h.lasting, name)
	}
}

func isRefusal(f toldFinding) bool  { return f.ID == refusedFinding && f.Topic == forbiddenTopic }
func isDeployed(f toldFinding) bool { return f.Group == deployedGroup }

func (w *world) isHabit(f toldFinding) bool {
	return !isRefusal(f) && !isDeployed(f) && w.intends(proc.Finding{ID: f.ID, Subject: f.Subject, Evidence: f.Evidence})
}

// watchMessages notes what is done to the sites now, and judges the messages that have arrived.
func (w *world) watchMessages() {
	if w.live == nil {
		return
	}
	for _, s := range []*site{w.main, w.standby} {
		h := s.webhook
		w.noteCauses(s)
		w.noteCrashes(s)
		h.mu.Lock()
		unread := h.unread
		h.unread = nil
		h.mu.Unlock()
		for _, m := range unread {
			w.tell("%s: MESSAGE %s: %s", s.name, m.ID, strings.Join(strings.Fields(m.Text), " "))
			w.tally.add("judged", "messages", 1)
			for _, f := range m.Findings {
				h.habits[f] = h.habits[f] || w.isHabit(f)
			}
			before, _ := h.judge()
			h.messages = append(h.messages, m)
			wrong, _ := h.judge()
			for _, text := range wrong[len(before):] {
				if strings.HasPrefix(text, unexplained) { // a starved broker has true troubles
					w.tooLate(notifies, s.name, errors.New(text))
				} else {
					w.refute(notifies, s.name, text)
				}
			}
		}
	}
	w.watchRefusal()
}

func (w *world) noteCauses(s *site) {
	h := s.webhook
	h.note("the applications' habits", true, func(f toldFinding) bool { return h.habits[f] })
	h.note("the refused client", w.endRefusal != nil, isRefusal)
	h.note("no consumers", s != w.live || w.deployed == nil || w.deployed.stop == nil, isDeployed)
	h.note("a fault", s.lost || slices.ContainsFunc(s.brokers, w.suffers), anyFinding)
	h.note("a fault anywhere", w.fault != nil || w.live.lost, withPrefix("mirror-"))
	h.note("a failing store", s == w.main && w.fault != nil && w.fault.brokers == nil,
		withPrefix("store-", "upload-", "archive-", "backup-", "sweep-", "background-", "requests-failing"))
	for name, explains := range leftBehind {
		h.note(name, w.unsettled == name, explains)
	}
	// A copy may expire records just before it learns of a longer retention. It rightly asks for
	// `kctl mirror recover`, which the operator runs at the next catch-up.
	w.Lock()
	defer w.Unlock()
	for name, t := range w.topics {
		unchecked := w.mirrored && s == w.other && len(t.policies) > 1 && t.copied.to.IsZero()
		h.note("a new policy of "+name, unchecked, func(f toldFinding) bool {
			return f.ID == "mirror-stalled" && strings.HasSuffix(f.Subject, ", "+name) &&
				strings.Contains(f.Evidence, "that are within this cluster's retention limits")
		})
	}
}

// process is what the judge last saw of a broker's process.
type process struct {
	pid     int
	logFrom int // where its lines begin
	away    bool
}

// noteCrashes notices the controllers that have gone without resigning. The other brokers cannot
// tell a pause or a cut from a crash, so those count too.
func (w *world) noteCrashes(s *site) {
	for _, b := range s.brokers {
		pid := 0
		if b.Running() {
			pid = b.PID()
		}
		away := pid == 0 || pid != b.seen.pid || w.suffers(b)
		if away {
			s.webhook.disturbed = time.Now()
		}
		if away && !b.seen.away {
			log := b.Log()[b.seen.logFrom:]
			if strings.LastIndex(log, "broker is the controller") > strings.LastIndex(log, "no longer the controller") {
				s.webhook.crashes = append(s.webhook.crashes, time.Now())
				w.tally.add("judged", "crashes of a controller", 1)
			}
		}
		if pid != b.seen.pid {
			b.seen.logFrom = len(b.Log())
		}
		b.seen.pid, b.seen.away = pid, away
	}
}

// beginRefusal lets the guest write where it may not, beside the other steps. It does so at both
// sites, because a site that keeps losing its brokers owes no message.
func (w *world) beginRefusal() {
	w.tell("the guest begins to write to %s", forbiddenTopic)
	ctx, cancel := context.WithCancel(w.t.Context())
	var clients sync.WaitGroup
	w.t.Cleanup(clients.Wait)
	w.refusalBegan, w.endRefusal = time.Now(), cancel
	for _, s := range []*site{w.main, w.standby} {
		cl := newClient(w.clientOptions(ctx, s.seeds, scram.Auth{User: guest, Pass: password}))
		clients.Go(func() {
			defer cl.Close()
			for sleep(ctx, pace) {
				if errors.Is(produce(ctx, cl, &kgo.Record{Topic: forbiddenTopic}), kerr.TopicAuthorizationFailed) {
					s.webhook.noteRefusal()
				}
			}
		})
	}
}

func (h *webhook) noteRefusal() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.refused.to) > requestTime {
		h.refused.from = time.Now()
	}
	h.refused.to = time.Now()
}

// owesMessage reports whether a whole site has refused the guest for long enough.
func (h *webhook) owesMessage() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return min(h.refused.to.Sub(h.refused.from), h.refused.to.Sub(h.disturbed)) >= refusedFor
}

func tellsOfRefusal(m message) bool {
	return m.Event == beganEvent && slices.ContainsFunc(m.Findings, isRefusal) &&
		strings.Contains(m.Text, guest) && strings.Contains(m.Text, forbiddenTopic)
}

// watchRefusal stops the guest after its time, once a site has told of it or should have.
func (w *world) watchRefusal() {
	if w.endRefusal == nil || time.Since(w.refusalBegan) < refusedFor+2*time.Second {
		return
	}
	judged := false
	for _, s := range []*site{w.main, w.standby} {
		if slices.ContainsFunc(s.webhook.messages, tellsOfRefusal) {
			judged = true
		} else if s.webhook.owesMessage() {
			judged = true
			w.tooLate(notifies, s.name, fmt.Errorf("no message names a client that is refused for %s", refusedFor))
		}
	}
	if judged {
		w.tell("the guest gives up")
		w.endRefusal()
		w.endRefusal = nil
	}
}

// awaitRefusalsEnd waits for what the other steps have left no time for.
func (w *world) awaitRefusalsEnd() {
	if w.other.lost {
		w.mirrorAgain()
	}
	err := w.within(refusedFor+patience, func() error { return unless(w.endRefusal == nil, "the guest is not refused") })
	if err != nil {
		w.tooLate(notifies, forbiddenTopic, err)
	}
	for _, s := range []*site{w.main, w.standby} {
		err := w.within(3*patience, func() error {
			_, open := s.webhook.judge()
			return unless(!slices.ContainsFunc(slices.Collect(maps.Values(open)), isRefusal), "a refusal's end is not told")
		})
		if err != nil {
			w.tooLate(notifies, s.name, err)
		}
	}
}
