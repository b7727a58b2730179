package interop

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bufbuild/protocompile"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
)

// randomMessage returns a Protobuf message definition with its elements in random order, and the
// full names of all messages in it. Each has the same field, so only the message indexes in a
// record distinguish them.
func randomMessage(r *rand.Rand, scope, name string, depth int) (text string, names []string) {
	names = []string{scope + "." + name}
	parts := []string{"string name = 1;", "option deprecated = true;", "enum E { Z = 0; B = 2; A = 1; }"}
	for i := range r.IntN(3) {
		parts = append(parts, fmt.Sprintf("map<string, E> map_%d = %d [deprecated = true];", i, 10+i))
	}
	for i := range r.IntN(3) {
		parts = append(parts, fmt.Sprintf("oneof o%[1]d { bool a%[1]d = 3%[1]d; E b%[1]d = 2%[1]d; }", i))
	}
	for i := range min(2*depth, depth+r.IntN(2)) {
		nested, more := randomMessage(r, names[0], fmt.Sprint("N", i), depth-1)
		parts, names = append(parts, nested), append(names, more...)
	}
	r.Shuffle(len(parts), func(i, j int) { parts[i], parts[j] = parts[j], parts[i] })
	return "message " + name + " {\n" + strings.Join(parts, "\n") + "\n}\n", names
}

// namedRecord is a record whose field holds the name of its message. A client writes it if it has
// no bytes.
type namedRecord struct {
	Topic, Message    string
	Descriptor, Bytes []byte
}

// Records are exchanged between Confluent's serializers, kctl and HTTP, with the settings that the
// manual documents as safe. The subject of each topic begins with the file's text, except where
// JavaScript registers its own.
func TestProtobufMessageIndexesMatchConfluentSerializers(t *testing.T) {
	t.Parallel()
	s := serve(t)
	run(t, nil, kctl(t), "cluster", "health", "--wait", "-b", s.Addr)
	karst := func(input string, args ...string) string {
		return run(t, strings.NewReader(input), kctl(t), append(args, "-b", s.Addr)...)
	}
	clients := map[string][2]string{
		"python": {tool(t, "PYTHON"), "clients/positions.py"},
		"node":   {"node", filepath.Join(tool(t, "NODE_CLIENTS"), "positions.js")},
	}
	client := func(name string, records []namedRecord) []string {
		var input string
		for _, r := range records {
			input += string(orPanic(json.Marshal(r))) + "\n"
		}
		return lines(run(t, strings.NewReader(input), clients[name][0], clients[name][1], "http://"+s.HTTP+"/registry"))
	}
	jobs := map[string][]namedRecord{}
	for seed := range uint64(5) {
		r, pkg := rand.New(rand.NewPCG(seed, 0)), fmt.Sprint("seed", seed)
		first, names := randomMessage(r, pkg, "First", 1)
		second, more := randomMessage(r, pkg, "Second", 2)
		text := `syntax = "proto3"; package ` + pkg + ";\n" + first + second
		compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{
			Accessor: protocompile.SourceAccessorFromMap(map[string]string{"f.proto": text}),
		}}
		file := protodesc.ToFileDescriptorProto(orPanic(compiler.Compile(t.Context(), "f.proto"))[0])
		for _, way := range [][2]string{{"python", "python"}, {"node", "text"}, {"node", "normalized"}} {
			writer, topic := way[0], way[1]+"-"+pkg
			if way[1] != "normalized" {
				karst(text, "schema", "register", topic+"-value", "-f", "-")
			}
			for _, name := range slices.Concat(names, more) {
				jobs[writer] = append(jobs[writer], namedRecord{topic, name, orPanic(proto.Marshal(file)), nil})
			}
		}
	}
	karst("", "topic", "create", "records", "-p", "1")
	cl := orPanic(kgo.NewClient(kgo.SeedBrokers(s.Addr), kgo.ConsumeTopics("records")))
	defer cl.Close()
	var written []*kgo.Record
	for _, writer := range []string{"node", "python"} {
		for i, line := range client(writer, jobs[writer]) {
			jobs[writer][i].Bytes = orPanic(base64.StdEncoding.DecodeString(line))
			written = append(written, &kgo.Record{Topic: "records", Value: jobs[writer][i].Bytes})
		}
	}
	if err := cl.ProduceSync(t.Context(), written...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	all := slices.Concat(jobs["node"], jobs["python"])
	check := func(reader string, records []namedRecord, got []string) {
		if len(got) != len(records) {
			t.Fatalf("%s read %d of %d records", reader, len(got), len(records))
		}
		for i, r := range records {
			if got[i] != r.Message+" "+r.Message {
				t.Errorf("%s read %s of %s as %s", reader, r.Message, r.Topic, got[i])
			}
		}
	}
	check("python", all, client("python", all))
	// JavaScript skips map entries, so it can read Python's records only where both write the same
	// path.
	readable := slices.DeleteFunc(slices.Clone(all), func(r namedRecord) bool {
		return !slices.ContainsFunc(jobs["node"], func(n namedRecord) bool { return slices.Equal(n.Bytes[5:], r.Bytes[5:]) })
	})
	check("node", readable, client("node", readable))
	decoded := karst("", "consume", "records", "-s", "start", "--exit", "--decode", "-o", "jsonl")
	check("kctl", all, decodedNames(t, `{"records":[`+strings.Join(lines(decoded), ",")+"]}"))
	url := "http://" + s.HTTP + "/v1/topics/records/records"
	check("HTTP", all, decodedNames(t, httpText(t, url+"?decode=true&max=1000")))

	// Karst's encoders write exactly the bytes that the clients have read.
	karst(decoded, "produce", "records", "--input", "jsonl")
	if err := post(url, decoded); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for n := 0; n < 3*len(all); {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		for _, got := range fetches.Records() {
			if want := all[n%len(all)]; !slices.Equal(got.Value, want.Bytes) {
				t.Errorf("offset %d: Karst wrote %q, and the serializer of %s %q", n, got.Value, want.Topic, want.Bytes)
			}
			n++
		}
	}
}

func decodedNames(t *testing.T, text string) (names []string) {
	var page struct {
		Records []struct {
			Message string `json:"value_message"`
			Value   struct{ Name string }
		}
	}
	if err := json.Unmarshal([]byte(text), &page); err != nil {
		t.Fatal(err, tail(text))
	}
	for _, r := range page.Records {
		names = append(names, r.Message+" "+r.Value.Name)
	}
	return names
}
