package placement

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestLogsAreSpreadOverDisks(t *testing.T) {
	for name, c := range map[string]struct {
		second   kctlmsg.LogDir
		cordoned []string
		logs     int
		moves    int
	}{
		"empty":              {kctlmsg.LogDir{Total: 100, Usable: 99}, nil, 8, 4},
		"small":              {kctlmsg.LogDir{Total: 20, Usable: 20}, nil, 8, 1},
		"nearly full":        {kctlmsg.LogDir{Total: 100, Usable: 25}, nil, 8, 0},
		"cordoned":           {kctlmsg.LogDir{Total: 100, Usable: 99}, []string{"/b"}, 8, 0},
		"offline":            {kctlmsg.LogDir{Total: 100, Usable: 99, Error: "EIO"}, nil, 8, 0},
		"one log, same size": {kctlmsg.LogDir{Total: 100, Usable: 99}, nil, 1, 0},
		"one log, larger":    {kctlmsg.LogDir{Total: 400, Usable: 399}, nil, 1, 1},
	} {
		c.second.Path = "/b"
		logs := slices.Repeat([]ReplicaLog{{Dir: "/a", Bytes: 96 / int64(c.logs)}}, c.logs)
		moved := SpreadOverDisks([]kctlmsg.LogDir{{Path: "/a", Total: 100, Usable: 4}, c.second}, c.cordoned, logs)
		if len(moved) != c.moves || slices.ContainsFunc(moved, func(l ReplicaLog) bool { return l.Dir != "/b" }) {
			t.Errorf("%s: want %d moves, got %v", name, c.moves, moved)
		}
	}
}
