package ops

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// quorumCheckInterval is how long a request may run before RunUnlessQuorumLost checks that most
// voters are alive.
const quorumCheckInterval = time.Second

// RunUnlessQuorumLost calls ask, and cancels it once a majority of the voters is unavailable. Their
// partitions then get no new leaders, so ask would wait for its timeout. The parameter what is the
// beginning of the error's text, such as "the transactions are".
func RunUnlessQuorumLost(ctx context.Context, c Client, what string, ask func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lost := make(chan error, 1)
	go func() { // its result is received below
		defer close(lost)
		for timeutil.Sleep(ctx.Done(), quorumCheckInterval) {
			sn, err := c.BestEffort().SurveyCluster(ctx)
			if err != nil || ctx.Err() != nil {
				return // Apache Kafka, or permission denied
			}
			if voters := len(sn.Voters()); sn.Controller < 0 && voters > 0 && 2*sn.LiveVoters() <= voters {
				lost <- &operr.Error{
					Kind: operr.KindTimeout, Advice: "`kctl cluster health` shows which brokers to start",
					Text: fmt.Sprintf("%s unavailable: the cluster has no controller (%d of %d voters responded)",
						what, sn.LiveVoters(), voters),
				}
				cancel()
			}
		}
	}()
	err := ask(ctx)
	cancel()
	if cause := <-lost; cause != nil && err != nil {
		return cause
	}
	return err
}

// StaleMetadataWarning returns a warning if the brokers' metadata may be out of date because the
// cluster has no controller. It returns "" if the seed brokers know a controller, or if none
// responds. It needs no permission, and in a healthy cluster costs one small request to each seed.
func (c Client) StaleMetadataWarning(ctx context.Context) string {
	brief, cancel := context.WithTimeout(ctx, quorumCheckInterval)
	defer cancel()
	hasNoController := func(m *kmsg.MetadataResponse) bool { return m != nil && m.Version > 0 && m.ControllerID < 0 }
	if !slices.ContainsFunc(askSeeds(brief, c.Kafka), hasNoController) {
		return ""
	}
	sn, err := c.BestEffort().SurveyCluster(ctx)
	if err != nil || sn.Controller >= 0 { // permission denied, or that seed is cut off from the others
		return "a broker cannot reach a controller, so its information may be stale and it cannot make changes"
	}
	return sn.StaleDataWarning()
}

// DetectSplitCluster asks each seed broker for its cluster id, and returns nil if they agree. It
// needs no permission, and works with Apache Kafka too.
func (c Client) DetectSplitCluster(ctx context.Context) health.ClusterIDMismatch {
	if len(c.Seeds) < 2 {
		return nil
	}
	all, err := c.Derive(kgo.SeedBrokers(c.Seeds...))
	if err != nil {
		return nil // the caller's own client fails in the same way
	}
	defer all.Close()
	var contacts []health.ContactedBroker
	for i, m := range askSeeds(ctx, all) {
		if m != nil && m.ClusterID != nil {
			contacts = append(contacts, health.ContactedBroker{Addr: c.Seeds[i], ClusterID: *m.ClusterID})
		}
	}
	return health.DetectClusterIDMismatch(contacts)
}

// askSeeds returns each seed broker's metadata without topics, or nil for one that did not respond.
// A suspended seed delays it by stragglerTimeout.
func askSeeds(ctx context.Context, cl *kgo.Client) []*kmsg.MetadataResponse {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses, _ := queryEach(ctx, cl.SeedBrokers(), func(ctx context.Context, b *kgo.Broker) (*kmsg.MetadataResponse, error) {
		resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, b)
		if err != nil {
			return nil, err
		}
		time.AfterFunc(stragglerTimeout, cancel)
		return resp, nil
	})
	return responses
}
