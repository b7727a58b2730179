package registry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
)

// watchInterval is how often a pending call checks that the called broker is still the leader.
const watchInterval = 50 * time.Millisecond

// leaderClient calls the leader of the registry's topic, which may be this broker.
type leaderClient struct {
	o     *Options
	local *leader
}

// topic returns the registry's topic, or nil if the cluster had no such topic at the time of the
// call.
func (c *leaderClient) topic(ctx context.Context) (*metadata.Topic, error) {
	t, ok := c.o.Replicas.Image().Topic(c.o.Topic)
	if !ok { // another broker may have just created it
		if err := c.o.Barrier(ctx); err != nil {
			return nil, fmt.Errorf("cannot check whether the schemas topic exists: the metadata log did not "+
				"respond: %w", err)
		}
		if t, ok = c.o.Replicas.Image().Topic(c.o.Topic); !ok {
			return nil, nil
		}
	}
	if copying := metadata.IngestOf(t); copying != nil && copying.HoldRetention {
		return nil, errors.New("the schemas topic is being restored")
	}
	return t, nil
}

// read fetches a page of records from the leader. It may append the page's batches to buf.
func (c *leaderClient) read(ctx context.Context, t *metadata.Topic, q *wire.PbSchemaRead, buf []byte,
) (page *wire.PbSchemaPage, err error) {
	if t.Partitions[0].Leader == c.o.Self {
		page = c.local.read(ctx, q, buf)
	} else {
		err = c.call(ctx, t, func(ctx context.Context, to metadata.BrokerID) (err error) {
			page, err = wire.ReadSchemasRPC.Call(ctx, c.o.Peers, to, q)
			return err
		})
	}
	if page.GetFailure() != "" {
		err = errors.New(page.GetFailure())
	}
	return page, err
}

// write sends a change to the leader. Every failure is reported in the response.
func (c *leaderClient) write(ctx context.Context, t *metadata.Topic, q *wire.PbSchemaWrite) (a *wire.PbSchemaWritten) {
	if t.Partitions[0].Leader == c.o.Self {
		return c.local.write(ctx, q)
	}
	sent := false
	if err := c.call(ctx, t, func(ctx context.Context, to metadata.BrokerID) (err error) {
		sent = true
		a, err = wire.WriteSchemasRPC.Call(ctx, c.o.Peers, to, q)
		return err
	}); err != nil {
		return &wire.PbSchemaWritten{Failure: err.Error(), Appended: sent}
	}
	return a
}

// call runs f against the topic's leader. It cancels f as soon as the topic has another leader,
// because a hung leader never responds.
func (c *leaderClient) call(ctx context.Context, t *metadata.Topic, f func(context.Context, metadata.BrokerID) error,
) error {
	to := t.Partitions[0].Leader
	if to == metadata.NoBroker {
		return fmt.Errorf("the schemas topic %s has no leader", t.Name)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var watch func()
	watch = func() {
		if now, ok := c.o.Replicas.Image().TopicByID(t.ID); !ok || now.Partitions[0].Leader != to {
			cancel()
		} else if ctx.Err() == nil {
			time.AfterFunc(watchInterval, watch)
		}
	}
	defer time.AfterFunc(watchInterval, watch).Stop()
	if err := f(ctx, to); err != nil {
		return fmt.Errorf("broker %d, the leader of the schemas topic, did not respond: %w", to, err)
	}
	return nil
}
