package life

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/test/internal/proc"
)

// cause is a fault or a step that explains alarms: ERROR lines, critical findings and alerts. It is
// the pattern of those that it explains. Nothing explains an alarm that records were lost.
type cause *regexp.Regexp

func causing(alarms ...string) cause { return regexp.MustCompile(strings.Join(alarms, "|")) }

const failedMirror = "finding mirror-failed|mirrored partition has failed|alert KarstMirror(Failed|LagUnknown)"

var (
	brokerAway = causing(
		"finding (broker-down|no-controller|leaderless|under-min-isr|background-failing|mirror-source-down):",
		"finding metadata-lag:", // doctor still reaches a broker that is cut off from the others
		"finding (broker-impaired|leader-cut-off):", "alert Karst(Broker|Link)Impaired",
		"alert Karst(BrokerDown|BrokerNotReady|NoController|Partitions|ISRFlapping|TransactionStuck)",
		"alert KarstMirror(SourceDown|MissedRecords)", failedMirror)
	diskFull = causing("no space left", "finding (dir-full|disk-filling|broker-impaired)",
		"alert Karst(DiskFull|DiskFillingUp|WritesFailing|AuditLogFailing|BrokerImpaired)")
	diskFills  = causing("alert KarstDiskFillingUp")
	storeFails = causing("archived segments are halted", "cannot read archived records", "finding store-halted",
		"alert Karst(Uploads|Backup|Archive|Sweep|StoreHalted)")
	objectLost = causing("cannot read archived records", "finding (archive-lost|backup-damaged)",
		"alert Karst(ArchiveLost|ArchiveUnreadable|Backup)")
	deletion  = causing("alert KarstMirror(TopicUncopied|MissedRecords)", failedMirror)
	switching = causing("alert KarstMirror", failedMirror)
)

// afterglow is how long a cause explains alarms after the sites are healthy again.
const afterglow = 15 * time.Second

type explanation struct {
	cause    cause
	from, to time.Time // to is zero while it lasts
}

// watch holds the product to claims 4 and 5.
type watch struct {
	explanations []explanation
	borne        []string           // findings that have been reported because they never go
	prometheus   string             // its URL; empty without one
	alertsRead   time.Time          // when it was last asked
	counters     map[string]float64 // by process and metric
	backups      map[string]bool    // that the store had after the last round
	young        map[string]float64 // the largest figures of the brokers after the set-up
}

func (w *world) explain(causes ...cause) {
	for _, c := range causes {
		w.explanations = append(w.explanations, explanation{cause: c, from: time.Now()})
	}
}

// explainDeletion also explains the alerts that a mirror raises while it holds a deletion back.
func (w *world) explainDeletion() {
	w.explain(deletion)
	until := time.Now().Add(patience + 2*w.mirrorDelay)
	w.explanations = append(w.explanations, explanation{causing("alert KarstMirror.*Pending"), time.Now(), until})
}

// closeExplanations follows the end of the faults. A site that is lost goes on explaining, and so
// does a fault until the mirror has caught up: it may yet find that it has missed a tombstone.
func (w *world) closeExplanations() {
	for i, e := range w.explanations {
		if e.to.IsZero() {
			w.explanations[i].to = time.Now().Add(afterglow)
		}
	}
	if w.other.lost {
		w.explain(brokerAway)
	} else if w.healed.After(w.caughtUp) {
		w.explain(causing(failedMirror))
	}
}

func (w *world) judgeAlarm(where string, at time.Time, alarm string) {
	w.tally.add("judged", "alarms", 1)
	for _, e := range w.explanations {
		if !at.Before(e.from) && (e.to.IsZero() || at.Before(e.to)) && (*regexp.Regexp)(e.cause).MatchString(alarm) {
			return
		}
	}
	w.refute(explained, where+", at "+at.UTC().Format(time.TimeOnly), alarm)
}

// judgeErrors reads what the brokers have logged since the last time.
func (w *world) judgeErrors() {
	for _, b := range w.brokers() {
		text := b.Log()
		text = text[:strings.LastIndexByte(text, '\n')+1]
		for line := range strings.Lines(text[b.logRead:]) {
			var entry struct {
				Time       time.Time
				Level, Msg string
			}
			if strings.HasPrefix(line, "panic:") || strings.HasPrefix(line, "fatal error:") {
				w.refute(explained, b.String(), line)
			} else if json.Unmarshal([]byte(line), &entry) == nil && entry.Level == "ERROR" {
				_, details, _ := strings.Cut(strings.TrimSpace(line), `"msg":`)
				w.judgeAlarm(b.String(), entry.Time, "the error "+details)
			}
		}
		b.logRead = len(text)
	}
}

// ruleTimes finds the durations of alerting rules: how long they wait, and how far they look back.
var ruleTimes = regexp.MustCompile(`(for: |\[|:)(\d+[smhd])\b`)

// shorten makes a rule's minute last two seconds.
func shorten(rules string) string {
	rules = strings.ReplaceAll(rules, "* 3600", "* 120")
	return ruleTimes.ReplaceAllStringFunc(rules, func(found string) string {
		m := ruleTimes.FindStringSubmatch(found)
		d, _ := time.ParseDuration(strings.Replace(m[2], "1d", "24h", 1))
		return fmt.Sprintf("%s%ds", m[1], max(6, int(d.Seconds()/30)))
	})
}

// startPrometheus evaluates the shipped alerts, if PROMETHEUS or the PATH has the program.
func (w *world) startPrometheus() {
	program := os.Getenv("PROMETHEUS")
	if program == "" {
		program, _ = exec.LookPath("prometheus")
	}
	if program == "" {
		w.tally.add("left out without Prometheus", "alerts", 1)
		return
	}
	in := func(name string) string { return filepath.Join(w.dir, name) }
	w.check(os.WriteFile(in("rules.yml"), []byte(shorten(w.run(nil, "metrics", "rules").out)), 0o600))
	config := "global: {scrape_interval: 3s, evaluation_interval: 3s}\nrule_files: [rules.yml]\nscrape_configs:\n"
	for _, s := range []*site{w.main, w.standby} {
		config += fmt.Sprintf("- {job_name: %s, scheme: https, tls_config: {ca_file: %q},"+
			" file_sd_configs: [{files: [%[1]s.json], refresh_interval: 3s}]}\n", s.name, w.certs(s)+"/ca.pem")
	}
	w.check(os.WriteFile(in("prometheus.yml"), []byte(config), 0o600))
	w.listTargets()
	address := proc.FreeAddrs(w.t)[0]
	cmd := exec.Command(program, "--config.file", in("prometheus.yml"), "--storage.tsdb.path", in("prometheus"),
		"--web.listen-address", address)
	cmd.Env = w.environment()
	w.check(cmd.Start())
	w.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	w.prometheus, w.alertsRead = "http://"+address, time.Now()
}

func (w *world) listTargets() {
	for _, s := range []*site{w.main, w.standby} {
		var targets []string
		for _, b := range s.brokers {
			targets = append(targets, strconv.Quote(strings.TrimPrefix(b.HTTP, "https://")))
		}
		list := fmt.Sprintf(`[{"targets": [%s]}]`, strings.Join(targets, ", "))
		w.check(os.WriteFile(filepath.Join(w.dir, s.name+".json"), []byte(list), 0o600))
	}
}

// excusesFinding reports whether an alert only repeats a warning of doctor, which is no alarm, or a
// critical finding from the time of some fault. examine judges which fault explains which finding.
// The alert cannot be held to that: shorten does not shorten the pause between two examinations.
func (w *world) excusesFinding(alert map[string]string, at time.Time) bool {
	const pause = time.Minute
	recent := slices.ContainsFunc(w.explanations, func(e explanation) bool {
		return !at.Before(e.from) && (e.to.IsZero() || at.Before(e.to.Add(pause)))
	})
	name := alert["alertname"]
	return name == "KarstFinding" && alert["severity"] == "warning" || strings.HasPrefix(name, "KarstFinding") && recent
}

// judgeAlerts judges each alert by the time at which it began to fire.
func (w *world) judgeAlerts() {
	if w.prometheus == "" {
		return
	}
	w.listTargets()
	var answer struct {
		Data struct {
			Result []struct {
				Metric map[string]string
				Values [][2]json.Number
			}
		}
	}
	const interval = 3 * time.Second
	query := fmt.Sprintf(`ALERTS{alertstate="firing"}[%ds]`, int((time.Since(w.alertsRead) + 4*interval).Seconds()))
	since := w.alertsRead.Add(-interval)
	w.alertsRead = time.Now()
	w.until(explained, func() error {
		return w.call(w.t.Context(), w.prometheus+"/api/v1/query?query="+url.QueryEscape(query), nil, &answer)
	})
	for _, series := range answer.Data.Result {
		var last time.Time
		for sample := range slices.Values(series.Values) {
			unix, _ := sample[0].Float64()
			at := time.UnixMilli(int64(unix * 1000))
			if at.After(since) && at.Sub(last) > 3*interval && !w.excusesFinding(series.Metric, at) {
				w.judgeAlarm(fmt.Sprint(series.Metric), at, "the alert "+series.Metric["alertname"])
			}
			last = at
		}
	}
}
