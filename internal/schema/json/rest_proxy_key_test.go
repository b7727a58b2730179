package jsonschema

import (
	_ "embed"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

//go:embed testdata/proxy_keys.tsv
var proxyKeys string

// A JSON key is encoded to the same bytes as in the REST Proxy, except on an upgraded cluster.
func TestKeyBytesMatchRESTProxy(t *testing.T) {
	for line := range strings.Lines(proxyKeys) {
		if line[0] == '#' {
			continue
		}
		c := strings.Split(strings.TrimSpace(line), "\t")
		var got schema.Payload
		var err error
		if c[0] == "-" {
			got.Bytes, err = EncodeRESTProxyKey([]byte(c[1]))
		} else {
			got, err = parse(t, c[0]).(schema.JSONSchema).EncodeProxyKey([]byte(c[1]))
		}
		if string(got.Bytes) != c[2] {
			t.Errorf("%s with the schema %s: got %s %v, want %s", c[1], c[0], got.Bytes, err, c[2])
		}
	}
	s := parse(t, "{'items':"+object("'a':{'default':'"+strings.Repeat("x", 9000)+"'}")+"}").(schema.JSONSchema)
	_, err := s.EncodeProxyKey([]byte("[{},{}]"))
	wantError(t, "large defaults", err, "more than 16 KiB")
	_, err = s.EncodeProxyKey([]byte("[1]"))
	wantError(t, "an invalid key", err, "not of type object")
}
