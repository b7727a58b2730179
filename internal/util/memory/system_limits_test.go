package memory

import (
	"testing"
	"testing/fstest"
)

func TestContainerLimitReadsOwnCgroup(t *testing.T) {
	for want, files := range map[int64]map[string]string{
		0:   {"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "max\n"},
		100: {"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "100\n"},
		200: {"proc/self/cgroup": "0::/a/karst.service\n", "sys/fs/cgroup/a/karst.service/memory.max": "200\n"},
		300: {
			"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/memory.max": "900\n",
			"sys/fs/cgroup/a/memory.max": "300\n",
		},
		400: {"proc/self/cgroup": "4:memory:/a\n0::/\n", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "400\n"},
		500: {"proc/self/cgroup": "4:memory:/docker/1\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "500\n"},
	} {
		root := fstest.MapFS{}
		for name, text := range files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := ContainerLimit(root); got != want {
			t.Errorf("%v: limit %d, want %d", files, got, want)
		}
	}
}

func TestTotalIsMinOfMachineAndContainerLimit(t *testing.T) {
	const machine = "MemTotal:           4 kB\nMemFree:            1 kB\n"
	for _, c := range []struct {
		info, limit string
		want        int64
	}{{"", "", 0}, {machine, "max", 4096}, {machine, "1000", 1000}, {machine, "9000", 4096}, {"", "1000", 1000}} {
		root := fstest.MapFS{
			"proc/meminfo": {Data: []byte(c.info)}, "sys/fs/cgroup/memory.max": {Data: []byte(c.limit)},
		}
		if got := SystemTotal(root); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
