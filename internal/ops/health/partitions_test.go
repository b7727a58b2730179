package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/private"
)

func TestFindingsGiveTheBrokersCountsAndSayWhenTheyAreOld(t *testing.T) {
	s := sound()
	s.Topics, s.Partitions = nil, private.Partitions{Total: 30, Leaderless: 1, UnderReplicated: 25}
	says := func(id, want string) {
		t.Helper()
		if got := texts(s, id); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%s: %q, want %q", id, got, want)
		}
	}
	says("under-replicated", "the cluster: 25 of 30")
	s.Controller = -1
	says("under-replicated", "as last known, 25 of 30")
	says("leaderless", "the present number is unknown")
	if s.Partitions.UnderReplicated = 1; len(texts(s, "under-replicated")) > 0 {
		t.Error("a leaderless partition has two findings")
	}
}
