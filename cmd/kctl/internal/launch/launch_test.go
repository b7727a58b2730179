package launch

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/node/settings"
)

// What the broker logs, and how it is written, is as karst.log.level and karst.log.format say.
func TestLogOfServe(t *testing.T) {
	for _, x := range []struct {
		level, format string
		terminal      bool
		want          string
	}{
		{"warn", "text", false, "level=WARN msg=b"},
		{"warn", "text", true, "level=WARN msg=b"},
		{"warn", "json", true, `"level":"WARN","msg":"b"}`},
		{"warn", "auto", true, "level=WARN msg=b"},
		{"warn", "auto", false, `"level":"WARN","msg":"b"}`},
		{"info", "text", false, "level=INFO msg=a"},
	} {
		b, _, err := config.ParseBroker(map[string]string{"karst.log.level": x.level, "karst.log.format": x.format})
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		log, level := newLogger(&ui.Session{Stderr: &out, ErrTTY: x.terminal}, &settings.Loaded{Broker: b})
		log.Info("a")
		log.Warn("b")
		if lines := strings.Split(out.String(), "\n"); !strings.Contains(lines[0], x.want) {
			t.Errorf("%+v: %s", x, lines)
		}
		if fmt.Sprint(level.Level()) != strings.ToUpper(x.level) {
			t.Errorf("%+v: level %s", x, level)
		}
		level.Set(slog.LevelError)
		out.Reset()
		log.Warn("c")
		if out.Len() > 0 {
			t.Errorf("%+v: at level ERROR: %s", x, out.String())
		}
	}
}

func TestMemoryLimitOfTheOwnControlGroupIsFound(t *testing.T) {
	for want, files := range map[int64]map[string]string{
		0:   {"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "max\n"},
		100: {"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "100\n"},
		200: {"proc/self/cgroup": "0::/a/karst.service\n", "sys/fs/cgroup/a/karst.service/memory.max": "200\n"},
		300: {"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/memory.max": "900\n", "sys/fs/cgroup/a/memory.max": "300\n"},
		400: {"proc/self/cgroup": "4:memory:/a\n0::/\n", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "400\n"},
		500: {"proc/self/cgroup": "4:memory:/docker/1\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "500\n"},
	} {
		root := fstest.MapFS{}
		for name, text := range files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := containerLimit(root); got != want {
			t.Errorf("%v: limit %d, want %d", files, got, want)
		}
	}
}

func TestBannerNamesTheProgramAsItWasStarted(t *testing.T) {
	for argv0, want := range map[string]string{
		"kctl": "kctl", "./bin/kctl": "./bin/kctl", "/my tools/kctl": "'/my tools/kctl'", "bin/kafka-server-start.sh": "/usr/bin/kctl",
	} {
		if got := typedName(argv0, func() (string, error) { return "/usr/bin/kctl", nil }); got != want {
			t.Errorf("%s: %s, want %s", argv0, got, want)
		}
	}
}
