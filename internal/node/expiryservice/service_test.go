package expiryservice

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

// cluster connects services directly. The test runs their rounds, and the clock does not advance.
type cluster struct {
	t        *testing.T
	image    *metadata.Image
	services map[metadata.BrokerID]*Service
	starts   byte
	bytes    atomic.Int64 // of all requests and responses
	lookups  atomic.Int64 // calls of Options.Cluster
}

func newCluster(t *testing.T, n metadata.BrokerID, static map[string]string) *cluster {
	c := &cluster{t: t, image: metadata.EmptyImage(), services: map[metadata.BrokerID]*Service{}}
	for id := range n {
		c.start(id+1, static)
	}
	c.round()
	c.round()
	return c
}

// start registers a broker with an empty disk, in place of any that has the id.
func (c *cluster) start(id metadata.BrokerID, static map[string]string) {
	c.starts++
	self := metadata.Member{Broker: id, Incarnation: uuid.UUID{c.starts}}
	register := metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: self.Incarnation}}
	image, _, err := c.image.Apply(c.image.Index()+1, register)
	if err != nil {
		c.t.Fatal(err)
	}
	c.image = image
	now := func() time.Time { return time.Unix(1.8e9, 0) }
	c.services[id] = Open(Options{
		Self: self, Static: static, FS: vfs.NewMem(1), Wall: now, Uptime: now, Link: c,
		Image:   func() *metadata.Image { return c.image },
		Cluster: func() expiry.ClusterMembers { return c.seenBy(id) },
		Changed: func() {}, Reported: func() {}, Logger: slog.New(slog.DiscardHandler),
	})
}

func (c *cluster) seenBy(self metadata.BrokerID) expiry.ClusterMembers {
	c.lookups.Add(1)
	peers := map[metadata.BrokerID]expiry.Peer{}
	for _, b := range c.image.Brokers() {
		peers[b.ID] = expiry.Peer{Incarnation: b.Incarnation, Voter: true}
	}
	delete(peers, self)
	return expiry.ClusterMembers{Peers: peers, IsVoter: true, HasController: true}
}

// Call implements wire.Caller.
func (c *cluster) Call(_ context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	var q wire.PbAgree
	call := req.AppendTo(nil)
	if err := proto.Unmarshal(call, &q); err != nil {
		return nil, err
	}
	encoded, err := proto.Marshal(c.services[to].respond(&q))
	if err != nil {
		return nil, err
	}
	c.bytes.Add(int64(len(call) + len(encoded)))
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(encoded)
}

// round makes every broker call every other, and returns the cost.
func (c *cluster) round() (bytes, lookups int64) {
	c.bytes.Store(0)
	c.lookups.Store(0)
	for _, s := range c.services {
		s.round(c.t.Context())
	}
	return c.bytes.Load(), c.lookups.Load()
}

func TestIdleMessagesDoNotGrowWithBrokersOrSettings(t *testing.T) {
	const n = 12
	small, _ := newCluster(t, 2, nil).round()
	static := map[string]string{"log.retention.hours": "8760", "min.insync.replicas": "2", "num.partitions": "6"}
	large, lookups := newCluster(t, n, static).round()
	if small, large = small/2, large/(n*(n-1)); small == 0 || large != small {
		t.Errorf("a call and its answer take %d bytes with %d brokers, but %d with 2 and no settings", large, n, small)
	}
	if lookups > 2*n {
		t.Errorf("%d brokers listed their peers %d times in one round, want twice each", n, lookups)
	}
}

func TestReportedDefaultsApplyBeforeReceiversNextRound(t *testing.T) {
	c := newCluster(t, 3, nil)
	receiver := c.services[1]
	defer testkit.Run(t, func(ctx context.Context) error { receiver.runPublishing(ctx, nil); return nil })()
	receiver.WaitReady(t.Context())

	c.start(3, map[string]string{"log.retention.hours": "8760"})
	c.services[3].round(t.Context())
	testkit.Eventually(t, "the new report is in effect", func() bool {
		return receiver.PeerDefaults().Static[3]["log.retention.hours"] == "8760"
	})
}
