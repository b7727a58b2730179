package group

import (
	"errors"
	"testing"
	"time"
)

func TestDropOffsetsKeepsChangedOffsetsAndDeletesEmptyGroup(t *testing.T) {
	g := New("g", new(DefaultConfig()))
	decide := func(r Request) (err error) {
		d := g.Decide(ClockReading{Wall: 9}, 1, r)
		for _, record := range d.Records {
			g.Apply(record)
		}
		if d.Write != 0 {
			d = g.OnWriteCommitted(ClockReading{Wall: 9}, d.Write)
		}
		for _, reply := range d.Replies {
			err = errors.Join(err, reply.Err)
		}
		return err
	}
	must := func(r Request) {
		t.Helper()
		if err := decide(r); err != nil {
			t.Fatal(err)
		}
	}
	commit := func(topic string, offset int64) {
		must(&CommitRequest{Generation: -1, Retention: -1, Offsets: []OffsetToCommit{{Topic: topic, Offset: offset}}})
	}
	commit("a", 1)
	commit("b", 1)
	seen := g.Offsets()
	commit("b", 2)
	must(&DropOffsetsRequest{Offsets: seen})
	if left := g.Offsets(); len(left) != 1 || left[0].Topic != "b" {
		t.Fatalf("the offsets %+v are left, want only the one that has changed", left)
	}
	must(&DropOffsetsRequest{Offsets: g.Offsets()})
	if !g.IsRemovable() {
		t.Fatalf("the group without offsets is %s", g.State())
	}

	commit("a", 1)
	must(&JoinRequest{ProtocolType: "consumer", Protocols: []Protocol{{Name: "range"}}, SessionTimeout: time.Minute, MemberIDSuffix: "m"})
	if err := decide(&DropOffsetsRequest{Offsets: g.Offsets()}); !errors.Is(err, ErrNonEmpty) || len(g.Offsets()) != 1 {
		t.Errorf("with a member, got %v and the offsets %+v", err, g.Offsets())
	}
}
