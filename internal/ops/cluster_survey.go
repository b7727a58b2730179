package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// stragglerTimeout is how long after the last response a survey still waits for fenced brokers.
const stragglerTimeout = 300 * time.Millisecond

// NoResponseError means that no broker described the cluster. Apache Kafka never does.
type NoResponseError struct{ Causes []error }

func (e *NoResponseError) Error() string {
	return fmt.Sprint("no broker returned a cluster description: ", errors.Join(e.Causes...))
}

func (e *NoResponseError) Unwrap() []error { return e.Causes }

// SurveyCluster asks all brokers concurrently to describe themselves and the cluster, and keeps the
// newest description of the cluster. An unresponsive broker delays it until the cluster has fenced
// that broker, and by at most ResponseTimeout. If brokers of several clusters respond, the result
// describes the cluster of the first seed broker, and has its Split field set.
func (c Client) SurveyCluster(ctx context.Context) (health.Cluster, error) {
	sv := &survey{c: c, responses: make(chan surveyResponse)}
	defer sv.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := sv.askSeeds(ctx); err != nil {
		return sv.sn, err
	}
	if err := sv.collectResponses(ctx); err != nil {
		return sv.sn, err
	}
	if len(sv.sn.Nodes) == 0 {
		return sv.sn, &NoResponseError{sv.errs}
	}
	slices.SortFunc(sv.sn.Brokers, func(a, b kctlmsg.Broker) int { return cmp.Compare(a.ID, b.ID) })
	return sv.sn, nil
}

// survey is the state of one SurveyCluster call.
type survey struct {
	c         Client
	sn        health.Cluster
	source    target           // the broker whose response is in sn.Cluster
	asked     []string         // addresses, the seeds first
	got       []surveyResponse // without errors, in the order of asked
	clients   []*kgo.Client
	responses chan surveyResponse
	pending   int
	errs      []error
}

// target is a broker that the survey queries. addr is empty for a seed that has no advertised
// address.
type target struct {
	broker *kgo.Broker
	addr   string
}

type surveyResponse struct {
	from    target
	node    kctlmsg.Node
	cluster kctlmsg.Cluster
	err     error
}

// askSeeds queries all seed brokers, including those that the client has dropped because they were
// slow or belong to another cluster.
func (sv *survey) askSeeds(ctx context.Context) error {
	seeds := sv.c.Kafka.SeedBrokers()
	if len(sv.c.Seeds) == 0 {
		sv.asked = make([]string, len(seeds))
	} else if len(seeds) == len(sv.c.Seeds) {
		sv.asked = slices.Clone(sv.c.Seeds)
	}
	for i, addr := range sv.asked {
		sv.ask(ctx, target{seeds[i], addr})
	}
	for _, addr := range sv.c.Seeds {
		if err := sv.askOnce(ctx, addr); err != nil {
			return err
		}
	}
	return nil
}

// askOnce asks the broker at an address, unless that address has been asked.
func (sv *survey) askOnce(ctx context.Context, addr string) error {
	if slices.Contains(sv.asked, addr) {
		return nil
	}
	cl, err := sv.c.Derive(kgo.SeedBrokers(addr))
	if err != nil {
		return err
	}
	sv.asked, sv.clients = append(sv.asked, addr), append(sv.clients, cl)
	sv.ask(ctx, target{cl.SeedBrokers()[0], addr})
	return nil
}

func (sv *survey) ask(ctx context.Context, to target) {
	sv.pending++
	go func() { // collectResponses or close receives the response
		ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
		defer cancel()
		a := surveyResponse{from: to}
		if a.node, a.err = kctlmsg.DescribeNode.Call(ctx, sv.c.RequestorFor(to.broker), kctlmsg.EmptyRequest{}); a.err == nil {
			a.cluster, a.err = kctlmsg.DescribeCluster.Call(ctx, to.broker, kctlmsg.EmptyRequest{})
		}
		sv.responses <- a
	}()
}

func (sv *survey) collectResponses(ctx context.Context) error {
	var stragglers <-chan time.Time
	for began := time.Now(); sv.pending > 0; {
		select {
		case a := <-sv.responses:
			sv.pending--
			if a.err != nil {
				sv.errs = append(sv.errs, a.err)
				continue
			}
			stragglers = time.After(stragglerTimeout)
			if err := sv.addResponse(ctx, a); err != nil {
				return err
			}
		case <-stragglers:
			if sv.sn.Controller >= 0 && sv.sn.CountBrokersInState("no answer") == 0 {
				return nil
			}
			if time.Since(began) < ResponseTimeout {
				sv.ask(ctx, sv.source) // the unresponsive brokers may be fenced by now
			}
		}
	}
	return nil
}

// addResponse records a broker's response, and queries the brokers in it that have not been queried
// yet.
func (sv *survey) addResponse(ctx context.Context, a surveyResponse) error {
	sv.got = append(slices.DeleteFunc(sv.got, func(old surveyResponse) bool {
		return old.from == a.from && a.cluster.ClusterID != ""
	}), a)
	slices.SortStableFunc(sv.got, func(a, b surveyResponse) int {
		return slices.Index(sv.asked, a.from.addr) - slices.Index(sv.asked, b.from.addr)
	})
	sv.mergeResponses()
	for _, b := range sv.sn.Brokers {
		if _, responded := sv.sn.Nodes[b.ID]; responded || b.Addr == "" {
			continue
		}
		if err := sv.askOnce(ctx, b.Addr); err != nil {
			return err
		}
	}
	return nil
}

// mergeResponses builds the result from the responses of the first seed's cluster. Brokers of other
// clusters use the same ids, and must not be mistaken for its members. The response of a broker
// that was too busy has no cluster id.
func (sv *survey) mergeResponses() {
	sv.sn = health.Cluster{Nodes: map[int32]kctlmsg.Node{}}
	var contacts []health.ContactedBroker
	for _, a := range sv.got {
		if id := a.cluster.ClusterID; id != "" {
			contacts = append(contacts, health.ContactedBroker{Addr: cmp.Or(a.from.addr, "this broker"), ClusterID: id})
			if id != contacts[0].ClusterID {
				continue
			}
		}
		sv.sn.Nodes[a.node.ID] = a.node
		if sv.sn.ClusterID == "" || isNewerView(a.cluster, sv.sn.Cluster) {
			sv.sn.Cluster, sv.sn.Source, sv.source = a.cluster, a.from.addr, a.from
		}
	}
	sv.sn.Split = health.DetectClusterIDMismatch(contacts)
}

// close waits for the outstanding requests to return. Their context must have ended.
func (sv *survey) close() {
	for range sv.pending {
		<-sv.responses
	}
	for _, cl := range sv.clients {
		cl.Close()
	}
}

// isNewerView prefers the higher Raft term, then the controller's own view, then a view with a
// controller, then the higher applied index.
func isNewerView(a, b kctlmsg.Cluster) bool {
	rank := func(c kctlmsg.Cluster) int {
		switch {
		case c.Controller == c.RespondingBroker:
			return 2
		case c.Controller >= 0:
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Applied, b.Applied)) > 0
}
