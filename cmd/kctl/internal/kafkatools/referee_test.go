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

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	session "github.com/karstlog/karst/cmd/kctl/internal/testkit"
)

// Kafka's own tools are the referee of ours. Both get the same command line and the same broker, so
// that every difference is one of the tools.

var (
	askKafka = flag.Bool("kafka", false, "ask Kafka's tools, from the jars in $KAFKA_JARS, and not their recording")
	update   = flag.Bool("update", false, "with -kafka: record the answers")
	every    = flag.Int("every", 30, "of the recorded lines that were generated, try one in so many")
)

const (
	refereeDir = "testdata/referee/"
	patience   = 5 * time.Second // of a consumer that may get no record
)

// An answer is what a tool did with a command line.
type answer struct {
	Line    string
	Status  int      `json:",omitempty"`
	Out     string   `json:",omitempty"`
	Changes []string `json:",omitempty"`
	Err     string   `json:",omitempty"` // not compared
	Waited  bool     `json:",omitempty"` // a consumer ran out of patience
}

// A runner runs one of Kafka's tools, or one of ours.
type runner func(spec *toolSpec, args []string, stdin string) (status int, out, err string)

func runOurs(spec *toolSpec, args []string, stdin string) (int, string, string) {
	s, out, err := session.Session(stdin, nil)
	status := s.Exit(Find(s, []string{spec.name}).Execute(context.Background(), s, args))
	return status, out.String(), err.String()
}

// startKafkasTools starts the JVM that serves all lines.
func startKafkasTools(t *testing.T) runner {
	cmd := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx1g",
		"-Xlog:disable", "-cp", os.Getenv("KAFKA_JARS")+"/*", refereeDir+"Tools.java")
	cmd.Stderr = os.Stderr
	calls, answers := json.NewEncoder(must(cmd.StdinPipe())), json.NewDecoder(must(cmd.StdoutPipe()))
	check(cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it is killed
	return func(spec *toolSpec, args []string, stdin string) (int, string, string) {
		var got struct {
			Status   int
			Out, Err []byte
		}
		check(calls.Encode(map[string]any{"Class": spec.class, "Args": args, "Stdin": stdin}))
		check(exit.About(fmt.Sprint(spec.name, args), answers.Decode(&got)))
		return got.Status, string(got.Out), string(got.Err)
	}
}

func (s *stage) ask(run runner, spec *toolSpec, line string, wait time.Duration) answer {
	if s.broker == nil {
		s.start()
	}
	text := strings.NewReplacer("$B", "--bootstrap-server $ADDRESS", "$WAIT", fmt.Sprint(wait.Milliseconds())).
		Replace(spec.prefix + " " + line)
	args, stdin := []string{}, ""
	for word := range strings.FieldsSeq(strings.NewReplacer(s.words...).Replace(text)) {
		if name, ok := strings.CutPrefix(word, "<"); ok {
			stdin = refereeFiles[name]
		} else {
			args = append(args, word)
		}
	}
	a, began := answer{Line: line}, time.Now()
	a.Status, a.Out, a.Err = run(spec, args, stdin)
	a.Waited = strings.Contains(spec.prefix, "$WAIT") && time.Since(began) >= wait
	back := slices.Clone(s.words)
	slices.Reverse(back)
	a.Out, a.Changes = strings.NewReplacer(back...).Replace(a.Out), s.changes()
	return a
}

// kafkasAnswers generates a tool's lines, and gives them to Kafka's tool.
func (s *stage) kafkasAnswers(kafka runner, spec *toolSpec) (answers []answer) {
	var help strings.Builder
	for _, line := range spec.varied {
		a := s.ask(kafka, spec, line+" --help", patience)
		help.WriteString(a.Out + a.Err)
	}
	if len(spec.varied) > 0 && !optionInHelp.MatchString(help.String()) {
		s.t.Fatalf("Kafka's help names no options:\n%s", &help)
	}
	var recording bytes.Buffer
	encoder := json.NewEncoder(&recording)
	encoder.SetEscapeHTML(false)
	for _, line := range spec.generate(help.String()) {
		a := s.ask(kafka, spec, line, patience)
		why := ""
		if a.Status != 0 {
			why, _, _ = strings.Cut(strings.TrimSpace(a.Err+a.Out), "\n")
			a.Out = ""
		}
		a.Err = fmt.Sprintf("%.100s", why)
		check(encoder.Encode(a))
		answers = append(answers, a)
	}
	if *update {
		check(os.WriteFile(refereeDir+spec.name+".jsonl", recording.Bytes(), 0o644))
	}
	return answers
}

// recordedAnswers returns those to the lines that were written by hand, and to some generated ones.
// It leaves out those that a consumer gives only if it is quicker than its timeout.
func recordedAnswers(t *testing.T, spec *toolSpec) (answers []answer) {
	written, n := slices.Concat(spec.varied, spec.fixed), 0
	for line := range bytes.Lines(must(os.ReadFile(refereeDir + spec.name + ".jsonl"))) {
		var a answer
		check(json.Unmarshal(line, &a))
		n++
		timed := a.Waited && (a.Out != "" || strings.Contains(a.Line, "group"))
		if !timed && (n%*every == 0 || slices.Contains(written, a.Line)) {
			answers = append(answers, a)
		}
		written = slices.DeleteFunc(written, func(l string) bool { return l == a.Line })
	}
	if len(written) > 0 {
		t.Errorf("run scripts/referee.sh -update, since these lines are not recorded: %q", written)
	}
	return answers
}

func TestToolsAnswerAsKafkasDo(t *testing.T) {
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
			s := newStage(t)
			var answers []answer
			if *askKafka {
				answers = s.kafkasAnswers(kafka, spec)
			} else {
				answers = recordedAnswers(t, spec)
			}
			for _, theirs := range answers {
				ours := s.ask(runOurs, spec, theirs.Line, ourPatience(theirs))
				if problem := judge(spec.name, theirs, ours); problem != "" {
					t.Errorf("%s\n%s", theirs.Line, problem)
				}
			}
			lines += len(answers)
		})
	}
	t.Logf("compared %d command lines", lines)
}

// ourPatience is long where records are known to come, so that a slow machine changes no answer.
func ourPatience(theirs answer) time.Duration {
	switch {
	case !theirs.Waited && (theirs.Status == 0 || strings.Contains(theirs.Line, "Deserializer")):
		return 10 * patience
	case *askKafka:
		return patience
	}
	return patience / 20
}
