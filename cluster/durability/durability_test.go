package durability

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// cluster is a fake cluster of brokers 1 to 3, with the SyncedTopicTracker of broker 1.
type cluster struct {
	*testing.T
	im      *metadata.Image
	tracker *SyncedTopicTracker
	cached  map[metadata.BrokerID]bool // the brokers whose default is not known to be fsync
}

func newCluster(t *testing.T, previous SyncedTopics) *cluster {
	c := &cluster{t, metadata.EmptyImage(), NewSyncedTopicTracker(previous), map[metadata.BrokerID]bool{}}
	for id := range metadata.BrokerID(3) {
		c.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: id + 1, Incarnation: uuid.UUID{byte(id + 1)}}})
	}
	return c
}

func (c *cluster) apply(cmd metadata.Command) {
	c.Helper()
	im, delta, err := c.im.Apply(c.im.Index()+1, cmd)
	if err != nil {
		c.Fatal(err)
	}
	c.im, c.tracker = im, c.tracker.ForImage(im, delta, 1, func(id metadata.BrokerID) bool { return !c.cached[id] })
}

func (c *cluster) create(topic string, configs map[string]string, replicas ...metadata.BrokerID) {
	c.Helper()
	c.apply(metadata.CreateTopic{
		ID: uuid.UUID{topic[0]}, Name: topic, Partitions: [][]metadata.BrokerID{replicas}, Configs: configs,
	})
}

func (c *cluster) wantSynced(topic string, want bool) {
	c.Helper()
	if got := c.tracker.Synced.Contains(topic); got != want {
		c.Errorf("%s is synced: %t, want %t", topic, got, want)
	}
}

func durability(value string) map[string]string { return map[string]string{"karst.durability": value} }

func TestOnlyLeadersDefaultsAffectSyncedTopics(t *testing.T) {
	c := newCluster(t, SyncedTopics{})
	c.cached[3] = true
	c.create("a", nil, 2, 1, 3)
	c.wantSynced("a", true)
	c.create("b", durability("fsync"), 3, 1)
	c.wantSynced("a", false)
	c.wantSynced("b", true)
}

func TestTopicIsSyncedOnlySinceItsChangeToFsync(t *testing.T) {
	c := newCluster(t, SyncedTopics{Default: true})
	c.create("a", nil, 1)
	c.create("b", durability("cache"), 1)
	c.wantSynced("b", false)
	before := c.im.Index()
	c.apply(metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: "b"}, Delete: []string{"karst.durability"},
	})
	if c.tracker.SyncedSince("b", before) || !c.tracker.SyncedSince("b", c.im.Index()+1) {
		t.Error("b must count as synced after the change, and not before it")
	}
	if !c.tracker.SyncedSince("a", 0) {
		t.Error("the change of b has affected a")
	}
}

func TestRestrictRegistration(t *testing.T) {
	only := func(byDefault bool, topic string) SyncedTopics {
		return SyncedTopics{byDefault, map[string]bool{topic: !byDefault}}
	}
	for name, x := range map[string]struct {
		own             map[string]string // of topic a
		stored          SyncedTopics
		proof           metadata.LogCompleteness
		fsync, complete bool
	}{
		"all synced":                 {nil, SyncedTopics{Default: true}, metadata.LogCompletenessSynced, true, true},
		"nothing stored":             {nil, SyncedTopics{}, metadata.LogCompletenessSynced, false, false},
		"still cache":                {durability("cache"), only(true, "a"), metadata.LogCompletenessSynced, true, false},
		"was cache, now default":     {nil, only(true, "a"), metadata.LogCompletenessSynced, false, false},
		"was cache, now fsync":       {durability("fsync"), only(true, "a"), metadata.LogCompletenessUnknown, true, false},
		"fsync of its own":           {durability("fsync"), only(false, "a"), metadata.LogCompletenessSynced, false, true},
		"changed on another replica": {nil, only(true, "b"), metadata.LogCompletenessSynced, true, true},
	} {
		c := newCluster(t, SyncedTopics{})
		c.create("a", x.own, 2, 1)
		c.create("b", durability("fsync"), 2, 3)
		got, complete := LimitRegistrationToSyncedTopics(c.im,
			metadata.RegisterBroker{Broker: metadata.Broker{ID: 1}, Completeness: metadata.LogCompletenessSynced}, x.stored)
		if got.Completeness != x.proof || got.Fsync != x.fsync || complete != x.complete {
			t.Errorf("%s: proof %d, fsync %t, complete %t", name, got.Completeness, got.Fsync, complete)
		}
	}
}
