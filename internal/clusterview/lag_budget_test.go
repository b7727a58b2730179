package clusterview

import (
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestLagBudgetPrioritizesLiveGroups(t *testing.T) {
	for _, c := range []struct {
		budget, idle int
		want         string
	}{
		{1000, 1000, "ABxyabc"},
		{1000, 40, "ABxyab"},
		{1000, 20, "ABxa"},
		{40, 1000, "ABxa"},
		{20, 1000, "AB"},
		{1, 1, "A"},
	} {
		entries := []budgetEntry{
			{id: "c", usedMs: 7},
			{id: "a", usedMs: 9},
			{id: "b", usedMs: 8},
			{id: "B", live: true, usedMs: 9},
			{id: "y", mayWarn: true, usedMs: 1},
			{id: "x", mayWarn: true, usedMs: 2},
			{id: "A", live: true},
		}
		for i := range entries {
			entries[i].cost = 10
		}
		got := ""
		for _, chosen := range allocateBudget(entries, c.budget, c.idle) {
			got += chosen.id
		}
		if got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestGroupWithSuccessorIsMarkedReplaced(t *testing.T) {
	const hour = 3_600_000
	ran := func(id string, firstMs int64) Group {
		a := kctlmsg.Activity{FirstMs: firstMs, LastMs: firstMs + hour, RanMs: hour, Joined: true}
		return Group{ID: id, Progress: kctlmsg.GroupProgress{Activity: a}}
	}
	groups := []Group{
		ran("cache-0a1b2c3d", hour), ran("cache-99e8d7c6", 2*hour+1000), ran("shop-1", hour), ran("shop-2", 2*hour),
	}
	markReplaced(groups)
	for i, g := range groups {
		if g.Progress.Replaced != (i == 0) {
			t.Errorf("%s is replaced: %t", g.ID, g.Progress.Replaced)
		}
	}
}

func TestNewRecordsAreDetectedWithoutTimestamps(t *testing.T) {
	var a absenceTracker
	var o observation
	for i, end := range []int64{5, 7, 9, 9} {
		o = observation{leftMs: 1, sample: sample{end: end}, Lag: end - 5}
		a.observe(&o, int64(100*(i+1)))
	}
	if o.ArrivalMs != 200 {
		t.Errorf("a record came at %d or later", o.ArrivalMs)
	}
}
