package ops

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPositionGrammar(t *testing.T) {
	for in, want := range map[string]Position{
		"start": {Kind: PositionAtStart}, "beginning": {Kind: PositionAtStart}, "end": {Kind: PositionAtEnd},
		"0": {Kind: PositionAtOffset}, "17": {Kind: PositionAtOffset, N: 17},
		"-10": {Kind: positionBeforeEnd, N: 10}, "+5": {Kind: PositionAfterStart, N: 5}, "@-2h": {Kind: positionAtTime, time: "-2h"},
		"@2026-01-01":        {Kind: positionAtTime, time: "2026-01-01"},
		"@2026-01-01T00:00Z": {Kind: positionAtTime, time: "2026-01-01T00:00Z"},
		"-2h":                {Kind: positionAtTime, time: "-2h"},
		"-1.5 min":           {Kind: positionAtTime, time: "-1.5 min"},
		"now":                {Kind: positionAtTime, time: "now"},
		"2026-01-01":         {Kind: positionAtTime, time: "2026-01-01"},
		"2026-01-01 14:00":   {Kind: positionAtTime, time: "2026-01-01 14:00"},
		"20260101":           {Kind: PositionAtOffset, N: 20260101},
		"0:17,3:9":           {Kind: PositionPerPartition, partitions: map[int32]int64{0: 17, 3: 9}},
	} {
		got, err := ParsePosition(in)
		if err != nil {
			t.Errorf("%s: %v", in, err)
		}
		if d := cmp.Diff(want, got, cmp.AllowUnexported(Position{})); d != "" {
			t.Errorf("%s: %s", in, d)
		}
	}
	for _, in := range []string{
		"", "x", "--1", "+-1", "1:", ":1", "1:x", "-1:5", "1:-5", "@", "@x", "1.5", "-1.5", "2h", "+2h", "-2k", "2026-02-30",
	} {
		if got, err := ParsePosition(in); err == nil {
			t.Errorf("%q: %+v", in, got)
		}
	}
}

func TestPositionsResolveToOffsets(t *testing.T) {
	logs := []LogRange{
		{TopicPartition: TopicPartition{"t", 0}, Start: 5, End: 20}, {TopicPartition: TopicPartition{"t", 1}, Start: 0, End: 3},
	}
	c := Client{}
	for in, want := range map[string][]int64{"start": {5, 0}, "end": {20, 3}, "7": {7, 7}, "-10": {10, 0}, "+2": {7, 2}, "1:2": {-1, 2}} {
		p, err := ParsePosition(in)
		if err != nil {
			t.Fatal(err)
		}
		got, err := c.ResolvePosition(t.Context(), p, logs)
		if err != nil {
			t.Errorf("%s: %v", in, err)
		}
		for i, w := range want {
			n, ok := got[logs[i].TopicPartition]
			if !ok {
				n = -1
			}
			if n != w {
				t.Errorf("%s: partition %d at %d, want %d", in, i, n, w)
			}
		}
	}
	p, _ := ParsePosition("9:1")
	if _, err := c.ResolvePosition(t.Context(), p, logs); err == nil {
		t.Error("a partition that does not exist was accepted")
	}
}
