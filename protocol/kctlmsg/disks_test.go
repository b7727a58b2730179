package kctlmsg

import (
	"fmt"
	"testing"
)

func TestSharedFileSystemIsCountedOnce(t *testing.T) {
	dir := func(path, device string, total, usable int64) LogDir {
		return LogDir{Path: path, Device: device, Total: total, Usable: usable}
	}
	for want, dirs := range map[string][]LogDir{
		"[{[a c] 1000 300} {[b] 1000 500}]": {dir("a", "1", 1000, 500), dir("b", "2", 1000, 500), dir("c", "1", 1000, 300)},
		"[{[a b] 1000 495}]":                {dir("a", "", 1000, 500), dir("b", "", 1000, 495)},
		"[{[a] 1000 30} {[b] 1000 950}]":    {dir("a", "", 1000, 30), dir("b", "", 1000, 950)},
		"[{[a] 1000 500} {[b] 999 500}]":    {dir("a", "", 1000, 500), dir("b", "", 999, 500)},
		"[]":                                {dir("a", "1", -1, -1), {Path: "b", Total: 9, Usable: 9, Error: "offline"}},
	} {
		if got := fmt.Sprint(GroupDirsByDisk(dirs)); got != want {
			t.Errorf("%+v: %s, want %s", dirs, got, want)
		}
	}
}
