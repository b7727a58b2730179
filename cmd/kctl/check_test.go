package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// Nagios and NRPE read only the first line of stdout.
func TestCheckPrintsItsResultToStdout(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "x", 3)
	w.commit("g", "t", 0)
	notReady := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"ready":false}`))
	}))
	defer notReady.Close()
	dir := t.TempDir()
	must(t, "", "cluster", "certs", "k1", "--dir", dir)
	lag, down, ca := "check lag -b "+w.addr, testkit.ReserveAddr(t, "127.0.0.1"), dir+"/ca.pem"
	for _, c := range []struct {
		line       string
		status     int
		wantResult string
	}{
		{lag + " g --warn 4", exit.OK, `OK: .* \| lag=3;4;`},
		{lag + " g --warn 1", checkcmd.ExitWarning, `WARNING: .* \| lag=3;1;`},
		{lag + " g --crit 2", checkcmd.ExitCritical, `CRITICAL: .* \| lag=3;;2`},
		{lag + " missing", checkcmd.ExitUnknown, "UNKNOWN: group missing"},
		{lag, checkcmd.ExitUnknown, "UNKNOWN: missing group"},
		{lag + " g --nonsense", checkcmd.ExitUnknown, "UNKNOWN: .*--nonsense"},
		{lag + " g --warn many", checkcmd.ExitUnknown, "UNKNOWN: .*many"},
		{"check lag g --timeout 100ms -b " + down, checkcmd.ExitUnknown, "UNKNOWN: "},
		{"check nonsense", checkcmd.ExitUnknown, "UNKNOWN: .*nonsense"},
		{"check health --http-addr " + notReady.URL, checkcmd.ExitCritical, "CRITICAL: not ready"},
		{"check health --http-addr " + down, checkcmd.ExitCritical, "CRITICAL: no response"},
		{"check health --timeout soon --http-addr " + down, checkcmd.ExitUnknown, "UNKNOWN: .*soon"},
		{"check cert --warn 99999d " + ca, checkcmd.ExitWarning, `WARNING: .* \| days_left=`},
		{"check cert --crit 99999d " + ca, checkcmd.ExitCritical, `CRITICAL: .* \| days_left=`},
		{"check cert " + dir + "/missing", checkcmd.ExitUnknown, "UNKNOWN: .*missing"},
	} {
		stdout, stderr, status := execute(t, "", strings.Fields(c.line)...)
		if status != c.status || !regexp.MustCompile(`^`+c.wantResult+`.*\n$`).MatchString(stdout) ||
			strings.Contains(stderr, "error:") {
			t.Errorf("kctl %s: status %d, stdout %q, stderr %q", c.line, status, stdout, stderr)
		}
		if status == checkcmd.ExitCritical {
			_, command := commandOf(t, c.line)
			for _, flag := range regexp.MustCompile(` --?([a-z][a-z-]*)`).FindAllStringSubmatch(stderr, -1) {
				if cmdline.FindFlag(command.Flags, flag[1]) == nil {
					t.Errorf("kctl %s recommends a flag that it does not have: %s", c.line, stderr)
				}
			}
		}
	}

	stdout, stderr, status := execute(t, "", strings.Fields(lag+" g --crit 2 -o json")...)
	var got struct{ Status, Message string }
	if err := json.Unmarshal([]byte(stdout), &got); err != nil || status != checkcmd.ExitCritical ||
		got.Status != "CRITICAL" || stderr != "error: "+got.Message+"\n" {
		t.Errorf("with -o json: status %d, stdout %q, stderr %q, %v", status, stdout, stderr, err)
	}
}
