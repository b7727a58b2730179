package kafkatools

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// A rule of testdata/differential/differences.txt, which explains the fields.
type rule struct {
	verb, reason string
	lines, text  *regexp.Regexp
}

var rules = sync.OnceValue(func() (all []rule) {
	reason := ""
	for line := range strings.Lines(string(must(os.ReadFile(recordingsDir + "differences.txt")))) {
		verb, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		lines, text, _ := strings.Cut(rest, " => ")
		switch verb {
		case "", "#":
		case "because":
			reason = rest
		default:
			all = append(all, rule{verb, reason, regexp.MustCompile(lines), regexp.MustCompile(text)})
		}
	}
	return all
})

// normalized returns a result as text, without the parts that inevitably differ and without column
// padding.
func (a toolResult) normalized(call string) string {
	var lines []string
	if a.Status == 0 { // error output is specific to Java, and is not compared
		lines = strings.Split(a.Out, "\n")
	}
	lines = append(lines, a.Changes...)
	for i, line := range lines {
		var object map[string]any
		if json.Unmarshal([]byte(line), &object) == nil {
			line = string(must(json.Marshal(object))) // sorts the keys
		}
		if !strings.HasPrefix(call, "kafka-console") {
			line = strings.Join(strings.Fields(line), " ")
		}
		if topic, configs, ok := strings.Cut(line, "Configs: "); ok {
			line = fmt.Sprint(topic, slices.Sorted(strings.SplitSeq(configs, ",")))
		}
		for _, r := range rules() {
			if r.verb == "ignore" && r.lines.MatchString(call) {
				line = r.text.ReplaceAllString(line, "")
			}
		}
		lines[i] = line
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" })
	if !strings.HasPrefix(call, "kafka-console-consumer --topic") {
		slices.Sort(lines) // Java prints its hash maps in any order
	}
	return strings.Join(append([]string{fmt.Sprint("status ", a.Status)}, lines...), "\n")
}

// compareResults describes how two results differ. It returns "" if they are equal or a rule allows
// the difference.
func compareResults(tool string, theirs, ours toolResult) string {
	call := tool + " " + theirs.Line
	want, got := theirs.normalized(call), ours.normalized(call)
	if want == got {
		return ""
	}
	rejected := theirs.Status != 0 || strings.Contains(theirs.Out, "Error: Executing")
	lost := slices.ContainsFunc(ours.Changes, func(change string) bool { return change[0] == '-' })
	applies := map[string]bool{
		"runs":    rejected && ours.Status == 0 && !lost,
		"obeys":   rejected,
		"prints":  theirs.Status == ours.Status && slices.Equal(theirs.Changes, ours.Changes),
		"reports": theirs.Status == 0 && ours.Status != 0 && strings.Contains(theirs.Out, "Error"),
		"fails":   ours.Status != 0 && ours.Changes == nil,
		"differs": true,
	}
	for _, r := range rules() {
		if applies[r.verb] && r.lines.MatchString(call) && r.text.MatchString(got+"\n"+ours.Err) {
			return ""
		}
	}
	return fmt.Sprintf("Kafka: %q %q\nours:  %q %q", want, theirs.Err, got, ours.Err)
}

func TestEveryDifferenceFromKafkasToolsIsInTheManual(t *testing.T) {
	page := strings.Join(strings.Fields(string(must(os.ReadFile("../../../../docs/compatibility.md")))), " ")
	for _, r := range rules() {
		if !strings.Contains(page, r.reason) || r.reason == "" && r.verb != "ignore" {
			t.Errorf("%s %s: docs/compatibility.md does not say %q", r.verb, r.lines, r.reason)
		}
	}
}
