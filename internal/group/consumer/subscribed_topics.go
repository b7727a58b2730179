package consumer

import (
	"hash/fnv"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/assignor"
	"github.com/karstlog/karst/internal/group/codec"
)

// subscribedTopics tracks what the members subscribe to, and the metadata of those topics.
type subscribedTopics struct {
	lists   group.SmallMap[string, *sharedSubscription] // the distinct subscriptions, by listKey
	names   nameCounts                                  // the number of subscriptions that contain each topic
	known   []knownTopic                                // the subscribed topics that exist
	brokers []*metadata.Broker                          // the brokers whose racks are recorded in known
	hash    int64                                       // of known; stored with the group epoch to detect changes on load

	fresh     bool   // names has not changed since the last refresh
	index     uint64 // of the image at the last refresh
	refreshed time.Duration
}

type sharedSubscription struct {
	assignor.Subscription
	users int
}

type knownTopic struct {
	assignor.Topic
	source *metadata.Topic
	hash   int64
}

func listKey(names []string) string { return string(codec.Writer{}.Strings(names)) }

// sortedUnique sorts names in place and drops duplicates.
func sortedUnique(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}

// subscribe derives a member's subscription from its names and matches, and reports whether it changed.
func (t *subscribedTopics) subscribe(m *member) bool {
	d := &m.Data
	old, names := d.subscription, d.names
	if len(d.matched) > 0 {
		names = sortedUnique(slices.Concat(names, d.matched))
	}
	if old != nil && slices.Equal(old.Topics, names) {
		return false
	}
	key := listKey(names)
	list := t.lists.Get(key)
	if list == nil {
		list = &sharedSubscription{Topics: names}
		t.lists.Set(key, list)
		t.countSubscribers(names, 1)
	}
	list.users++
	d.subscription = &list.Subscription
	if len(d.matched) == 0 {
		d.names = list.Topics
	}
	if old == nil {
		return len(names) > 0
	}
	t.release(old)
	return true
}

func (t *subscribedTopics) release(s *assignor.Subscription) {
	key := listKey(s.Topics)
	list := t.lists.Get(key)
	if list.users--; list.users == 0 {
		t.lists.Delete(key)
		t.countSubscribers(s.Topics, -1)
	}
}

func (t *subscribedTopics) countSubscribers(names []string, n int) {
	before := t.names.Len()
	for _, name := range names {
		t.names.add(name, n)
	}
	t.fresh = t.fresh && t.names.Len() == before
}

// refreshIntervalPerTopic, multiplied by the number of subscribed topics, is the minimum interval
// between two lookups of the topics' metadata. It limits the time spent on lookups, since every
// transaction creates a new metadata image.
const refreshIntervalPerTopic = 50 * time.Microsecond

// refresh looks the topics up and reports whether their hash changed.
func (t *subscribedTopics) refresh(now group.ClockReading, im *metadata.Image) bool {
	if t.fresh && (im.Index() == t.index || now.Mono-t.refreshed < time.Duration(t.names.Len())*refreshIntervalPerTopic) {
		return false
	}
	sameRack := func(a, b *metadata.Broker) bool { return a.ID == b.ID && a.Rack == b.Rack }
	cache, before := map[string]knownTopic{}, t.hash
	if slices.EqualFunc(t.brokers, im.Brokers(), sameRack) {
		for _, k := range t.known {
			cache[k.Name] = k
		}
	}
	t.fresh, t.index, t.refreshed, t.brokers = true, im.Index(), now.Mono, im.Brokers()
	t.known, t.hash = make([]knownTopic, 0, t.names.Len()), 0
	for name := range t.names.All() {
		if source, ok := im.Topic(name); ok {
			k := cache[name]
			if k.source != source {
				k = newKnownTopic(im, source)
			}
			t.known = append(t.known, k)
			t.hash += k.hash
		}
	}
	return t.hash != before
}

// noRacks is the shared, read-only list of racks for the topics of a cluster without racks.
var noRacks [256][]string

func newKnownTopic(im *metadata.Image, source *metadata.Topic) knownTopic {
	out := assignor.Topic{Name: source.Name, ID: source.ID, Racks: make([][]string, len(source.Partitions))}
	w, racked := codec.Writer{}.UUID(source.ID), false
	for i := range source.Partitions {
		var racks []string
		for _, id := range source.Partitions[i].Replicas {
			if b, ok := im.Broker(id); ok && b.Rack != "" {
				racks, racked = append(racks, b.Rack), true
			}
		}
		out.Racks[i] = sortedUnique(racks)
		w = w.Strings(out.Racks[i])
	}
	if !racked && len(out.Racks) <= len(noRacks) {
		out.Racks = noRacks[:len(out.Racks)]
	}
	h := fnv.New64a()
	h.Write(w)
	return knownTopic{Topic: out, source: source, hash: int64(h.Sum64())}
}

func (t *subscribedTopics) snapshot() []assignor.Topic {
	out := make([]assignor.Topic, 0, len(t.known))
	for _, k := range t.known {
		out = append(out, k.Topic)
	}
	return out
}

// Subscriptions implements group.Membership.
func (g *Group) Subscriptions() []string { return sortedUnique(g.topics.names.Keys()) }

// Subscribed implements group.Membership.
func (g *Group) Subscribed(topic string) bool { return g.topics.names.Get(topic) > 0 }
