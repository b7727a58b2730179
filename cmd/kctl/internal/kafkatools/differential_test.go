package kafkatools

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// These are differential tests of our tools against Kafka's own. Both get the same command line and
// the same broker, so that every difference is caused by the tools.

var (
	askKafka = flag.Bool("kafka", false, "ask Kafka's tools, from the jars in $KAFKA_JARS, and not their recording")
	update   = flag.Bool("update", false, "with -kafka: record the answers")
	every    = flag.Int("every", 30, "of the recorded lines that were generated, try one in so many")
)

const (
	recordingsDir   = "testdata/differential/"
	consumerTimeout = 5 * time.Second // for a consumer that may receive no record
)

// A toolResult is the exit status, the output and the effects of running a tool with one command
// line.
type toolResult struct {
	Line    string
	Status  int      `json:",omitempty"`
	Out     string   `json:",omitempty"`
	Changes []string `json:",omitempty"`
	Err     string   `json:",omitempty"` // not compared
	Waited  bool     `json:",omitempty"` // a consumer timed out
}

// A runner runs one of Kafka's tools, or one of ours.
type runner func(spec *toolSpec, args []string, stdin string) (status int, out, err string)

func runOurs(spec *toolSpec, args []string, stdin string) (int, string, string) {
	s, out, err := clitest.NewSession(stdin, nil)
	status := s.ReportError(FindTool(s, []string{spec.name}).Execute(context.Background(), s, args))
	return status, out.String(), err.String()
}

// startKafkasTools starts the JVM that serves all lines.
func startKafkasTools(t *testing.T) runner {
	cmd := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx1g",
		"-Xlog:disable", "-cp", os.Getenv("KAFKA_JARS")+"/*", recordingsDir+"Tools.java")
	cmd.Stderr = os.Stderr
	calls, results := json.NewEncoder(must(cmd.StdinPipe())), json.NewDecoder(must(cmd.StdoutPipe()))
	check(cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it is killed
	return func(spec *toolSpec, args []string, stdin string) (int, string, string) {
		var got struct {
			Status   int
			Out, Err []byte
		}
		check(calls.Encode(map[string]any{"Class": spec.class, "Args": args, "Stdin": stdin}))
		check(exit.Wrap(fmt.Sprint(spec.name, args), results.Decode(&got)))
		return got.Status, string(got.Out), string(got.Err)
	}
}

func (s *testCluster) runLine(run runner, spec *toolSpec, line string, wait time.Duration) toolResult {
	if s.broker == nil {
		s.start()
	}
	text := strings.NewReplacer("$B", "--bootstrap-server $ADDRESS", "$WAIT", fmt.Sprint(wait.Milliseconds())).
		Replace(spec.prefix + " " + line)
	args, stdin := []string{}, ""
	for word := range strings.FieldsSeq(strings.NewReplacer(s.placeholders...).Replace(text)) {
		if name, ok := strings.CutPrefix(word, "<"); ok {
			stdin = inputFiles[name]
		} else {
			args = append(args, word)
		}
	}
	a, began := toolResult{Line: line}, time.Now()
	a.Status, a.Out, a.Err = run(spec, args, stdin)
	a.Waited = strings.Contains(spec.prefix, "$WAIT") && time.Since(began) >= wait
	back := slices.Clone(s.placeholders)
	slices.Reverse(back)
	a.Out, a.Changes = strings.NewReplacer(back...).Replace(a.Out), s.changes()
	return a
}

// kafkaResults generates a tool's command lines, and runs them with Kafka's tool.
func (s *testCluster) kafkaResults(kafka runner, spec *toolSpec) (results []toolResult) {
	var help strings.Builder
	for _, line := range spec.varied {
		a := s.runLine(kafka, spec, line+" --help", consumerTimeout)
		help.WriteString(a.Out + a.Err)
	}
	if len(spec.varied) > 0 && !optionInHelp.MatchString(help.String()) {
		s.t.Fatalf("Kafka's help names no options:\n%s", &help)
	}
	var recording bytes.Buffer
	encoder := json.NewEncoder(&recording)
	encoder.SetEscapeHTML(false)
	for _, line := range spec.generate(help.String()) {
		a := s.runLine(kafka, spec, line, consumerTimeout)
		why := ""
		if a.Status != 0 {
			why, _, _ = strings.Cut(strings.TrimSpace(a.Err+a.Out), "\n")
			a.Out = ""
		}
		a.Err = fmt.Sprintf("%.100s", why)
		check(encoder.Encode(a))
		results = append(results, a)
	}
	if *update {
		check(os.WriteFile(recordingsDir+spec.name+".jsonl", recording.Bytes(), 0o644))
	}
	return results
}

// recordedResults returns the recorded results for the command lines that are listed explicitly,
// and for a sample of the generated ones. It skips results that depend on a consumer being faster
// than its timeout.
func recordedResults(t *testing.T, spec *toolSpec) (results []toolResult) {
	written, n := slices.Concat(spec.varied, spec.fixed), 0
	for line := range bytes.Lines(must(os.ReadFile(recordingsDir + spec.name + ".jsonl"))) {
		var a toolResult
		check(json.Unmarshal(line, &a))
		n++
		timed := a.Waited && (a.Out != "" || strings.Contains(a.Line, "group"))
		if !timed && (n%*every == 0 || slices.Contains(written, a.Line)) {
			results = append(results, a)
		}
		written = slices.DeleteFunc(written, func(l string) bool { return l == a.Line })
	}
	if len(written) > 0 {
		t.Errorf("run scripts/kafka-parity.sh -update, since these lines are not recorded: %q", written)
	}
	return results
}

func TestToolsBehaveAsKafkasDo(t *testing.T) {
	var kafka runner
	if *askKafka {
		kafka = startKafkasTools(t)
	}
	lines := 0
	for _, spec := range toolSpecs() {
		if raceEnabled && !strings.HasPrefix(spec.name, "kafka-console-") {
			continue // all of them would take a minute
		}
		t.Run(spec.name, func(t *testing.T) {
			s := newTestCluster(t)
			var results []toolResult
			if *askKafka {
				results = s.kafkaResults(kafka, spec)
			} else {
				results = recordedResults(t, spec)
			}
			for _, theirs := range results {
				ours := s.runLine(runOurs, spec, theirs.Line, ourConsumerTimeout(theirs))
				if problem := compareResults(spec.name, theirs, ours); problem != "" {
					t.Errorf("%s\n%s", theirs.Line, problem)
				}
			}
			lines += len(results)
		})
	}
	t.Logf("compared %d command lines", lines)
}

// ourConsumerTimeout returns a long timeout if records are expected, so that a slow machine does
// not change the result.
func ourConsumerTimeout(theirs toolResult) time.Duration {
	switch {
	case !theirs.Waited && (theirs.Status == 0 || strings.Contains(theirs.Line, "Deserializer")):
		return 10 * consumerTimeout
	case *askKafka:
		return consumerTimeout
	}
	return consumerTimeout / 20
}
