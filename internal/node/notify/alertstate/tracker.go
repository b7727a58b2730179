// Package alertstate decides when findings start and end, when their alerts fire and resolve, and
// which messages the webhook gets. It does no I/O; package notify drives it.
//
// The controller maintains an alert table with the open findings and the undelivered messages. The
// table is not in the metadata log. Instead, brokers exchange their whole state, and each stores
// the newest table that it has seen:
//
//   - A new controller picks a ballot that is higher than all it knows. It owns the table once a
//     majority of the voters has accepted the ballot and has sent it their copies.
//   - Before each delivery attempt, a majority must have the table with that message, and no other
//     broker may be waiting for the webhook. So a successor knows every id that may have been sent.
//   - A delivery is recorded outside the table, so that a broker can still report it after a change
//     of controller.
//
// If a controller reaches no majority in this way for some time, it proceeds alone, because a
// repeated message is better than none. outage.go describes what happens while there is no
// controller.
package alertstate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
)

const (
	majorityTimeout  = 15 * time.Second // how long a controller waits for a majority
	exchangeInterval = 500 * time.Millisecond
	// maxStep bounds the time that is counted between two health checks, because the state in
	// between is unknown.
	maxStep = time.Minute
	// maxIDs bounds the lists of delivered messages and of recorded outages.
	maxIDs = 64
)

// Options configures a Tracker.
type Options struct {
	Broker             int32
	Cluster, ClusterID string
	IDPrefix           string        // unique to this run of this broker
	Delay              time.Duration // karst.notify.after.ms
	HasWebhook         bool
	Backoff            func(failures int) time.Duration // after failed deliveries
	Record             func(FindingTransition)
}

// ClusterView is what a broker knows about the cluster at one moment.
type ClusterView struct {
	Ready         bool // the broker has started, and is not stopping
	IsController  bool
	HasController bool
	Voters        []int32 // of the metadata log
	Incarnations  map[int32]string
	// HandshakeError is the TLS error of this broker's connections to another broker, if any.
	HandshakeError string
}

// PeerStatus is what brokers send each other in an exchange, in both directions.
type PeerStatus struct {
	Broker                           int32
	Ready, HasController, HasWebhook bool
	Sending                          bool   // the broker is waiting for the webhook
	State                            []byte // the alert state in its stored encoding
}

// ballot orders the controllers that have owned the alert table, like a ballot number in Paxos.
type ballot struct {
	Number uint64
	Broker int32
}

func (c ballot) compare(d ballot) int {
	return cmp.Or(cmp.Compare(c.Number, d.Number), cmp.Compare(c.Broker, d.Broker))
}

// state is what a broker stores. Later releases may only add fields.
type state struct {
	ClusterID string
	Accepted  ballot     // the highest ballot that the broker has seen
	Table     alertTable `json:"Book"`
	Outage    *outage
	Delivered []string // ids of messages, oldest first
}

// Tracker is one broker's alert state machine. Its owner calls Step about once a second, and after
// every other call. It is not safe for concurrent use.
type Tracker struct {
	o     Options
	state state
	view  ClusterView
	ids   int

	ballot       ballot // this broker's ballot; zero unless it is the controller
	ownsTable    bool
	unshared     bool // the state has a change that the other brokers do not have
	nextExchange time.Time
	aloneSince   time.Time // no exchange has reached a majority since then

	result   *health.Result // not yet applied to the table
	observed time.Time

	lostSince time.Time // since when this broker has seen no controller
	nextPoll  time.Time

	sender sender
}

// New returns an empty Tracker.
func New(o Options) *Tracker {
	return &Tracker{o: o, state: state{ClusterID: o.ClusterID}, sender: sender{rejected: map[string]rejections{}}}
}

func (l *Tracker) newID() string {
	l.ids++
	return fmt.Sprintf("%s-%d", l.o.IDPrefix, l.ids)
}

// bumpRevision marks a change of the alert table that a successor must know. Other changes are sent
// along with the next such change, so that an idle cluster writes and sends nothing.
func (l *Tracker) bumpRevision() {
	l.state.Table.Owner = l.ballot
	l.state.Table.Revision++
	l.unshared = true
}

// Status returns what to send to other brokers. Store its State first.
func (l *Tracker) Status() PeerStatus {
	encoded, _ := json.Marshal(l.state) // fails only for a year above 9999, and Merge rejects nil
	return PeerStatus{
		Broker: l.o.Broker, Ready: l.view.Ready, HasController: l.view.HasController, HasWebhook: l.o.HasWebhook,
		Sending: l.sender.sending != "", State: encoded,
	}
}

// Merge adopts whatever is newer in a PeerStatus.State, which is either another broker's or the
// stored one.
func (l *Tracker) Merge(encoded []byte) error {
	_, err := l.merge(encoded)
	return err
}

func (l *Tracker) merge(encoded []byte) (accepted ballot, _ error) {
	var other state
	s := &l.state
	if err := json.Unmarshal(encoded, &other); err != nil {
		return ballot{}, err
	}
	if other.ClusterID != s.ClusterID || slices.Contains(other.Table.Entries, nil) {
		return ballot{}, errors.New("the alert state is corrupt, or belongs to another cluster")
	}
	if other.Accepted.compare(s.Accepted) > 0 {
		s.Accepted, l.ownsTable = other.Accepted, false
	}
	if cmp.Or(other.Table.Owner.compare(s.Table.Owner), cmp.Compare(other.Table.Revision, s.Table.Revision)) > 0 {
		s.Table = other.Table
	}
	s.mergeOutage(other.Outage)
	for _, m := range slices.Concat(s.Table.Outbox, s.Outage.messages()) {
		if slices.Contains(other.Delivered, m.ID) {
			s.Delivered = appendID(s.Delivered, m.ID)
		}
	}
	return other.Accepted, nil
}

func appendID(ids []string, id string) []string {
	if slices.Contains(ids, id) {
		return ids
	}
	return append(ids[max(0, len(ids)+1-maxIDs):], id)
}

// RecordHealthResult takes the result of a health check. Step applies it if this broker is the
// controller.
func (l *Tracker) RecordHealthResult(r health.Result) { l.result = &r }

// Step advances the state to now. If it returns true, the caller sends Status to all other brokers,
// and passes their responses to FinishPeerExchange before the next Step.
func (l *Tracker) Step(now time.Time, v ClusterView) (exchange bool) {
	l.view = v
	switch {
	case !v.Ready || !v.IsController:
		l.ballot, l.ownsTable, l.result, l.aloneSince = ballot{}, false, nil, time.Time{}
	case l.ballot == ballot{} || l.ballot != l.state.Accepted:
		l.ballot = ballot{l.state.Accepted.Number + 1, l.o.Broker}
		l.state.Accepted, l.unshared = l.ballot, true
	case l.ownsTable:
		l.updateTable(now)
	}
	polls := l.watchController(now)
	if now.Before(l.nextExchange) {
		return false
	}
	exchange = l.unshared || polls || l.ownsTable && l.HasPendingMessage() && l.sender.isFree(now)
	l.unshared = false
	return exchange
}

// updateTable brings the alert table up to date.
func (l *Tracker) updateTable(now time.Time) {
	l.recordOutage(now)
	if l.result != nil {
		l.observe(now, min(max(now.Sub(l.observed), 0), maxStep), *l.result)
		l.result, l.observed = nil, now
	}
	if b := &l.state.Table; slices.ContainsFunc(b.Outbox, l.state.isDelivered) {
		b.Outbox = slices.DeleteFunc(b.Outbox, l.state.isDelivered)
		l.bumpRevision()
	}
	l.compose(now)
}

// HasUnsharedChanges reports whether a stopping broker should send its Status to the others once
// more.
func (l *Tracker) HasUnsharedChanges() bool { return l.unshared }

// FinishPeerExchange takes the responses of the brokers that were reached. If it returns a
// Delivery, the caller makes that attempt, and reports the outcome to FinishDelivery.
func (l *Tracker) FinishPeerExchange(now time.Time, responses []PeerStatus) *Delivery {
	shared, agree := l.state.Outage, []int32{l.o.Broker}
	for _, a := range responses {
		if accepted, err := l.merge(a.State); err == nil && accepted == l.ballot {
			agree = append(agree, a.Broker)
		}
	}
	switch {
	case !l.view.HasController:
		if !l.reportsOutage(now, responses) || l.state.Outage != shared {
			return nil
		}
	case l.ballot == ballot{} || l.ballot != l.state.Accepted:
		return nil
	case !l.mayProceed(now, agree):
		l.unshared, l.nextExchange = true, now.Add(exchangeInterval)
		return nil
	case !l.ownsTable:
		l.ownsTable, l.observed = true, now
		l.bumpRevision()
		return nil
	}
	if slices.ContainsFunc(responses, func(a PeerStatus) bool { return a.Sending }) {
		l.nextExchange = now.Add(exchangeInterval)
		return nil
	}
	return l.sender.next(now, l.waiting())
}

// mayProceed reports whether the brokers that accept the ballot are a majority, or the controller
// has waited long enough for one.
func (l *Tracker) mayProceed(now time.Time, agree []int32) bool {
	votes := slices.DeleteFunc(agree, func(id int32) bool { return !slices.Contains(l.view.Voters, id) })
	if 2*len(votes) > len(l.view.Voters) {
		l.aloneSince = time.Time{}
		return true
	}
	l.aloneSince = cmp.Or(l.aloneSince, now)
	return now.Sub(l.aloneSince) >= majorityTimeout
}
