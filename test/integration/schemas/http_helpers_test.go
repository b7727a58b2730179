package schemas_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const ndjson = "application/x-ndjson"

// withREST opens the port of the HTTP API, and sets "name=value".
func withREST(pairs ...string) testcluster.Option {
	return testcluster.WithSettings(append(pairs, "karst.rest.addr=127.0.0.1:0")...)
}

// httpClient is an HTTP client of one broker. It validates every response from /v1 against the
// OpenAPI file.
type httpClient struct {
	*testCluster
	base    string
	headers []string // names and values, for each request
	agent   *http.Client
}

func (s *testCluster) httpClient() httpClient {
	addr, _ := s.Brokers[s.via].Node().RESTAndRegistryAddrs()
	// A client that sends a rejected body without waiting may get a connection reset instead of the
	// response.
	transport := &http.Transport{ExpectContinueTimeout: testcluster.RequestTimeout}
	c := httpClient{testCluster: s, base: "http://" + addr.String(), agent: &http.Client{Transport: transport}}
	s.T.Cleanup(c.agent.CloseIdleConnections)
	return c
}

func (c httpClient) withHeaders(headers ...string) httpClient {
	c.headers = append(c.headers[:len(c.headers):len(c.headers)], headers...)
	return c
}

func (c httpClient) withContentType(contentType string) httpClient {
	return c.withHeaders("Content-Type", contentType)
}

func (c httpClient) authenticatedAs(user string) httpClient {
	r := http.Request{Header: http.Header{}}
	r.SetBasicAuth(user, user)
	return c.withHeaders("Authorization", r.Header.Get("Authorization"))
}

type httpResponse struct {
	status int
	header http.Header
	body   string
}

// open returns when the header has arrived. call is "METHOD URI".
func (c httpClient) open(ctx context.Context, call string, body io.Reader) *http.Response {
	c.T.Helper()
	method, uri, _ := strings.Cut(call, " ")
	r, err := http.NewRequestWithContext(ctx, method, c.base+uri, body)
	c.Must(err)
	for i := 0; i < len(c.headers); i += 2 {
		r.Header.Set(c.headers[i], c.headers[i+1])
	}
	r.Host = r.Header.Get("Host")
	resp, err := c.agent.Do(r)
	c.Must(err)
	return resp
}

func (c httpClient) do(call, body string) httpResponse {
	c.T.Helper()
	resp := c.open(c.Ctx(), call, strings.NewReader(body))
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	c.Must(err)
	a := httpResponse{resp.StatusCode, resp.Header, strings.TrimSpace(string(text))}
	if err := conforms(resp.Request, a); err != nil {
		c.T.Errorf("%s: %d %.200s is not in openapi.json: %v", call, a.status, a.body, err)
	}
	return a
}

// expect returns the body of a response, which must have the status and contain all the words.
func (c httpClient) expect(call, body string, status int, words ...string) string {
	c.T.Helper()
	a := c.do(call, body)
	if err := a.has(status, words...); err != nil {
		c.T.Fatalf("%s: %v", call, err)
	}
	return a.body
}

// expectSoon is like expect, for a change that a broker may not have applied yet.
func (c httpClient) expectSoon(call, body string, status int, words ...string) {
	c.T.Helper()
	c.Eventually(func() error { return c.do(call, body).has(status, words...) })
}

func (a httpResponse) has(status int, words ...string) error {
	ok := a.status == status
	for _, word := range words {
		ok = ok && strings.Contains(a.body, word)
	}
	return testkit.ErrorUnless(ok, "%d %.600s\nwant %d with %q", a.status, a.body, status, words)
}

// newTopic returns the path of a new topic's records, once every broker can read them.
func (c httpClient) newTopic(name string, partitions int32, pairs ...string) string {
	c.T.Helper()
	c.CreateTopic(name, partitions, pairs...)
	for i := range c.Brokers {
		other := c.at(i).httpClient().withHeaders(c.headers...)
		other.expectSoon("GET /v1/topics/"+name, "", http.StatusOK)
	}
	return "/v1/topics/" + name + "/records"
}

type httpRecord struct {
	Partition  int32
	Offset     int64
	Key, Value json.RawMessage
}

type httpPage struct {
	Records []httpRecord
	Cursor  string
	More    bool
}

func (c httpClient) page(uri string) (p httpPage) {
	c.T.Helper()
	c.Must(json.Unmarshal([]byte(c.expect("GET "+uri, "", http.StatusOK)), &p))
	return p
}

// drain follows the cursor to the end, and joins the pages.
func (c httpClient) drain(path, query string) httpPage {
	c.T.Helper()
	values, err := url.ParseQuery(query)
	c.Must(err)
	all := c.page(path + "?" + query)
	for all.More {
		values.Set("cursor", all.Cursor)
		next := c.page(path + "?" + values.Encode())
		next.Records = append(all.Records, next.Records...)
		all = next
	}
	return all
}

// values lists the values, without quotes.
func (p httpPage) values() string {
	var all []string
	for _, r := range p.Records {
		all = append(all, strings.Trim(string(r.Value), `"`))
	}
	return strings.Join(all, " ")
}

func (c httpClient) wantValues(p httpPage, want string) httpPage {
	c.T.Helper()
	if p.values() != want {
		c.T.Fatalf("read %.300q, want %.300q", p.values(), want)
	}
	return p
}

// eventReader reads server-sent events as a browser does.
type eventReader struct {
	c     httpClient
	lines *bufio.Reader
	close func()
	id    string
}

func (c httpClient) events(uri string) *eventReader {
	c.T.Helper()
	ctx, cancel := context.WithCancel(c.Ctx())
	resp := c.withHeaders("Accept", "text/event-stream").open(ctx, "GET "+uri, nil)
	if resp.StatusCode != http.StatusOK || resp.Header.Get("X-Accel-Buffering") != "no" {
		c.T.Fatalf("%s: %s %v", uri, resp.Status, resp.Header)
	}
	e := &eventReader{c: c, lines: bufio.NewReader(resp.Body), close: cancel}
	e.block()
	return e
}

// block reads up to an empty line. At the end of the stream, the name is "closed".
func (e *eventReader) block() (name, data string) {
	for {
		line, err := e.lines.ReadString('\n')
		switch field, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": "); {
		case err != nil:
			return "closed", err.Error()
		case line == "\n":
			return name, data
		case field == "id":
			e.id = value
		case field == "event":
			name = value
		case field == "data":
			data = value
		}
	}
}

// expect fails unless the next event has a name, "" for a record, and the words.
func (e *eventReader) expect(wantName, words string) {
	e.c.T.Helper()
	name, data := e.block()
	for data == "" {
		name, data = e.block()
	}
	if name != wantName || !strings.Contains(data, words) {
		e.c.T.Fatalf("event %q with %s, want %q with %s", name, data, wantName, words)
	}
}

// openAPI has the schema of each status, by a pattern for "METHOD PATH".
var openAPI = sync.OnceValue(func() map[*regexp.Regexp]map[string]*jsonschema.Resolved {
	type response struct {
		Ref     string `json:"$ref"`
		Content map[string]struct{ Schema *jsonschema.Schema }
	}
	var doc struct {
		Paths      map[string]map[string]struct{ Responses map[string]response }
		Components struct {
			Responses map[string]response
			Schemas   map[string]*jsonschema.Schema
		}
	}
	text, err := os.ReadFile("../../../internal/console/rest/openapi.json")
	if err == nil {
		err = json.Unmarshal([]byte(strings.ReplaceAll(string(text), "#/components/schemas/", "#/$defs/")), &doc)
	}
	all := map[*regexp.Regexp]map[string]*jsonschema.Resolved{}
	for path, operations := range doc.Paths {
		for method, operation := range operations {
			statuses := map[string]*jsonschema.Resolved{}
			for status, r := range operation.Responses {
				if r.Ref != "" {
					r = doc.Components.Responses[strings.TrimPrefix(r.Ref, "#/components/responses/")]
				}
				root := jsonschema.Schema{Defs: doc.Components.Schemas}
				root.AllOf = append(root.AllOf, r.Content["application/json"].Schema)
				if err == nil {
					statuses[status], err = root.Resolve(nil)
				}
			}
			pattern := regexp.MustCompile("{.*?}").ReplaceAllString(path, "[^/]+")
			all[regexp.MustCompile("^"+strings.ToUpper(method)+" "+pattern+"$")] = statuses
		}
	}
	if err != nil {
		panic(err)
	}
	return all
})

func conforms(r *http.Request, a httpResponse) error {
	for route, statuses := range openAPI() {
		if !route.MatchString(r.Method+" "+r.URL.EscapedPath()) || a.header.Get("Content-Type") == "text/event-stream" {
			continue
		}
		schema := statuses[fmt.Sprint(a.status)]
		if schema == nil {
			return fmt.Errorf("%s has no such status", route)
		}
		var body any
		if err := json.Unmarshal([]byte(a.body), &body); err != nil {
			return err
		}
		return schema.Validate(body)
	}
	return nil
}
