package configload

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	askKafka = flag.Bool("kafka", false, "generate configurations, and ask the Kafka in KAFKA_JARS about them")
	update   = flag.Bool("update", false, "with -kafka, write "+recording)
)

const (
	recording           = "testdata/kafka-4.4.jsonl"
	generated, recorded = 3000, 210
)

func orFail[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// Kafka's results come from the wrapper of its image and from its class KafkaConfig.
//
// Kafka's file and variables have the same meaning in Karst, or startup reports the difference.
func TestConfigurationsAreInterpretedAsInKafka(t *testing.T) {
	page := string(orFail(os.ReadFile("../../../docs/compatibility.md"))(t))
	counts := map[string]int{}
	for _, c := range kafkaResults(t) {
		difference, listedAs := c.compare()
		counts[listedAs]++
		if difference != "" && (listedAs == "" || !strings.Contains(page, listedAs)) {
			t.Errorf("%s (%s)\nfile %q\nvariables %q", difference, listedAs, c.File, c.Env)
		}
	}
	for oddity := range oddities {
		if counts[oddity] == 0 {
			t.Errorf("no configuration shows that Kafka %s", oddity)
		}
	}
	t.Log(counts)
}

// compare returns how a new broker differs from Kafka, and the phrase under which the manual must
// list that. The phrase is empty for a different value that startup does not report.
func (c configuration) compare() (difference, listedAs string) {
	o := Options{File: "f", ReadFile: files(map[string]string{"f": c.File}), KafkaCompat: true, host: testHost()}
	for name, value := range c.complete().Env {
		o.Environ = append(o.Environ, name+"="+value)
	}
	l, err := Load(o)
	switch {
	case err != nil && c.Rejection != "":
		return "", ""
	case err != nil:
		return c.classifyRejection("only Karst refuses: " + err.Error())
	case c.Rejection != "":
		return c.classifyRejection("only Kafka refuses: " + c.Rejection)
	}
	for name, want := range c.Values {
		if got := inEffect(l, name); got != want {
			difference += fmt.Sprintf("%s is %q, but in Kafka %q; ", name, got, want)
		}
	}
	if difference == "" || !strings.Contains(fmt.Sprint(l.Warnings), c.Odd+": ") {
		return difference, ""
	}
	return difference, c.Oddity
}

// rejections are the checks that only Kafka or only Karst makes, by their phrase in the manual.
var rejections = map[string]*regexp.Regexp{
	"rejects some timeouts and intervals": regexp.MustCompile(`^only Kafka refuses: (group\.\S+\.ms must be|` +
		`requirement failed: (replica|connection)\.\S+ should always be)`),
	"rejects `log.cleaner.threads=0`": regexp.MustCompile(`^only Kafka refuses: (/ by zero|` +
		`requirement failed: log.cleaner.dedupe|Unknown compression type id)`),
	"accepts some values with which it cannot work": regexp.MustCompile(`^only Karst refuses: (\S+: Karst treats this 0 as|` +
		`.* default.replication.factor: Value must|group.min.session.timeout.ms is larger|remote.log.storage.system).*$`),
}

func (c configuration) classifyRejection(rejection string) (difference, listedAs string) {
	for words, pattern := range rejections {
		if pattern.MatchString(rejection) {
			return rejection, words
		}
	}
	return rejection, c.Oddity
}

func kafkaResults(t *testing.T) (all []configuration) {
	must := func(err error) { orFail(0, err)(t) }
	if !*askKafka {
		for line := range bytes.Lines(orFail(os.ReadFile(recording))(t)) {
			all = append(all, configuration{})
			must(json.Unmarshal(line, &all[len(all)-1]))
		}
		return all
	}
	for seed := range generated {
		all = append(all, generate(seed).complete())
	}
	cases := filepath.Join(t.TempDir(), "cases.json")
	must(os.WriteFile(cases, orFail(json.Marshal(all))(t), 0o600))
	java := exec.CommandContext(t.Context(), "java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
		"-Dfile.encoding=UTF-8", "-cp", os.Getenv("KAFKA_JARS")+"/*", "testdata/EvaluateConfigs.java", filepath.Dir(cases))
	java.Stderr = t.Output()
	must(java.Run())
	must(json.Unmarshal(orFail(os.ReadFile(cases))(t), &all))
	if *update {
		var lines []byte
		for seed, c := range all[:recorded] {
			c.Env = generate(seed).Env
			lines = append(append(lines, orFail(json.Marshal(c))(t)...), '\n')
		}
		must(os.WriteFile(recording, lines, 0o644))
	}
	return all
}
