package process

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestSecurityGuide runs the shell blocks of docs/security.md and logs in with its client properties.
func TestSecurityGuide(t *testing.T) {
	text, err := os.ReadFile("../../docs/security.md")
	if err != nil {
		t.Fatal(err)
	}
	m := newMachines(t)
	m.env = append(m.env, "HOME="+m.dir, "XDG_CONFIG_HOME="+m.dir, "KCTL_TIMEOUT=2m")
	local := func(text string) string {
		text = named.ReplaceAllStringFunc(text, func(host string) string { return m.net + "." + host[1:] })
		return strings.ReplaceAll(text, "/etc/karst", m.dir)
	}
	doc, setup := strings.ReplaceAll(string(text), "\\\n", ""), 0
	for _, at := range block.FindAllStringSubmatchIndex(doc, -1) {
		host := "k1"
		if w := where.FindStringSubmatch(doc[:at[0]]); w != nil {
			host = w[1]
		}
		for line := range strings.SplitSeq(strings.TrimSpace(doc[at[2]:at[3]]), "\n") {
			if refused, ok := strings.CutPrefix(line, "! "); ok {
				line = "status=0; " + refused + " || status=$?; test $status = 5"
			}
			m.do(host, local(line))
			if at[0] < strings.Index(doc, "## Try it") {
				setup++
			}
		}
	}
	if setup != 10 {
		t.Errorf("the guide promises ten commands and has %d", setup)
	}
	clients := regexp.MustCompile("(?s)```properties\n(.*?)```").FindAllStringSubmatch(doc, -1)
	for _, client := range clients {
		properties := strings.NewReplacer("spring.kafka.properties.", "", "spring.kafka.", "").Replace(local(client[1]))
		if err := os.WriteFile(filepath.Join(m.home("k1"), "client"), []byte(properties), 0o600); err != nil {
			t.Fatal(err)
		}
		m.do("k1", `echo hello | HOME=$PWD XDG_CONFIG_HOME=$PWD kctl produce alerts -b k2:9092 `+ // without the profile
			`--command-config <(sed "s/SECRET/$(cat app.pw)/" client)`)
	}
	m.do("k1", fmt.Sprintf(`test "$(kctl consume alerts billing -s start --exit | wc -l)" = %d`, 1+len(clients)))
}
