package launch

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
)

// karst.log.level and karst.log.format determine what the broker logs, and in which format.
func TestLoggerHonoursLevelAndFormat(t *testing.T) {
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
		log, level := newLogger(&ui.Session{Stderr: &out, ErrTTY: x.terminal}, &configload.LoadedConfig{Broker: b})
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

func TestBannerNamesTheProgramAsItWasStarted(t *testing.T) {
	for argv0, want := range map[string]string{
		"kctl": "kctl", "./bin/kctl": "./bin/kctl", "/my tools/kctl": "'/my tools/kctl'", "bin/kafka-server-start.sh": "/usr/bin/kctl",
	} {
		if got := programName(argv0, func() (string, error) { return "/usr/bin/kctl", nil }); got != want {
			t.Errorf("%s: %s, want %s", argv0, got, want)
		}
	}
}
