package mirror_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// awaitPages waits until the concatenated responses of all brokers to a GET request contain the
// texts.
func (s *site) awaitPages(path string, texts ...string) (all string) {
	s.T.Helper()
	s.Eventually(func() error {
		all = ""
		for _, b := range s.Brokers {
			resp, err := http.Get("http://" + b.Node().HTTPAddr().String() + path)
			if err != nil {
				return err
			}
			body, _ := io.ReadAll(resp.Body) // a partial body fails the check
			_ = resp.Body.Close()
			all += string(body)
		}
		if i := slices.IndexFunc(texts, func(text string) bool { return !strings.Contains(all, text) }); i >= 0 {
			return fmt.Errorf("%s lacks %s:\n%.3000s", path, texts[i], all)
		}
		return nil
	})
	return all
}

// The console's doctor runs the operations of `kctl doctor` and `kctl cluster health`.
func TestMetricsDoctorAndConsoleShowAMirror(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("kept", 1), testcluster.WithTopic("lost", 1))
	here := startSite(t, 1, testcluster.WithSettings("karst.console=true"),
		testcluster.WithSettings("karst.http.addr=127.0.0.1:0"))
	if text := here.awaitPages("/metrics", "karst_ready 1"); strings.Contains(text, "karst_mirror_") {
		t.Error("a cluster without mirrors has their metrics")
	}
	old.Produce("lost", 0, "a")
	here.create("old", old)
	here.awaitEnd("old", "lost", 0, 1)
	here.awaitPages("/metrics", `karst_mirror_lag_records{mirror="old",topic="lost"} 0`,
		`karst_mirror_source_up{mirror="old"} 1`)
	here.awaitPages("/mirrors?format=json", `"findings":[]`, `"state":"MIRRORING"`, `"copied":100`, `"lag":0`)

	_, err := old.Admin.DeleteTopic(old.Ctx(), "lost")
	old.Must(err)
	here.awaitState("old", kctlmsg.MirrorStateFailed)
	text := here.awaitPages("/metrics", `karst_mirror_failed_partitions{mirror="old",topic="lost"} 1`)
	if strings.Contains(text, `karst_mirror_lag_records{mirror="old",topic="lost"}`) {
		t.Error("an unknown lag has a value")
	}
	for _, path := range []string{"/", "/doctor", "/mirrors", "/mirrors?mirror=old"} {
		here.awaitPages(path, "mirror-failed", "kctl mirror recover old")
	}
	here.awaitPages("/mirrors?mirror=old&format=json&table=topics", `"lag":null`)
	here.change("old", kctlmsg.MirrorActionFailover)
	here.awaitPages("/mirrors?format=json", `"findings":[]`, `"state":"STOPPED"`, `"copied":null`)
	here.awaitPages("/mirrors?mirror=other", "Mirror &#34;other&#34; does not exist")
}
