package kafkatools

import (
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
)

// A toolSpec is one tool of testdata/differential/lines.txt, which explains the fields.
type toolSpec struct {
	name, class, prefix string
	values              map[string][]string
	varied, fixed       []string
}

func toolSpecs() (specs []*toolSpec) {
	common := map[string][]string{}
	spec := &toolSpec{values: common}
	for line := range strings.Lines(string(must(os.ReadFile(recordingsDir + "lines.txt")))) {
		verb, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		w := strings.Fields(rest)
		switch verb {
		case "tool":
			spec = &toolSpec{name: w[0], class: w[1], prefix: strings.Join(w[2:], " "), values: maps.Clone(common)}
			if !strings.HasPrefix(spec.class, "kafka.") {
				spec.class = "org.apache.kafka.tools." + spec.class
			}
			specs = append(specs, spec)
		case "values":
			spec.values["--"+w[0]] = w[1:]
		case "vary":
			spec.varied = append(spec.varied, rest)
		case "line":
			spec.fixed = append(spec.fixed, rest)
		}
	}
	return specs
}

var (
	optionInHelp = regexp.MustCompile(`(?m)^[ *]{0,2}(--\w[\w.-]+)`)
	optionInLine = regexp.MustCompile(`--\S+( -?[^-]\S*)?`)
)

// generate returns the tool's command lines, given the help of Kafka's tool.
func (spec *toolSpec) generate(help string) []string {
	var extras []string
	for _, m := range optionInHelp.FindAllStringSubmatch(help, -1) {
		option := m[1]
		if option == "--help" || option == "--version" || strings.HasPrefix(option, "--bootstrap-") {
			continue
		}
		if spec.values[option] == nil {
			extras = append(extras, option)
		}
		for _, value := range spec.values[option] {
			extras = append(extras, option+" "+value)
		}
	}
	slices.Sort(extras)
	extras = slices.Compact(extras)
	const pairs = 3 // for each line that is varied
	lines, random := slices.Concat(spec.varied, spec.fixed), rand.New(rand.NewPCG(1, 1))
	for _, base := range spec.varied {
		for _, at := range optionInLine.FindAllStringIndex(base, -1) {
			lines = append(lines, strings.Join(strings.Fields(base[:at[0]]+base[at[1]:]), " "))
		}
		fresh := slices.DeleteFunc(slices.Clone(extras), func(extra string) bool {
			return strings.Contains(spec.prefix+" "+base+" ", extra+" ")
		})
		random.Shuffle(len(fresh), func(i, j int) { fresh[i], fresh[j] = fresh[j], fresh[i] })
		for i, extra := range fresh {
			lines = append(lines, base+" "+extra)
			if i > 0 && i <= pairs {
				lines = append(lines, base+" "+fresh[i-1]+" "+extra)
			}
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}
