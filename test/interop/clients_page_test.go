package interop

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestClientsPage saves and runs each program of docs/tutorial.md as the page describes, against
// its own broker. Only the broker's address is replaced.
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

// TestPytestFixtureInTheManual expects the fixture to give each test an empty broker.
func TestPytestFixtureInTheManual(t *testing.T) {
	const tests string = `import pytest
from confluent_kafka import Consumer, Producer

@pytest.mark.parametrize("value", [b"first", b"second"])
def test_round_trip(bootstrap_servers, value):
    config = {"bootstrap.servers": bootstrap_servers}
    producer = Producer(config)
    producer.produce("orders", value)
    assert producer.flush(30) == 0
    consumer = Consumer(config | {"group.id": "g", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    record = consumer.poll(30)
    consumer.close()
    assert (record.offset(), record.value()) == (0, value)
`
	runRecipe(t, "install.md", "A pytest fixture without Docker",
		`printf %s "$1" >conftest.py; printf %s '`+tests+`' >test_orders.py; pytest`)
}

func TestDuckDBRecipeInTheManual(t *testing.T) {
	const records string = `{"key":null,"value":{"status":"payé","total":1.25},"headers":[["h","v"]]}
{"key":"a","value":{"status":"payé","total":2}}
{"key":"a","value":null}
{"key":"b","value":"text"}
{"key":"c","value":{"b64":"/wA="}}`
	out := runRecipe(t, "common-tasks.md", "Export to DuckDB and load the result back",
		`export KCTL_PROFILE=- KCTL_BOOTSTRAP_SERVER=`+serve(t).Addr+`
		echo '`+records+`' | kctl produce orders --input jsonl
		eval "$1"; printf %s "$2" >totals.sql; duckdb -f totals.sql; eval "$3"
		kctl consume order-totals -f '%k %v\n'`)
	if !strings.HasSuffix(out, "\n"+`payé {"orders":2,"total":3.25}`+"\n") {
		t.Errorf("the recipe printed %q", out)
	}
}

// runRecipe runs a script in an empty directory, with kctl and Python's programs on the PATH. The
// script's arguments are the code blocks below a heading of the manual.
func runRecipe(t *testing.T, page, heading, script string) string {
	t.Helper()
	_, section, found := strings.Cut(string(orPanic(os.ReadFile("../../docs/"+page))), "# "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	section, _, _ = strings.Cut(section, "\n##")
	const setup string = `cd "$0"; ln -s "$1" kctl; PATH=$0:$2:$PATH; shift 2; `
	args := []string{"-ec", setup + script, t.TempDir(), kctl(t), filepath.Dir(tool(t, "PYTHON"))}
	for _, block := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		args = append(args, block[1])
	}
	return run(t, nil, "sh", args...)
}

// clientProject returns a directory in which the libraries of all four languages are installed.
func clientProject(t *testing.T) string {
	dir := t.TempDir()
	run(t, nil, "sh", "-ec", `ln -s "$1" "$0/lib"; ln -s "$2/node_modules" "$0"; cp go.mod go.sum "$0"
		go mod edit -replace "github.com/karstlog/karst=$PWD/../.." "$0/go.mod"`,
		dir, tool(t, "KAFKA_JARS"), tool(t, "NODE_CLIENTS"))
	return dir
}
