package interop

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestClientsPage saves and runs each program of docs/tutorial.md as the page says, against a
// broker of its own. Only the broker's address is replaced.
func TestClientsPage(t *testing.T) {
	page, err := os.ReadFile("../../docs/tutorial.md")
	if err != nil {
		t.Fatal(err)
	}
	const section = "(?s)\n### (\\w+)\n\nSave this as `(.*?)`.*?```\\w+\n(.*?)```\n\n[^\n]*?[Rr]un `(.*?)`"
	programs := regexp.MustCompile(section).FindAllStringSubmatch(string(page), -1)
	if len(programs) != 4 {
		t.Fatalf("found %d programs, want those in Java, Python, Node and Go", len(programs))
	}
	for _, p := range programs {
		language, file, source, command := p[1], p[2], p[3], p[4]
		t.Run(language, func(t *testing.T) {
			s := serve(t, "--set", "group.initial.rebalance.delay.ms=0", "--set", "offsets.topic.num.partitions=1")
			run(t, nil, kctl(t), "topic", "create", "visits", "-b", s.Addr)
			dir := clientProject(t)
			source = strings.ReplaceAll(source, "localhost:9092", s.Addr)
			if err := os.WriteFile(filepath.Join(dir, file), []byte(source), 0o644); err != nil {
				t.Fatal(err)
			}
			script := `cd "$0" && PATH=$1:$PATH && exec ` + command
			if out := run(t, nil, "sh", "-c", script, dir, filepath.Dir(tool(t, "PYTHON"))); out != "ada: hello\n" {
				t.Errorf("%s printed %q", command, out)
			}
			group := "hello-" + strings.ToLower(language)
			offsets := run(t, nil, kctl(t), "group", "export", group, "-o", "csv", "--no-headers", "-b", s.Addr)
			if !regexp.MustCompile(`,visits,\d+,1,`).MatchString(offsets) {
				t.Errorf("the record is not committed: %s", offsets)
			}
		})
	}
}

// clientProject returns a directory in which the libraries of all four languages are installed.
func clientProject(t *testing.T) string {
	dir := t.TempDir()
	run(t, nil, "sh", "-ec", `ln -s "$1" "$0/lib"; ln -s "$2/node_modules" "$0"; cp go.mod go.sum "$0"
		go mod edit -replace "github.com/karstlog/karst=$PWD/../.." "$0/go.mod"`,
		dir, tool(t, "KAFKA_JARS"), tool(t, "NODE_CLIENTS"))
	return dir
}
