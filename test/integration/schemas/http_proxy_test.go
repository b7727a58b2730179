package schemas_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/karstlog/karst/internal/schema"
)

func (c httpClient) v2(format string) httpClient {
	return c.withContentType("application/vnd.kafka." + format + ".v2+json")
}

// v3Path returns the path of a topic's records.
func (c httpClient) v3Path(topic string) string {
	var clusters struct {
		Data []struct {
			ID string `json:"cluster_id"`
		}
	}
	c.Must(json.Unmarshal([]byte(c.expect("GET /v3/clusters", "", 200)), &clusters))
	return "/v3/clusters/" + clusters.Data[0].ID + "/topics/" + topic + "/records"
}

func proxyV2(c httpClient) {
	path := c.newTopic("v2", 2, "max.message.bytes=1000")
	a := c.v2("json").do("POST /topics/v2", `{"records":[{"key":"k","value":{"a": 1},"partition":0},{"partition":0}]}`)
	c.Must(a.has(200, `{"offsets":[{"partition":0,"offset":0,"error_code":null,"error":null},`+
		`{"partition":0,"offset":1,"error_code":null,"error":null}],"key_schema_id":null,"value_schema_id":null}`))
	if got := a.header.Get("Content-Type"); got != "application/vnd.kafka.v2+json" {
		c.T.Errorf("the answer is %s", got)
	}
	c.v2("binary").expect("POST /topics/v2/partitions/0", `{"records":[{"key":"","value":"/w=="}]}`, 200)
	c.v2("text").expect("POST /topics/v2/partitions/0",
		`{"records":[{"value":"t","timestamp":5,"headers":[{"key":"h","value":"dg=="}]}]}`, 200)
	c.expect("GET "+path, "", 200, `"key":"\"k\"","headers":[],"value":{"a":1}`, `"key":null,"headers":[],"value":null`,
		`"key":"","headers":[],"value":{"b64":"/w=="}`, `00.005Z","epoch":0,"key":null,"headers":[["h","v"]],"value":"t"`)
	c.v2("text").expect("POST /topics/v2",
		`{"records":[{"partition":1},{"partition":0,"value":"`+strings.Repeat("x", 1000)+`"}]}`, 200,
		`"offset":0,"error_code":null`, `{"partition":null,"offset":null,"error_code":50002,"error":"MESSAGE_TOO_LARGE`)

	const one = `{"records":[{"value":"AA=="}]}`
	c.withContentType("application/json").expect("POST /topics/v2", one, 415, `{"error_code":415,"message":`)
	c.v2("binary").expect("POST /topics/absent", one, 404, `"error_code":40401`)
	c.v2("binary").expect("POST /topics/v2/partitions/2", one, 404, `"error_code":40402`)
	c.v2("binary").expect("POST /topics/v2", `{"records":[{},{"value":"*"}]}`, 422, "records[1]: value: invalid base64")
	c.v2("binary").expect("POST /topics/v2", `{"records":[{"partition":"x"}]}`, 422, "invalid type for partition: unexpected string")
	c.v2("json").expect("POST /topics/v2", `{"records":[{"key":"k","total":7}]}`, 422, `unknown field \"total\"`)
	c.v2("text").expect("POST /topics/v2", `{"records":[{"value":"M`+"\xfc"+`ller"}]}`, 400, "not UTF-8")
	c.v2("binary").expect("POST /topics/v2", `{"records":[]}`, 422, "at least one")
	c.v2("binary").expect("POST /topics/v2", `{"records":`, 400)
	c.expect("GET /v1/topics/v2", "", 200, `"end":4}`, `"end":1}`)
	c.expect("GET /topics", "", 200, `"v2"`)
	c.expect("POST /consumers/g", "{}", 501, "/v1/topics")
}

func proxyV2Schemas(c httpClient) {
	for format, r := range map[string]struct{ schema, value, shown string }{
		"avro": {
			`{"type":"record","name":"U","fields":[{"name":"n","type":["null","long"]}]}`, `{"n":{"long":7}}`, `{"n":7}`,
		},
		"jsonschema": {`{"type":"object","properties":{"n":{"type":"integer"}}}`, `{"n":7}`, `{"n":7}`},
		"protobuf":   {`syntax = "proto3"; message U { int32 n = 1; }`, `{"n":7}`, `{"n":7}`},
	} {
		path, post := c.newTopic(format, 1), "POST /topics/"+format
		body := func(head, record string) string { return `{` + head + `"records":[` + record + `]}` }
		value := `{"value":` + r.value + `}`
		c.v2(format).expect(post, body("", value), 422, `"error_code":42202`)
		c.v2(format).expect(post, body(`"value_schema":"{",`, value), 422, `"error_code":42205`)
		var reply struct {
			ID int `json:"value_schema_id"`
		}
		text := c.v2(format).expect(post, body(fmt.Sprintf(`"value_schema":%q,`, r.schema), value), 200, `"offset":0`)
		c.Must(json.Unmarshal([]byte(text), &reply))
		byID := fmt.Sprintf(`"value_schema_id":%d,`, reply.ID)
		c.v2(format).expect(post, body(byID, `{"key":1}`), 422, `"error_code":42201`)
		c.v2(format).expect(post, body(byID, value+`,{"value":{"n":"seven"}}`), 422, `"error_code":42203`, "records[1]")
		c.v2(format).expect(post, body(byID, value), 200, `"offset":1`)
		c.ok("GET", "/subjects/"+format+"-value/versions/1", "")
		c.wantValues(c.page(path+"?decode=true"), r.shown+" "+r.shown)
	}

	// In Avro's own JSON, the text of a decimal is its bytes.
	path := c.newTopic("prices", 1)
	id := c.register("prices-value", "", `{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}`)
	c.v2("avro").expect("POST /topics/prices",
		fmt.Sprintf(`{"value_schema_id":%d,"records":[{"value":"\u0004\u00d2"},{"value":"7"},{"value":7}]}`, id), 200)
	c.expect("POST "+c.v3Path("prices"), `{"value":{"data":"7"}}`, 200, `"offset":3`)
	c.expect("POST "+path+"?value_schema=latest", `"7"`, 200)
	c.wantValues(c.page(path+"?decode=true"), "12.34 0.55 7.00 0.55 7.00")
}

func proxyV3(c httpClient) {
	path := c.newTopic("v3", 2)
	id := c.register("v3-value", "", avroRecord("V3"))
	post := "POST " + c.v3Path("v3")
	c.expect("POST /kafka"+c.v3Path("v3"), `{"partition_id":1,"timestamp":"2021-02-05T19:14:42Z",
		"headers":[{"name":"h","value":"dg=="}],"key":{"type":"BINARY","data":"/w=="},"value":{"type":"JSON","data":[1, 2]}}`,
		200, `{"error_code":200,"cluster_id":"`, `"topic_name":"v3","partition_id":1,"offset":0,`+
			`"timestamp":"2021-02-05T19:14:42.000Z","key":{"type":"BINARY","size":1},"value":{"type":"JSON","size":5}}`)
	c.expect("GET "+path, "", 200, `"key":{"b64":"/w=="},"headers":[["h","v"]],"value":[1,2]`)
	c.expect("POST /v3/clusters/other/topics/v3/records", "{}", 404, "other")
	c.expect(post, " ", 400, "no record")

	// Records that arrive together share a batch, and a record that the broker rejects does not
	// fail the others.
	strict := c.newTopic("v3s", 1, "max.message.bytes=1000", "cleanup.policy=compact")
	keyed := func(value string) string {
		return `{"key":{"type":"JSON","data":1},"value":{"type":"STRING","data":"` + value + `"}}`
	}
	c.expect("POST "+c.v3Path("v3s"), keyed("a")+"{}"+keyed("b")+keyed(strings.Repeat("x", 1000))+keyed("c"), 200,
		`"offset":0`, `{"error_code":422`, `"offset":1`, `{"error_code":413`, `"offset":2`)
	c.wantValues(c.page(strict), "a b c")

	// Each response arrives before the next record is sent.
	in, out := io.Pipe()
	defer func() { _ = out.Close() }() // a pipe
	resp := c.open(c.Ctx(), post, io.MultiReader(strings.NewReader(`{"partition_id":0}`), in))
	defer resp.Body.Close()
	lines := bufio.NewReader(resp.Body)
	for _, step := range [][2]string{
		{"", `"partition_id":0,"offset":0`},
		{`{"partition_id":0,"value":{"type":"STRING","data":"` + strings.Repeat("x", 50_000) + `"}}`, `"size":50000`},
		{`{"value":{"type":"BINARY","data":"*"}}`, `{"error_code":400,"message":"value: invalid base64`},
		{`{"value":{"total":7}}`, `unknown field \"total\"`},
		{`{"valeu":{"type":"STRING","data":"x"}}`, `unknown field \"valeu\"`},
		{`{"value":{"type":"STRING","data":"M` + "\xfc" + `ller"}}`, "not UTF-8"},
		{`{"partition_id":2} {"partition_id":0}` + "\n", `{"error_code":40402,`},
		{"", `"partition_id":0,"offset":2`},
		{`{"value":{"data":{"f":"latest"}}}`, `"value":{"type":"AVRO","subject":"v3-value","schema_id":`},
		{fmt.Sprintf(`{"value":{"schema_id":%d,"data":{"f":"x"}}}`, id), `"size":7`},
		{`{"value":{"data":{"f":1}}}`, `{"error_code":400,"message":"value: field \"f\"`},
		{`{"key":{"data":"k"}}`, `{"error_code":404,"message":"key: `},
		{`{]`, `{"error_code":400,`},
	} {
		_, err := io.WriteString(out, step[0]+" ")
		c.Must(err)
		if line, err := lines.ReadString('\n'); !strings.Contains(line, step[1]) {
			c.T.Fatalf("%.80s: %s %v, want %s", step[0], line, err, step[1])
		}
	}
	c.Must(out.Close())
	if rest, _ := io.ReadAll(lines); len(rest) > 0 { // the connection is closed
		c.T.Errorf("after broken JSON: %s", rest)
	}
}

func jsonSchemaAsConfluent(c httpClient) {
	path := c.newTopic("js", 1, "confluent.value.schema.validation=true", "karst.schema.validation=payload")
	key, v3 := c.register("js-key", "JSON", `{"title":"js"}`), "POST "+c.v3Path("js")
	value := c.register("js-value", "JSON", `{"pattern":"^(?!no)"}`)
	const sent, written = `{"b":"\/","a":1.50}`, `{"a":1.5,"b":"/"}`
	body := fmt.Sprintf(`{"key_schema_id":%d,"records":[{"key":%s}]}`, key, sent)
	c.v2("jsonschema").expect("POST /topics/js", body, 200)
	c.expect(v3, `{"key":{"data":`+sent+`}}`, 200, `"offset":1`)
	if page := c.expect("GET "+path+"?decode=true", "", 200); strings.Count(page, written) != 2 {
		c.T.Errorf("the keys are not %s: %s", written, page)
	}
	c.v2("avro").expect("POST /topics/js", body, 422, "is JSON, but the request specifies AVRO")
	c.expect(v3, `{"key":{"type":"AVRO","data":1}}`, 200, "is JSON, but the request specifies AVRO")
	c.expect(v3, fmt.Sprintf(`{"key":{"subject":"js-value","schema_id":%d,"data":1}}`, key), 200, `"error_code":404`)

	c.expect("POST "+path+"?value_schema=latest&input=lines", "\"ok\"\n\n\"no\"", 400, "line 3", "the pattern")
	c.expect("POST "+path+"?value_schema=latest&input=array", `["ok"]`, 200, `"offset":2`)
	c.expect("POST "+path, string(schema.EncodeFrame(int32(value), schema.Payload{Bytes: []byte(`"no"`)})), 422, "the pattern")
}

// There are more invalid records than a broker lists in one response.
func rejectedRecordsFailAlone(c httpClient) {
	path := c.newTopic("alone", 1, "cleanup.policy=compact", "max.message.bytes=100000")
	bad := strings.Repeat(`{},`, 600)
	c.v2("text").expect("POST /topics/alone", `{"records":[{"key":"1","value":"a"},`+bad+`{"key":"2","value":"b"},`+bad+
		`{"key":"3","value":"`+strings.Repeat("x", 100000)+`"},{"key":"4","value":"c"}]}`, 200,
		`[{"partition":0,"offset":0,`, `"offset":1,`, `"offset":2,"error_code":null,"error":null}]`)
	c.wantValues(c.page(path), "a b c")
}
