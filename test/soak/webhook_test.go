package soak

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

// This file checks invariant 8. It receives each site's webhook messages, records which of the
// test's actions may explain a message, and runs a client whose requests are rejected. Restarts,
// reassignments, deployments, port checks and brief faults explain nothing, so any message that
// they cause violates the invariant.

const (
	forbiddenTopic        = "payroll" // the guest may not write to it
	rejectionPeriod       = 2 * time.Minute
	rejectionReportedStep = "a rejection is reported"
	rejectedFinding       = "clients-refused"
)

// lingeringEffects maps the steps whose effects last until their round has settled to the findings
// that they explain.
var lingeringEffects = map[string]func(reportedFinding) bool{
	"restore a good backup after a loss":  withPrefix("archive-", "backup-", "readers-stuck", "sweep-", "mirror-"),
	"maintenance ends with an older disk": withPrefix(lossFinding, "stray-logs"),
	"the site loses power":                withPrefix(lossFinding, "stray-logs"),
	"pause the mirror":                    withPrefix("mirror-"),
	"throttle the mirror":                 withPrefix("mirror-"),
	"mirror again":                        withPrefix("mirror-"),
	"create a topic again":                withPrefix("mirror-"),
	"restore a deleted topic":             withPrefix("mirror-"),
}

// webhook receives the notifications of one site.
type webhook struct {
	inbox
	url              string
	activeCauses     map[string]*cause        // by name
	expectedFindings map[reportedFinding]bool // whether a finding was expected when it was reported
	disturbed        time.Time                // when a broker was last down or had a fault

	mu         sync.Mutex
	unread     []message
	rejections interval // in which the guest's writes were rejected continuously
}

func (w *world) newWebhook() *webhook {
	h := &webhook{activeCauses: map[string]*cause{}, expectedFindings: map[reportedFinding]bool{}}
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

// updateCause begins, extends or ends a cause.
func (h *webhook) updateCause(name string, holds bool, explains func(reportedFinding) bool) {
	if holds && h.activeCauses[name] == nil {
		h.activeCauses[name] = &cause{interval{from: time.Now()}, explains}
		h.causes = append(h.causes, h.activeCauses[name])
	}
	if c := h.activeCauses[name]; c != nil {
		c.to = time.Now()
	}
	if !holds {
		delete(h.activeCauses, name)
	}
}

func isRejection(f reportedFinding) bool { return f.ID == rejectedFinding && f.Topic == forbiddenTopic }
func isDeployed(f reportedFinding) bool  { return f.Group == deployedGroup }

func (w *world) isExpectedFinding(f reportedFinding) bool {
	return !isRejection(f) && !isDeployed(f) && w.expectsFinding(proc.Finding{ID: f.ID, Subject: f.Subject, Evidence: f.Evidence})
}

// watchMessages records what the test is currently doing to the sites, and checks the messages that
// have arrived.
func (w *world) watchMessages() {
	if w.live == nil {
		return
	}
	for _, s := range []*site{w.main, w.standby} {
		h := s.webhook
		w.updateCauses(s)
		w.detectControllerCrashes(s)
		h.mu.Lock()
		unread := h.unread
		h.unread = nil
		h.mu.Unlock()
		for _, m := range unread {
			w.logStep("%s: MESSAGE %s: %s", s.name, m.ID, strings.Join(strings.Fields(m.Text), " "))
			w.tally.add("judged", "messages", 1)
			for _, f := range m.Findings {
				h.expectedFindings[f] = h.expectedFindings[f] || w.isExpectedFinding(f)
			}
			before, _ := h.checkMessages()
			h.messages = append(h.messages, m)
			problems, _ := h.checkMessages()
			for _, text := range problems[len(before):] {
				if strings.HasPrefix(text, unexplained) { // a starved broker has real problems
					w.reportTimeout(invNotifications, s.name, errors.New(text))
				} else {
					w.reportViolations(invNotifications, s.name, text)
				}
			}
		}
	}
	w.watchRejections()
}

func (w *world) updateCauses(s *site) {
	h := s.webhook
	h.updateCause("the applications' habits", true, func(f reportedFinding) bool { return h.expectedFindings[f] })
	h.updateCause("the rejected client", w.stopRejectedClient != nil, isRejection)
	h.updateCause("no consumers", s != w.live || w.redeployedApp == nil || w.redeployedApp.stop == nil, isDeployed)
	h.updateCause("a fault", s.lost || slices.ContainsFunc(s.brokers, w.hasFault), anyFinding)
	h.updateCause("a fault anywhere", w.fault != nil || w.live.lost, withPrefix("mirror-"))
	h.updateCause("a failing store", s == w.main && w.fault != nil && w.fault.brokers == nil,
		withPrefix("store-", "upload-", "archive-", "backup-", "sweep-", "background-", "requests-failing"))
	for name, explains := range lingeringEffects {
		h.updateCause(name, w.unsettledStep == name, explains)
	}
	// A mirror may expire records just before it learns of a longer retention. It then correctly
	// asks for `kctl mirror recover`, which the operator runs at the next catch-up.
	w.Lock()
	defer w.Unlock()
	for name, t := range w.topics {
		unchecked := w.mirrored && s == w.other && len(t.policies) > 1 && t.mirrorEqual.to.IsZero()
		h.updateCause("a new policy of "+name, unchecked, func(f reportedFinding) bool {
			return f.ID == "mirror-stalled" && strings.HasSuffix(f.Subject, ", "+name) &&
				strings.Contains(f.Evidence, "that are within this cluster's retention limits")
		})
	}
}

// processState is the last observed state of a broker's process.
type processState struct {
	pid     int
	logFrom int // where its lines begin
	away    bool
}

// detectControllerCrashes records the controllers that have stopped without resigning. The other
// brokers cannot distinguish a pause or a network partition from a crash, so those count too.
func (w *world) detectControllerCrashes(s *site) {
	for _, b := range s.brokers {
		pid := 0
		if b.Running() {
			pid = b.PID()
		}
		away := pid == 0 || pid != b.seen.pid || w.hasFault(b)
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

// startRejectedClient makes the guest write to a forbidden topic, concurrently with the other
// steps. It does so at both sites, because a site whose brokers keep failing is not required to
// send a message.
func (w *world) startRejectedClient() {
	w.logStep("the guest begins to write to %s", forbiddenTopic)
	ctx, cancel := context.WithCancel(w.t.Context())
	var clients sync.WaitGroup
	w.t.Cleanup(clients.Wait)
	w.rejectionsBegan, w.stopRejectedClient = time.Now(), cancel
	for _, s := range []*site{w.main, w.standby} {
		cl := newClient(w.clientOptions(ctx, s.seeds, scram.Auth{User: guest, Pass: password}))
		clients.Go(func() {
			defer cl.Close()
			for sleep(ctx, writeInterval) {
				if errors.Is(produce(ctx, cl, &kgo.Record{Topic: forbiddenTopic}), kerr.TopicAuthorizationFailed) {
					s.webhook.recordRejection()
				}
			}
		})
	}
}

func (h *webhook) recordRejection() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.rejections.to) > requestTimeout {
		h.rejections.from = time.Now()
	}
	h.rejections.to = time.Now()
}

// messageIsDue reports whether an undisturbed site has rejected the guest's writes for long enough
// to require a message.
func (h *webhook) messageIsDue() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return min(h.rejections.to.Sub(h.rejections.from), h.rejections.to.Sub(h.disturbed)) >= rejectionPeriod
}

func reportsRejection(m message) bool {
	return m.Event == beganEvent && slices.ContainsFunc(m.Findings, isRejection) &&
		strings.Contains(m.Text, guest) && strings.Contains(m.Text, forbiddenTopic)
}

// watchRejections stops the guest after rejectionPeriod, once a site has reported the rejections or
// should have.
func (w *world) watchRejections() {
	if w.stopRejectedClient == nil || time.Since(w.rejectionsBegan) < rejectionPeriod+2*time.Second {
		return
	}
	checked := false
	for _, s := range []*site{w.main, w.standby} {
		if slices.ContainsFunc(s.webhook.messages, reportsRejection) {
			checked = true
		} else if s.webhook.messageIsDue() {
			checked = true
			w.reportTimeout(invNotifications, s.name, fmt.Errorf("no message names a client that is rejected for %s", rejectionPeriod))
		}
	}
	if checked {
		w.logStep("the guest gives up")
		w.stopRejectedClient()
		w.stopRejectedClient = nil
	}
}

// awaitRejectionResolved waits until the rejections have been reported and then resolved, in case
// the other steps did not last long enough for that.
func (w *world) awaitRejectionResolved() {
	if w.other.lost {
		w.recreateMirror()
	}
	err := w.retryFor(rejectionPeriod+recoveryTimeout, func() error {
		return errorUnless(w.stopRejectedClient == nil, "the guest is not rejected")
	})
	if err != nil {
		w.reportTimeout(invNotifications, forbiddenTopic, err)
	}
	for _, s := range []*site{w.main, w.standby} {
		err := w.retryFor(3*recoveryTimeout, func() error {
			_, open := s.webhook.checkMessages()
			return errorUnless(!slices.ContainsFunc(slices.Collect(maps.Values(open)), isRejection), "the end of a rejection is not reported")
		})
		if err != nil {
			w.reportTimeout(invNotifications, s.name, err)
		}
	}
}
