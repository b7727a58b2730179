package consumer

import (
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/assignor"
	"github.com/karstlog/karst/group/codec"
)

// topics tracks what the members subscribe to, and the metadata of those topics.
type topics struct {
	lists map[string]*sharedList // the distinct subscriptions, by listKey
	names counts                 // by topic: the lists that have it
	known map[string]knownTopic  // the names that exist
	racks map[metadata.BrokerID]string
	hash  int64 // of known; it is stored with the group epoch, so a new coordinator notices changes

	fresh     bool   // names has not changed since the last refresh
	index     uint64 // of the image at the last refresh
	refreshed time.Duration
}

type sharedList struct {
	assignor.Subscription
	users int
}

type knownTopic struct {
	assignor.Topic
	source *metadata.Topic
	hash   int64
}

func newTopics() topics { return topics{lists: map[string]*sharedList{}, names: counts{}} }

func listKey(names []string) string { return string(codec.Writer{}.Strings(names)) }

// sorted sorts names in place and drops duplicates.
func sorted(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}

// subscribe derives a member's subscription from its names and matches, and reports whether it changed.
func (t *topics) subscribe(m *member) bool {
	d := &m.Data
	old, names := d.subscription, d.names
	if len(d.matched) > 0 {
		names = sorted(slices.Concat(names, d.matched))
	}
	if old != nil && slices.Equal(old.Topics, names) {
		return false
	}
	key := listKey(names)
	list := t.lists[key]
	if list == nil {
		list = &sharedList{Subscription: assignor.Subscription{Topics: names}}
		t.lists[key] = list
		t.count(names, 1)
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

func (t *topics) release(s *assignor.Subscription) {
	key := listKey(s.Topics)
	if t.lists[key].users--; t.lists[key].users == 0 {
		delete(t.lists, key)
		t.count(s.Topics, -1)
	}
}

func (t *topics) count(names []string, n int) {
	before := len(t.names)
	for _, name := range names {
		t.names.add(name, n)
	}
	t.fresh = t.fresh && len(t.names) == before
}

// refreshPause, per subscribed topic, bounds the time spent on refreshes. Every transaction makes a new image.
const refreshPause = 50 * time.Microsecond

// refresh looks the topics up and reports whether their hash changed.
func (t *topics) refresh(now group.Now, im *metadata.Image) bool {
	if t.fresh && (im.Index() == t.index || now.Mono-t.refreshed < time.Duration(len(t.names))*refreshPause) {
		return false
	}
	racks := map[metadata.BrokerID]string{}
	for _, b := range im.Brokers() {
		racks[b.ID] = b.Rack
	}
	cache, before := t.known, t.hash
	if !maps.Equal(racks, t.racks) {
		cache = nil
	}
	t.fresh, t.index, t.refreshed, t.racks = true, im.Index(), now.Mono, racks
	t.known, t.hash = make(map[string]knownTopic, len(cache)), 0
	for name := range t.names {
		if source, ok := im.Topic(name); ok {
			k := cache[name]
			if k.source != source {
				k = t.describe(source)
			}
			t.known[name] = k
			t.hash += k.hash
		}
	}
	return t.hash != before
}

func (t *topics) describe(source *metadata.Topic) knownTopic {
	out := assignor.Topic{Name: source.Name, ID: source.ID, Racks: make([][]string, len(source.Partitions))}
	w := codec.Writer{}.UUID(source.ID)
	for i := range source.Partitions {
		var racks []string
		for _, id := range source.Partitions[i].Replicas {
			if rack := t.racks[id]; rack != "" {
				racks = append(racks, rack)
			}
		}
		out.Racks[i] = sorted(racks)
		w = w.Strings(out.Racks[i])
	}
	h := fnv.New64a()
	h.Write(w)
	return knownTopic{Topic: out, source: source, hash: int64(h.Sum64())}
}

func (t *topics) snapshot() []assignor.Topic {
	out := make([]assignor.Topic, 0, len(t.known))
	for _, k := range t.known {
		out = append(out, k.Topic)
	}
	return out
}

// Subscriptions implements group.Membership.
func (g *Group) Subscriptions() []string { return slices.Sorted(maps.Keys(g.topics.names)) }

// Subscribed implements group.Membership.
func (g *Group) Subscribed(topic string) bool { return g.topics.names[topic] > 0 }
