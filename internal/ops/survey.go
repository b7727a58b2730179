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
	"github.com/karstlog/karst/protocol/private"
)

// stragglerTimeout is how long after the last answer a survey still waits for fenced brokers.
const stragglerTimeout = 300 * time.Millisecond

// NoAnswerError means that no broker described the cluster. Apache Kafka never does.
type NoAnswerError struct{ Causes []error }

func (e *NoAnswerError) Error() string {
	return fmt.Sprint("no broker described the cluster: ", errors.Join(e.Causes...))
}

func (e *NoAnswerError) Unwrap() []error { return e.Causes }

// Survey asks all brokers at once and keeps the newest description of the cluster. A silent broker
// delays it until the cluster has fenced that broker, and by ResponseTimeout at most.
func (c Client) Survey(ctx context.Context) (health.Cluster, error) {
	sv := &survey{c: c, sn: health.Cluster{Nodes: map[int32]private.Node{}}, answers: make(chan surveyAnswer)}
	defer sv.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seeds := c.Kafka.SeedBrokers()
	if len(seeds) == len(c.Seeds) { // connect drops seeds that are slow to answer; add then asks those by address
		sv.asked = slices.Clone(c.Seeds)
	}
	for _, b := range seeds {
		sv.ask(ctx, b)
	}
	if err := sv.collect(ctx); err != nil {
		return sv.sn, err
	}
	if len(sv.sn.Nodes) == 0 {
		return sv.sn, &NoAnswerError{sv.errs}
	}
	slices.SortFunc(sv.sn.Brokers, func(a, b private.Broker) int { return cmp.Compare(a.ID, b.ID) })
	return sv.sn, nil
}

// survey is the state of one Survey call.
type survey struct {
	c       Client
	sn      health.Cluster
	source  *kgo.Broker // that sent sn.Cluster
	asked   []string    // addresses
	clients []*kgo.Client
	answers chan surveyAnswer
	pending int
	errs    []error
}

type surveyAnswer struct {
	from    *kgo.Broker
	node    private.Node
	cluster private.Cluster
	err     error
}

func (sv *survey) ask(ctx context.Context, b *kgo.Broker) {
	sv.pending++
	go func() { // collect or close receives the answer
		ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
		defer cancel()
		a := surveyAnswer{from: b}
		if a.node, a.err = private.DescribeNode.Call(ctx, b, private.Empty{}); a.err == nil {
			a.cluster, a.err = private.DescribeCluster.Call(ctx, b, private.Empty{})
		}
		sv.answers <- a
	}()
}

func (sv *survey) collect(ctx context.Context) error {
	var stragglers <-chan time.Time
	for began := time.Now(); sv.pending > 0; {
		select {
		case a := <-sv.answers:
			sv.pending--
			if a.err != nil {
				sv.errs = append(sv.errs, a.err)
				continue
			}
			stragglers = time.After(stragglerTimeout)
			if err := sv.add(ctx, a); err != nil {
				return err
			}
		case <-stragglers:
			if sv.sn.Controller >= 0 && sv.sn.Count("no answer") == 0 {
				return nil
			}
			if time.Since(began) < ResponseTimeout {
				sv.ask(ctx, sv.source) // the silent ones may be fenced by now
			}
		}
	}
	return nil
}

// add takes an answer and asks the brokers that it names for the first time.
func (sv *survey) add(ctx context.Context, a surveyAnswer) error {
	sv.sn.Nodes[a.node.ID] = a.node
	if sv.sn.ClusterID == "" || newer(a.cluster, sv.sn.Cluster) || a.from == sv.source && a.cluster.ClusterID != "" {
		sv.sn.Cluster, sv.source = a.cluster, a.from
	}
	for _, b := range sv.sn.Brokers {
		if _, responded := sv.sn.Nodes[b.ID]; responded || b.Addr == "" || slices.Contains(sv.asked, b.Addr) {
			continue
		}
		cl, err := sv.c.Derive(kgo.SeedBrokers(b.Addr))
		if err != nil {
			return err
		}
		sv.asked, sv.clients = append(sv.asked, b.Addr), append(sv.clients, cl)
		sv.ask(ctx, cl.SeedBrokers()[0])
	}
	return nil
}

// close waits for the requests, whose context has ended.
func (sv *survey) close() {
	for range sv.pending {
		<-sv.answers
	}
	for _, cl := range sv.clients {
		cl.Close()
	}
}

// newer prefers the higher Raft term, then the controller's own view, then a view with a controller, then the higher applied index.
func newer(a, b private.Cluster) bool {
	rank := func(c private.Cluster) int {
		switch {
		case c.Controller == c.AnsweredBy:
			return 2
		case c.Controller >= 0:
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Applied, b.Applied)) > 0
}
