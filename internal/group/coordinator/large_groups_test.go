package coordinator

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/consumer"
	"github.com/karstlog/karst/protocol/batch"
)

func wideCommit(topic string, from, n int32) *group.CommitRequest {
	c := &group.CommitRequest{Generation: -1, Retention: -1}
	for p := range n {
		c.Offsets = append(c.Offsets, group.OffsetToCommit{Topic: topic, Partition: from + p, Offset: 7})
	}
	return c
}

func (r *fixture) offsetCount(id string) (n int) {
	r.waitActive()
	if err := r.WithGroup(id, func(g *group.Group) { n = len(g.Offsets()) }); err != nil {
		r.t.Fatal(err)
	}
	return n
}

func TestLargeGroupsAreStoredAndLoaded(t *testing.T) {
	r := newFixture(t, fixtureOptions{})
	classic := join("")
	classic.Protocols[0].Metadata = make([]byte, 2<<20)
	r.stable("classic", classic)
	modern := consumerJoin("m", "t")
	beat := modern.(*group.MembershipRequest).Body.(*consumer.HeartbeatRequest)
	for i := range 6000 {
		beat.Topics = append(beat.Topics, fmt.Sprintf("%0200d", i))
	}
	wide := wideCommit(strings.Repeat("t", 100), 0, 14_000)
	if err := errors.Join(r.callWhenLoaded("consumer", modern).err, r.callWhenLoaded("wide", wide).err); err != nil {
		t.Fatal(err)
	}
	r.register()
	if n := r.offsetCount("wide"); n != 14_000 {
		t.Errorf("%d offsets are loaded", n)
	}
	for _, id := range []string{"classic", "consumer"} {
		if _, members := r.state(id); members != 1 {
			t.Errorf("%s is loaded with %d members", id, members)
		}
	}
}

func TestOffsetDeletionCanSpanSeveralBatches(t *testing.T) {
	for name, remove := range map[string]func(*fixture){
		"with the group": func(r *fixture) {
			if err := r.callWhenLoaded("g", &group.DeleteRequest{}).err; err != nil || r.offsetCount("g") > 0 {
				r.t.Fatalf("%v, with %d offsets left", err, r.offsetCount("g"))
			}
		},
		"with the topic": func(r *fixture) { r.topicsDeleted([]*metadata.Topic{{Name: "other"}, {Name: "t"}}) },
		"by age": func(r *fixture) {
			r.wall.Add(2 * time.Hour.Milliseconds())
			(*r.shards.Load())[0].expireOffsets(r.t.Context())
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, fixtureOptions{configs: map[string]string{"max.message.bytes": "2000"}})
			for i := range int32(50) {
				if err := r.callWhenLoaded("g", wideCommit("t", 10*i, 10)).err; err != nil {
					t.Fatal(err)
				}
			}
			remove(r)
			r.eventually("the offsets are gone", func() bool { return r.offsetCount("g") == 0 })
			r.register()
			if n := r.offsetCount("g"); n > 0 {
				t.Errorf("%d offsets are loaded again", n)
			}
		})
	}
}

func TestOversizedWriteIsReportedForItsGroupUntilLimitIsLifted(t *testing.T) {
	r := newFixture(t, fixtureOptions{configs: map[string]string{"max.message.bytes": "2000"}})
	if err := r.callWhenLoaded("sink", wideCommit("t", 0, 100)).err; !errors.As(err, new(*batch.TooLargeError)) {
		t.Fatal(err)
	}
	if err := r.callWhenLoaded("sink", commit(1)).err; err != nil {
		t.Fatal(err)
	}
	if f := r.failures.Failures(); len(f) != 1 || f[0].Group != "sink" || !strings.Contains(f[0].Subject(), "sink") {
		t.Fatalf("reported: %+v", f)
	}
	r.apply(metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: OffsetsTopic}, Delete: []string{"max.message.bytes"},
	})
	if err := r.callWhenLoaded("sink", wideCommit("t", 0, 100)).err; err != nil || len(r.failures.Failures()) > 0 {
		t.Errorf("%v; reported: %+v", err, r.failures.Failures())
	}
}
