package interop

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

// recordsConsole is a broker whose console clients/console_records.js uses.
type recordsConsole struct {
	t         *testing.T
	addr, url string
}

func startRecordsConsole(t *testing.T) recordsConsole {
	s := serve(t)
	return recordsConsole{t, s.Addr, "http://" + s.HTTP}
}

func (c recordsConsole) kctl(stdin, line string) {
	c.t.Helper()
	run(c.t, strings.NewReader(stdin), kctl(c.t), append(strings.Fields(line), "-b", c.addr)...)
}

func (c recordsConsole) browse(args ...string) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 4*time.Minute)
	defer cancel()
	script := filepath.Join(tool(c.t, "NODE_CLIENTS"), "console_records.js")
	args = append([]string{script, tool(c.t, "CHROMIUM"), c.addr, c.url}, args...)
	out, err := exec.CommandContext(ctx, "node", args...).CombinedOutput()
	c.t.Logf("%s", out)
	if err != nil {
		c.t.Fatal(err)
	}
}

// TestRecordsInChromium saves pictures in the directory SCREENSHOTS, if that is set.
func TestRecordsInChromium(t *testing.T) {
	c := startRecordsConsole(t)
	for _, topic := range []string{"orders -p 6", "payments -p 1", "mixed -p 1"} {
		c.kctl("", "topic create "+topic)
	}
	var orders strings.Builder
	for i := range 600 {
		fmt.Fprintf(&orders, `{"key":"customer-%d","headers":[["source","shop"],["trace","%08x"]],"value":{"id":%d,`+
			`"status":%q,"total":%d.50,"gift":%t,"customer":{"name":"M\u00fcller","city":"Graz"},`+
			`"items":[{"sku":"A-%d","qty":2},{"sku":"B-7","qty":1}],"note":null}}`+"\n",
			i%200, uint32(i)*2654435761, 9007199254740993+int64(i),
			[]string{"PAID", "SHIPPED", "REFUNDED"}[i%3], i, i%5 == 0, i)
	}
	c.kctl(orders.String(), "produce orders --input jsonl")
	testkit.Await(t, func() error { // until the registry is available
		const schema = `{"type":"record","name":"Payment","fields":[{"name":"id","type":"long"},` +
			`{"name":"method","type":"string"}]}`
		resp, err := http.Post(c.url+"/registry/subjects/payments-value/versions", "application/json",
			strings.NewReader(fmt.Sprintf(`{"schema":%q}`, schema)))
		if err != nil {
			return err
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return nil
	})
	c.kctl(`{"id":1,"method":"card"}`, "produce payments -k p-1 --value-schema latest")
	c.producePlainProtobuf()
	c.browse()
}

// producePlainProtobuf fills the topic invoices with records of the official Protobuf library, and
// one that is not Protobuf. It checks that kctl decodes them as the library does.
func (c recordsConsole) producePlainProtobuf() {
	const dir = "clients/schemas/plain"
	c.kctl("", "topic create invoices -p 1")
	c.kctl("", "schema register money -f "+dir+"/shop/money.proto")
	c.kctl("", "schema register invoices-value -f "+dir+"/shop/invoice.proto --reference shop/money.proto=money")
	canonical := func(text string) string {
		var doc map[string]any
		if err := json.Unmarshal([]byte(text), &doc); err != nil {
			c.t.Fatalf("%s: %v", text, err)
		}
		return fmt.Sprintf("%#v", doc) // with sorted keys
	}
	var want []string
	for _, line := range lines(run(c.t, nil, tool(c.t, "PYTHON"), "clients/plain_protobuf.py", dir)) {
		value, doc, _ := strings.Cut(line, " ")
		c.kctl(value, "produce invoices --value-enc hex")
		want = append(want, canonical(doc))
	}
	for _, source := range []string{"--proto-subject=invoices-value", "--proto-file=" + dir + "/shop/invoice.proto"} {
		var got []string
		for _, line := range lines(run(c.t, nil, kctl(c.t), "consume", "invoices", source, "--message=Invoice", "-b", c.addr)) {
			got = append(got, canonical(line))
		}
		if len(got) == 0 || !slices.Equal(got, want) {
			c.t.Errorf("%s: decoded as %s, want %s", source, got, want)
		}
	}
	c.kctl("not Protobuf", "produce invoices")
}
