package protocol

import (
	_ "embed"
	"fmt"
	"strconv"
	"strings"
)

// apiSpecsTSV lists every API key of Apache Kafka 4.4, with whether Karst serves it (see
// APISpec.Support) and in which versions.
//
//go:embed testdata/apis.tsv
var apiSpecsTSV string

// APISpec describes one of Kafka's API keys and the versions that Karst must serve.
type APISpec struct {
	Key      int16
	Name     string
	Support  string // "serve"; "serve-later": not yet, and not advertised; "refuse": never
	Min, Max int16  // -1 if the API is never served
}

// APISpecs returns the known APIs, ordered by key.
func APISpecs() []APISpec {
	lines := strings.Split(strings.TrimSpace(apiSpecsTSV), "\n")
	specs := make([]APISpec, 0, len(lines))
	for _, line := range lines[1:] {
		col := strings.Split(line, "\t")
		specs = append(specs, APISpec{
			Key: mustParseInt16(col[0]), Name: col[1], Support: col[2],
			Min: mustParseInt16(col[3]), Max: mustParseInt16(col[4]),
		})
	}
	return specs
}

func mustParseInt16(s string) int16 {
	if s == "-" {
		return -1
	}
	n, err := strconv.ParseInt(s, 10, 16)
	if err != nil {
		panic(fmt.Sprintf("protocol: facts: %v", err))
	}
	return int16(n)
}

// DiffAPISpecs returns one line for each difference between apis and APISpecs: wrong versions, keys
// that must not be served, and missing keys. It ignores Karst's own keys, and ApiVersions, which
// the server handles itself.
func DiffAPISpecs(apis []API) []string {
	byKey := map[int16]API{}
	for _, a := range apis {
		byKey[a.Key] = a
	}
	var diff []string
	for _, f := range APISpecs() {
		a, ok := byKey[f.Key]
		switch {
		case f.Key == keyAPIVersions:
		case !ok && f.Support == "serve":
			diff = append(diff, fmt.Sprintf("%d %s: missing, want %d-%d", f.Key, f.Name, f.Min, f.Max))
		case ok && f.Support == "refuse":
			diff = append(diff, fmt.Sprintf("%d %s: served, want refused", f.Key, f.Name))
		case ok && (a.Min != f.Min || a.Max != f.Max):
			diff = append(diff, fmt.Sprintf("%d %s: versions %d-%d, want %d-%d", f.Key, f.Name, a.Min, a.Max, f.Min, f.Max))
		}
	}
	return diff
}

// checkAPIsSupported rejects a table that advertises unsupported APIs or versions, because clients
// would use them.
func checkAPIsSupported(apis []API) error {
	specs := map[int16]APISpec{}
	for _, f := range APISpecs() {
		specs[f.Key] = f
	}
	for _, a := range apis {
		f, ok := specs[a.Key]
		switch {
		case a.Key >= firstKarstKey:
		case !ok || f.Support == "refuse":
			return fmt.Errorf("internal error: a handler is registered for unsupported API key %d", a.Key)
		case a.Min < f.Min || a.Max > f.Max:
			return fmt.Errorf("internal error: API key %d (%s) supports versions %d-%d, but is registered with %d-%d",
				a.Key, f.Name, f.Min, f.Max, a.Min, a.Max)
		}
	}
	return nil
}
