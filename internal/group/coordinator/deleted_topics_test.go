package coordinator

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/uuid"
)

// The coordinator handles a deletion in the background, so clients may already be using a new topic
// of the same name.
func TestDelayedOffsetRemovalKeepsOffsetsOfRecreatedTopic(t *testing.T) {
	for name, retention := range map[string]time.Duration{"stored with the topic id": -1, "stored by name": time.Hour} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, fixtureOptions{durable: true})
			r.waitActive()
			begin := func(id string, topic uuid.UUID, offset int64) chan callResult {
				c, end := commit(offset), r.log().End()
				c.Retention, c.Offsets[0].TopicID = retention, topic
				result := r.begin(id, c)
				r.eventually("the commit is appended", func() bool { return r.log().End() > end })
				return result
			}
			finish := func(calls ...chan callResult) {
				r.sync()
				for _, call := range calls {
					if err := r.wait(call).err; err != nil {
						t.Fatal(err)
					}
				}
			}
			old, _ := r.im.Topic("t")
			finish(begin("idle", old.ID, 1), begin("committed", old.ID, 1), begin("committing", old.ID, 1))

			r.im = replicatest.Apply(t, r.im, r.set, metadata.DeleteTopic{ID: old.ID}).Image // unknown to the coordinator
			recreated := r.topic("t", 1, nil)
			finish(begin("committed", recreated, 2))
			inFlight := []chan callResult{begin("committing", recreated, 2), begin("late", old.ID, 1)}
			r.topicsDeleted([]*metadata.Topic{old})
			finish(inFlight...)

			r.eventually("the deleted topic's offset is removed", func() bool { r.sync(); return r.offset("idle") == -1 })
			for _, id := range []string{"committed", "committing"} {
				if got := r.offset(id); got != 2 {
					t.Errorf("group %s has the offset %d in the new topic, want 2", id, got)
				}
			}
			if !t.Failed() {
				r.eventually("the late offset is removed", func() bool { r.sync(); return r.offset("late") == -1 })
			}
		})
	}
}

// After a load, such an offset has no topic id that would hide it from a recreated topic.
func TestLoadedOffsetWithoutTopicIDIsRemovedWithItsTopic(t *testing.T) {
	r := newFixture(t, fixtureOptions{})
	old, _ := r.im.Topic("t")
	c := commit(1)
	c.Retention, c.Offsets[0].TopicID = time.Hour, old.ID
	if err := r.callWhenLoaded("g", c).err; err != nil {
		t.Fatal(err)
	}
	r.register()
	r.eventually("the offset is loaded", func() bool {
		var loaded bool
		err := r.WithGroup("g", func(g *group.Group) { o, ok := g.Offset("t", 0); loaded = ok && o.TopicID.IsZero() })
		return err == nil && loaded
	})
	r.apply(metadata.DeleteTopic{ID: old.ID})
	r.topic("t", 1, nil)
	r.eventually("the offset is removed", func() bool { return r.offset("g") == -1 })
}
