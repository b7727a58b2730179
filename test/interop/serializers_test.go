package interop

import (
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// schemaDir has a customer, and two versions of an order that references it, in each format.
const schemaDir = "clients/schemas"

var schemaSuffixes = []string{"avsc", "proto", "json"}

// shopOrders are what the client in a language writes: one order for each version of the schema.
func shopOrders(language string) []string {
	return []string{
		fmt.Sprintf(`{"id":1,"customer":{"name":%q}}`, language),
		fmt.Sprintf(`{"id":2,"customer":{"name":%q},"note":"évolué"}`, language),
	}
}

// The serializers of three languages register the schemas, write the orders and read them back.
// The broker validates them, and kctl and the console show and find them.
func TestConfluentSerializersRoundTrip(t *testing.T) {
	t.Parallel()
	s := serve(t, "--set", "group.initial.rebalance.delay.ms=0", "--set", "offsets.topic.num.partitions=1")
	console, registry := "http://"+s.HTTP, "http://"+s.HTTP+"/registry"
	run(t, nil, kctl(t), "cluster", "health", "--wait", "-b", s.Addr)
	for language, roundTrip := range map[string]func(t *testing.T) string{
		"python": func(t *testing.T) string {
			return run(t, nil, tool(t, "PYTHON"), "clients/serializers.py", s.Addr, registry, schemaDir)
		},
		"node": func(t *testing.T) string {
			return run(t, nil, "node", filepath.Join(tool(t, "NODE_CLIENTS"), "serializers.js"), s.Addr, registry, schemaDir)
		},
		"go": func(t *testing.T) string { return goSerializers{t, registry}.roundTrip(s.Addr) },
	} {
		t.Run(language, func(t *testing.T) {
			orders, where := shopOrders(language), "customer.name = "+language+" and id = 2"
			for _, suffix := range schemaSuffixes {
				depth := "payload"
				if language == "node" && suffix == "proto" {
					depth = "id" // this library leaves out the path of the message
				}
				run(t, nil, kctl(t), "topic", "create", language+"-"+suffix, "-p", "1", "-b", s.Addr,
					"-c", "confluent.value.schema.validation=true", "-c", "karst.schema.validation="+depth)
			}
			sameOrders(t, "the deserializers", roundTrip(t), append(append(orders, orders...), orders...))
			for _, suffix := range schemaSuffixes {
				topic := language + "-" + suffix
				consume := []string{"consume", topic, "--decode", "-s", "start", "--exit", "-o", "value", "-b", s.Addr}
				sameOrders(t, "kctl consume "+topic, run(t, nil, kctl(t), consume...), orders)
				sameOrders(t, "kctl consume --where "+topic,
					run(t, nil, kctl(t), append(consume, "--where", where)...), orders[1:])
				messages := console + "/topic/messages?name=" + topic
				sameOrders(t, "the console on "+topic, shownOrders(t, messages), orders)
				sameOrders(t, "the console's search in "+topic, shownOrders(t, messages+"&where="+url.QueryEscape(where)),
					orders[1:])
			}
		})
	}
	// Each client formats the shared schema differently, and all get the same version.
	for _, suffix := range schemaSuffixes {
		if got := httpText(t, registry+"/subjects/customer."+suffix+"/versions"); got != "[1]" {
			t.Errorf("customer.%s has the versions %s", suffix, got)
		}
	}
}

// sameOrders compares lines of JSON, whatever their spaces and the order of their fields.
func sameOrders(t *testing.T, who, got string, want []string) {
	t.Helper()
	plain := func(texts []string) (out string) {
		for _, text := range texts {
			var v map[string]any
			if err := json.Unmarshal([]byte(text), &v); err != nil {
				t.Fatalf("%s: %q: %v", who, text, err)
			}
			out += fmt.Sprintln(v)
		}
		return out
	}
	if plain(lines(got)) != plain(want) {
		t.Errorf("%s gave\n%s\nwant\n%s", who, got, strings.Join(want, "\n"))
	}
}

// shownOrders returns the orders on a page of the console, one a line.
func shownOrders(t *testing.T, address string) string {
	t.Helper()
	text := html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(httpText(t, address), ""))
	orders := regexp.MustCompile(`\{"id":.*\}`).FindAllString(text, -1)
	slices.SortFunc(orders, func(a, b string) int { return len(a) - len(b) }) // the later one has a note
	return strings.Join(orders, "\n")
}

func httpText(t *testing.T, address string) string {
	t.Helper()
	response, err := http.Get(address)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s, %v\n%s", address, response.Status, err, tail(string(body)))
	}
	return string(body)
}
